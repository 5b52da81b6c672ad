//! `rbd export` and `rbd import`.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};

use ::rbd::{CreateOptions, Image, Pool, Writer, stream};
use types::errno::{EINVAL, EISDIR};

use super::change::create_options;
use super::options::{Options, invalid};
use super::progress::Progress;
use super::spec::{Snap, Spec, Which};
use super::{Ctx, Failure, Result, failed};
use crate::tools::export_file::ExportFile;

/// The file: an option, or the next argument.
fn path(o: &Options, words: &mut Vec<String>) -> Result<String> {
    match o.value("path") {
        Some(path) => Ok(path.to_owned()),
        None if words.is_empty() => Err(invalid("rbd: path was not specified")),
        None => Ok(words.remove(0)),
    }
}

/// Whether the file contains snapshots (`--export-format 2`).
fn with_snaps(o: &Options) -> Result<bool> {
    match o.value("export-format") {
        None | Some("1") => Ok(false),
        Some("2") => Ok(true),
        Some(_) => Err(Failure("rbd: the argument for option '--export-format' is invalid".to_owned(), 1)),
    }
}

pub(super) fn export(ctx: &mut Ctx) -> Result<()> {
    let spec = ctx.spec(Which::Source, Snap::Maybe, false)?;
    let path = path(&ctx.o, &mut ctx.words)?;
    let with_snaps = with_snaps(&ctx.o)?;
    let image = ctx.image(&spec)?;
    let error = |errno| failed("export error", errno);
    image.load_object_map().map_err(error)?;
    if path == "-" {
        let mut out = std::io::BufWriter::new(std::io::stdout().lock());
        return write_to(ctx, &image, with_snaps, &mut out).map_err(error);
    }
    // An existing file is never overwritten.
    let mut export = ExportFile::create_new(path.as_ref()).map_err(|e| error(stream::errno_of(&e)))?;
    let written = match with_snaps {
        true => write_to(ctx, &image, true, &mut export.file),
        false => write_sparse(ctx, &image, &mut export.file),
    };
    written.and_then(|()| export.finish().map_err(|e| stream::errno_of(&e))).map_err(error)
}

/// Writes to a stream, which cannot have holes.
fn write_to(ctx: &Ctx, image: &Image, with_snaps: bool, out: &mut dyn Write) -> ::rbd::Result<()> {
    let progress = Progress::new("Exporting image", ctx.o.is_set("no-progress"));
    let at = |done, of| progress.at(done, of);
    let written = if with_snaps { stream::export(image, out, &at) } else { write_dense(image, out, &at) };
    let written = written.and_then(|()| out.flush().map_err(|e| stream::errno_of(&e)));
    progress.end(written)
}

fn write_dense(image: &Image, out: &mut dyn Write, at: ::rbd::Progress<'_>) -> ::rbd::Result<()> {
    let zeros = vec![0; 1 << 20];
    let mut written = 0;
    let zeros_until = |out: &mut dyn Write, written: &mut u64, end: u64| -> ::rbd::Result<()> {
        while *written < end {
            let len = (end - *written).min(zeros.len() as u64);
            out.write_all(&zeros[..len as usize]).map_err(|e| stream::errno_of(&e))?;
            *written += len;
        }
        Ok(())
    };
    stream::read_data(image, at, |offset, data| {
        zeros_until(out, &mut written, offset)?;
        out.write_all(data).map_err(|e| stream::errno_of(&e))?;
        written += data.len() as u64;
        Ok(())
    })?;
    zeros_until(out, &mut written, image.size()?)
}

/// Writes a file with holes where the image has no data.
fn write_sparse(ctx: &Ctx, image: &Image, file: &mut File) -> ::rbd::Result<()> {
    let progress = Progress::new("Exporting image", ctx.o.is_set("no-progress"));
    let written = stream::read_data(image, &|done, of| progress.at(done, of), |offset, data| {
        let write = file.seek(SeekFrom::Start(offset)).and_then(|_| file.write_all(data));
        write.map_err(|e| stream::errno_of(&e))
    });
    let size = image.size()?;
    let written = written.and_then(|()| file.set_len(size).map_err(|e| stream::errno_of(&e)));
    progress.end(written)
}

pub(super) fn import(ctx: &mut Ctx) -> Result<()> {
    let path = path(&ctx.o, &mut ctx.words)?;
    let spec = destination(ctx, &path)?;
    let with_snaps = with_snaps(&ctx.o)?;
    let sparse = ctx.o.bytes("sparse-size")?.unwrap_or(4096);
    ctx.o.check_new_image()?;
    let mut source = Source::open(&path)?;
    let pool = ctx.pool_of(&spec)?;
    let options = create_options(ctx, &pool)?;
    let progress = Progress::new("Importing image", ctx.o.is_set("no-progress"));
    let at = |done, of| progress.at(done, of);
    let imported = match with_snaps {
        true => {
            let merge = |exported: CreateOptions| merge_options(&ctx.o, exported, &options);
            stream::import(&mut *source.data, &pool, &spec.image, merge, &at)
        }
        false => fill(&mut source, &pool, &spec.image, &options, sparse, &at),
    };
    progress.end(imported).map_err(|errno| failed("import failed", errno))
}

/// Options on the command line override those in the export.
fn merge_options(o: &Options, exported: CreateOptions, given: &CreateOptions) -> CreateOptions {
    let is_given = |names: &[&str]| names.iter().any(|name| o.value(name).is_some());
    let striping = if is_given(&["stripe-unit", "stripe-count"]) { given } else { &exported };
    CreateOptions {
        order: if is_given(&["order", "object-size"]) { given.order } else { exported.order },
        features: if is_given(&["image-feature"]) {
            given.features
        } else {
            o.without_single_client(exported.features)
        },
        stripe_unit: striping.stripe_unit,
        stripe_count: striping.stripe_count,
        data_pool: given.data_pool,
        skip_pool_validation: given.skip_pool_validation,
    }
}

fn fill(
    source: &mut Source,
    pool: &Pool,
    name: &str,
    options: &CreateOptions,
    sparse: u64,
    at: ::rbd::Progress<'_>,
) -> ::rbd::Result<()> {
    ::rbd::create(pool, name, source.size.unwrap_or(1 << options.order), options)?;
    let filled =
        Writer::open(pool, name).and_then(|image| stream::fill(&image, &mut *source.data, source.size, sparse, at));
    filled.inspect_err(|_| stream::remove_incomplete(pool, name))
}

/// The image to create; its default name is that of the file.
fn destination(ctx: &mut Ctx, path: &str) -> Result<Spec> {
    let is_given = !ctx.words.is_empty() || ctx.o.value("dest").is_some();
    let mut spec = match is_given {
        true => ctx.spec(Which::Dest, Snap::Never, true)?,
        false => {
            let name = ctx.o.value("image").or_else(|| path.rsplit('/').next()).unwrap_or_default();
            let mut spec = Spec::parse(name, true)?;
            spec.pool = spec.pool.or_else(|| ctx.o.value("dest-pool").map(str::to_owned));
            spec.namespace = spec.namespace.or_else(|| ctx.o.value("dest-namespace").map(str::to_owned));
            spec
        }
    };
    spec.pool = spec.pool.or_else(|| ctx.o.value("pool").map(str::to_owned));
    if spec.image == "-" || spec.snap.is_some() {
        return Err(invalid("rbd: destination image name was not specified"));
    }
    Ok(spec)
}

struct Source {
    data: Box<dyn Read>,
    /// `None` for a pipe.
    size: Option<u64>,
}

impl Source {
    fn open(path: &str) -> Result<Self> {
        if path == "-" {
            return Ok(Self { data: Box::new(std::io::stdin()), size: None });
        }
        let error = |e: &std::io::Error| {
            let errno = stream::errno_of(e);
            Failure(format!("rbd: error opening {path}\n{}", failed("import failed", errno).0), errno)
        };
        let mut file = File::open(path).map_err(|e| error(&e))?;
        if file.metadata().is_ok_and(|about| about.is_dir()) {
            let text = format!("rbd: cannot import a directory\n{}", failed("import failed", EISDIR).0);
            return Err(Failure(text, EISDIR));
        }
        // Seeking also finds the size of a block device; it fails for a pipe.
        let Ok(size) = file.seek(SeekFrom::End(0)) else { return Ok(Self { data: Box::new(file), size: None }) };
        file.rewind().map_err(|e| error(&e))?;
        if size == 0 {
            return Err(Failure(format!("rbd: unable to get size of file/block device: {path} is empty"), EINVAL));
        }
        Ok(Self { data: Box::new(file), size: Some(size) })
    }
}
