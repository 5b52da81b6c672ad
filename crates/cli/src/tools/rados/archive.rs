//! `export` and `import`: a pool as a file, in the format of Ceph's `rados export` and `ceph-objectstore-tool` (Ceph:
//! `RadosDump`).
//!
//! The file has a 16-byte header and then sections, each with a header (type and length), a body, and a footer (a magic
//! number) unless the body is empty. The sections between an object's begin and end describe that object.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};

use ::rados::ObjectOp;
use anyhow::{Context, bail};
use bytes::Bytes;
use denc::{Decoder, Encode, Encoder};
use types::errno::EEXIST;
use types::{GHObject, HObject, NO_GEN, ObjectInfo, SNAP_HEAD};

use super::contents::Contents;
use super::object::Pairs;
use super::{Ctx, DEFAULT_OP_SIZE, Failure, Outcome, failed};
use crate::tools::export_file::ExportFile;

mod section {
    pub const NONE: u8 = 0;
    pub const PG_BEGIN: u8 = 1;
    pub const PG_END: u8 = 2;
    pub const OBJECT_BEGIN: u8 = 3;
    pub const OBJECT_END: u8 = 4;
    pub const DATA: u8 = 5;
    pub const ATTRS: u8 = 6;
    pub const OMAP_HEADER: u8 = 7;
    pub const OMAP: u8 = 8;
    pub const PG_METADATA: u8 = 9;
    pub const POOL_BEGIN: u8 = 10;
    pub const POOL_END: u8 = 11;
}

const SUPER_MAGIC: u32 = 0xffce_ffce;
const SUPER_VERSION: u32 = 2;
const FOOT_MAGIC: u32 = 0xecff_ffce;
/// The size of a section's header in new files; the file's header says how long they are.
const HEAD_SIZE: u32 = 18;
const FOOT_SIZE: u32 = 10;
/// No program writes longer sections.
const SECTION_MAX: u64 = 1 << 30;

// --- export

struct Writer<W: Write>(W);

impl<W: Write> Writer<W> {
    fn begin(&mut self) -> io::Result<()> {
        for word in [SUPER_MAGIC, SUPER_VERSION, HEAD_SIZE, FOOT_SIZE] {
            self.0.write_all(&word.to_le_bytes())?;
        }
        self.empty(section::POOL_BEGIN)
    }

    fn head(&mut self, kind: u8, size: u64) -> io::Result<()> {
        let mut e = Encoder::new(0);
        e.versioned(1, 1, |e| {
            e.u32(u32::from(kind) << 24 | u32::from(kind) << 16 | (SUPER_MAGIC & 0xffff));
            e.u64(size);
        });
        self.0.write_all(&e.finish())
    }

    /// A section without a body.
    fn empty(&mut self, kind: u8) -> io::Result<()> {
        self.head(kind, 0)
    }

    fn section(&mut self, kind: u8, version: u8, body: impl FnOnce(&mut Encoder)) -> io::Result<()> {
        let mut e = Encoder::new(types::features::ALL);
        e.versioned(version, 1, body);
        let body = e.finish();
        self.head(kind, body.len() as u64)?;
        self.0.write_all(&body)?;
        let mut e = Encoder::new(0);
        e.versioned(1, 1, |e| e.u32(FOOT_MAGIC));
        self.0.write_all(&e.finish())
    }
}

/// `None` for standard output.
pub(super) fn export_path(ctx: &Ctx) -> Option<&String> {
    ctx.o.words.get(1).filter(|path| *path != "-")
}

fn not_written(e: io::Error) -> Failure {
    Failure(format!("cannot write the export: {e}"), 1)
}

pub(super) fn export(ctx: &mut Ctx) -> Outcome {
    let Some(path) = export_path(ctx) else { return export_to(ctx, &mut io::stdout().lock()) };
    let mut export = ExportFile::create(path.as_ref())
        .map_err(|e| Failure(format!("error opening '{path}' for writing: {e}"), 1))?;
    export_to(ctx, &mut export.file)?;
    export.finish().map_err(not_written)
}

fn export_to(ctx: &mut Ctx, to: &mut dyn Write) -> Outcome {
    super::copy::warn_of_snaps(ctx)?;
    let mut writer = Writer(BufWriter::with_capacity(1 << 20, to));
    writer.begin().map_err(not_written)?;
    for object in ctx.all_objects()? {
        if let Some(contents) = Contents::read(ctx, &object, DEFAULT_OP_SIZE, &format!("error reading {}", object.oid))?
        {
            export_object(object, &contents, &mut writer).map_err(not_written)?;
        }
    }
    super::copy::check_source_exists(ctx)?;
    writer.empty(section::POOL_END).and_then(|()| writer.0.flush()).map_err(not_written)
}

fn export_object<W: Write>(object: ObjectOp, contents: &Contents, to: &mut Writer<W>) -> io::Result<()> {
    let ObjectOp { oid, key, nspace, .. } = object;
    let hobj = HObject { oid, key, snap: SNAP_HEAD, pool: i64::MIN, nspace, ..HObject::default() };
    to.section(section::OBJECT_BEGIN, 3, |e| {
        e.put(&hobj);
        e.u64(NO_GEN);
        e.u8(types::NO_SHARD.cast_unsigned());
        e.put(&ObjectInfo::default());
    })?;
    for (offset, data) in &contents.data {
        to.section(section::DATA, 1, |e| {
            e.u64(*offset);
            e.u64(data.len() as u64);
            e.blob(data);
        })?;
    }
    // The format has the names that the OSD stores, which have this prefix.
    let attrs: Pairs = contents.attrs.iter().map(|(k, v)| ([b"_", k.as_bytes()].concat().into(), v.clone())).collect();
    to.section(section::ATTRS, 1, |e| e.put(&attrs))?;
    to.section(section::OMAP_HEADER, 1, |e| e.blob(&contents.omap_header))?;
    for page in &contents.omap_pages {
        to.section(section::OMAP, 1, |e| page.encode(e))?;
    }
    to.empty(section::OBJECT_END)
}

// --- import

struct Reader<R: Read> {
    from: R,
    head: u32,
    foot: u32,
}

impl<R: Read> Reader<R> {
    fn open(mut from: R) -> anyhow::Result<Self> {
        let mut word = || -> anyhow::Result<u32> {
            let mut bytes = [0; 4];
            from.read_exact(&mut bytes).context("the file ends too early")?;
            Ok(u32::from_le_bytes(bytes))
        };
        let (magic, version, head, foot) = (word()?, word()?, word()?, word()?);
        if magic != SUPER_MAGIC {
            bail!("Invalid magic number: 0x{magic:x} vs. 0x{SUPER_MAGIC:x}");
        }
        if version > SUPER_VERSION {
            bail!("Can't handle export format version={version}");
        }
        if !(HEAD_SIZE..4096).contains(&head) || !(FOOT_SIZE..4096).contains(&foot) {
            bail!("not an export file: it has headers of {head} bytes and footers of {foot} bytes");
        }
        Ok(Self { from, head, foot })
    }

    fn take(&mut self, len: u64) -> anyhow::Result<Bytes> {
        let mut bytes = Vec::new();
        (&mut self.from).take(len).read_to_end(&mut bytes).context("cannot read the export")?;
        if (bytes.len() as u64) < len {
            bail!("Unexpected EOF");
        }
        Ok(bytes.into())
    }

    fn section(&mut self) -> anyhow::Result<(u8, Bytes)> {
        let head = self.take(self.head.into())?;
        let (kind, size) = Decoder::new(head).versioned("header", 1, |d, _| Ok((d.u32()? >> 24, d.u64()?)))?;
        if size > SECTION_MAX {
            bail!("not an export file: it has a section of {size} bytes");
        }
        let body = self.take(size)?;
        if size > 0 {
            let foot = self.take(self.foot.into())?;
            if Decoder::new(foot).versioned("footer", 1, |d, _| d.u32())? != FOOT_MAGIC {
                bail!("Bad footer magic");
            }
        }
        Ok((kind as u8, body))
    }
}

pub(super) fn import(ctx: &mut Ctx) -> Outcome {
    let path = ctx.word(0, "a file's name, or -")?;
    let from: Box<dyn Read> = match path.as_str() {
        "-" => Box::new(io::stdin().lock()),
        path => Box::new(File::open(path).map_err(|e| {
            // Unlike Ceph, which reports every error as EPERM.
            Failure(format!("Error opening '{path}': {e}"), 1)
        })?),
    };
    let mut reader = Reader::open(BufReader::with_capacity(1 << 20, from))?;
    match reader.section()? {
        (section::POOL_BEGIN, _) => outln!("Importing pool"),
        (section::PG_BEGIN, _) => outln!("Importing from a placement group"),
        (kind, _) => return Err(Failure(format!("Invalid initial section code {kind}"), 1)),
    }
    loop {
        match reader.section()? {
            (section::OBJECT_BEGIN, body) => import_object(ctx, &mut reader, body)?,
            (section::PG_METADATA | section::NONE, _) => {}
            (section::PG_END | section::POOL_END, _) => return Ok(()),
            (kind, _) if kind > section::POOL_END => outln!("Skipping unknown section type"),
            (kind, _) => return Err(Failure(format!("unexpected section {kind}"), 1)),
        }
    }
}

fn import_object<R: Read>(ctx: &mut Ctx, reader: &mut Reader<R>, begin: Bytes) -> Outcome {
    let bad = |e: denc::DecodeError| Failure(format!("cannot read the export: {e}"), 1);
    let hobj: HObject = Decoder::new(begin)
        .versioned("object_begin", 3, |d, _| {
            let hobj = d.get()?;
            d.skip(d.remaining())?;
            Ok(hobj)
        })
        .map_err(bad)?;
    let shown = GHObject::from(hobj.clone());
    let object = ObjectOp::new(ctx.pool, hobj.oid.clone()).in_namespace(hobj.nspace.clone()).with_key(hobj.key.clone());
    // All of it is read first: the file may be cut off.
    let contents = read_contents(reader).context("cannot read the export")?;
    if !hobj.is_head() {
        outln!("Skipping non-head for {shown}");
        return Ok(());
    }
    let what = format!("cannot write {shown}");
    let write = |ctx: &mut Ctx, may_replace: bool| match ctx.o.dry_run {
        true => Ok(Ok(())),
        false => contents.write(ctx, &object, may_replace),
    };
    // Asking first saves sending the data in vain.
    let exists = ctx.session.op(object.clone().stat())?.result >= 0;
    let created = if exists { Err(EEXIST) } else { write(ctx, false)? };
    let done = match created {
        Err(EEXIST) if ctx.o.no_overwrite => Ok("Skipping existing"),
        Err(EEXIST) => write(ctx, true)?.map(|()| "***Overwrite***"),
        written => written.map(|()| "Write"),
    };
    outln!("{} {shown}", done.map_err(|errno| failed(&what, errno))?);
    Ok(())
}

/// Reads the sections up to the end of an object.
fn read_contents<R: Read>(reader: &mut Reader<R>) -> anyhow::Result<Contents> {
    let mut contents = Contents::default();
    loop {
        let (kind, body) = reader.section()?;
        let mut d = Decoder::new(body);
        match kind {
            section::OBJECT_END => return Ok(contents),
            section::DATA => {
                contents.data.push(d.versioned("data_section", 1, |d, _| Ok((d.u64()?, (d.u64()?, d.blob()?).1)))?);
            }
            section::ATTRS => {
                let attrs: Pairs = d.versioned("attr_section", 1, |d, _| d.get())?;
                // Without this prefix, they are the OSD's own attributes.
                let users = attrs.into_iter().filter(|(k, _)| k.as_bytes().starts_with(b"_") && k.as_bytes().len() > 1);
                contents.attrs.extend(users.map(|(k, v)| (k.as_bytes()[1..].into(), v)));
            }
            section::OMAP_HEADER => contents.omap_header = d.versioned("omap_hdr_section", 1, |d, _| d.blob())?,
            section::OMAP => contents.omap_pages.push(d.versioned("omap_section", 1, |d, _| d.get())?),
            kind => bail!("Unexpected section type {kind}"),
        }
    }
}
