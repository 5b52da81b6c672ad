//! Exports and imports images as files: as plain bytes (format 1), or with snapshots and metadata (format 2, Ceph:
//! `do_export_v2`).
//!
//! ```text
//! "rbd image v2\n"        fields with tag, length and value: order O, features T, stripe unit U, stripe count C,
//!                         metadata M; E ends them
//! "rbd image diffs v2\n"  the number of parts: one for each snapshot, oldest first, and one for the image itself
//! "rbd diff v2\n"         a part: from snapshot f, to snapshot t, protected p, size s, data w, zeros z; e ends it
//! ```

use std::io::{Read, Write};

use bytes::Bytes;
use denc::{ByteStr, Decoder, Encoder, to_bytes};
use sorted::SortedMap;
use types::errno::{EBADMSG, EIO};

use crate::clone::metadata;
use crate::cluster::{Errno, Pool, Result};
use crate::create::{CreateOptions, create};
use crate::image::{Image, Writer};
use crate::snapshot::Quiesce;
use crate::work::{Progress, each};

const IMAGE: &[u8] = b"rbd image v2\n";
const DIFFS: &[u8] = b"rbd image diffs v2\n";
const DIFF: &[u8] = b"rbd diff v2\n";

/// The number of blocks that are read or written in parallel.
const BATCH: u64 = 10;
/// The largest name or metadata entry.
const FIELD_MAX: u64 = 1 << 20;
/// The largest piece of data. Exports contain at most one object per piece.
const DATA_MAX: u64 = 64 << 20;

pub fn errno_of(e: &std::io::Error) -> Errno {
    match e.kind() {
        std::io::ErrorKind::UnexpectedEof => EBADMSG,
        _ => e.raw_os_error().unwrap_or(EIO),
    }
}

/// Reads an image, and passes all blocks to `sink` that are not zero.
///
/// # Errors
/// Errors of the cluster, and those of `sink`.
pub fn read_data(image: &Image, progress: Progress<'_>, mut sink: impl FnMut(u64, &[u8]) -> Result<()>) -> Result<()> {
    blocks(image, None, progress, |at, now, _| if types::is_zero(now) { Ok(()) } else { sink(at, now) })
}

/// Passes each block of an image to `sink`, together with the same block of `before`, if one of them has data.
fn blocks(
    image: &Image,
    before: Option<&Image>,
    progress: Progress<'_>,
    mut sink: impl FnMut(u64, &[u8], Option<&[u8]>) -> Result<()>,
) -> Result<()> {
    let (size, block) = (image.size()?, image.header()?.layout.object_size());
    let count = size.div_ceil(block);
    // After an error, reading the block returns it again.
    let may_have_data = |image: &Image, n: u64| image.may_have_data(n * block, block).unwrap_or(true);
    let mut rest = (0..count).filter(|n| may_have_data(image, *n) || before.is_some_and(|b| may_have_data(b, *n)));
    loop {
        let batch: Vec<_> = rest.by_ref().take(BATCH as usize).map(|n| (n, std::sync::Mutex::new(None))).collect();
        if batch.is_empty() {
            break;
        }
        each(0..batch.len() as u64, &crate::quiet, |n| {
            let (n, both) = &batch[n as usize];
            let at = n * block;
            let read = |image: &Image| {
                let mut data = vec![0; block.min(size - at) as usize];
                image.read_into_zeros(at, &mut data).map(|has_data| (data, has_data))
            };
            let (now, has_data) = read(image)?;
            let (then, had_data) = before.map(read).transpose()?.unwrap_or_default();
            *both.lock().map_err(|_| EIO)? = (has_data || had_data).then_some((now, then));
            Ok(())
        })?;
        for (n, both) in batch {
            if let Some((now, then)) = both.into_inner().map_err(|_| EIO)? {
                sink(n * block, &now, before.map(|_| &then[..]))?;
            }
            progress(n + 1, count)?;
        }
    }
    progress(count, count)?;
    // What has been removed meanwhile was read as zeros.
    before.map_or(Ok(()), Image::check_snap_exists)?;
    image.check_snap_exists()?;
    image.check_not_removed()
}

/// Writes a tag, the length of the value, and the value.
fn field(out: &mut dyn Write, tag: u8, value: &[u8]) -> Result<()> {
    put(out, &[&[tag][..], &(value.len() as u64).to_le_bytes(), value])
}

fn put(out: &mut dyn Write, parts: &[&[u8]]) -> Result<()> {
    parts.iter().try_for_each(|part| out.write_all(part)).map_err(|e| errno_of(&e))
}

/// Writes an image with its snapshots and metadata.
///
/// # Errors
/// Errors of the cluster, and of `out`.
pub fn export(image: &Image, out: &mut dyn Write, progress: Progress<'_>) -> Result<()> {
    let header = image.header()?;
    put(out, &[IMAGE])?;
    let layout = header.layout;
    let numbers = [
        (b'O', u64::from(layout.order)),
        (b'T', header.features),
        (b'U', layout.stripe_unit),
        (b'C', layout.stripe_count),
    ];
    numbers.iter().try_for_each(|(tag, n)| field(out, *tag, &n.to_le_bytes()))?;
    for (key, value) in metadata(image)? {
        let mut e = Encoder::new(0);
        e.put(&key);
        e.put(&value);
        field(out, b'M', &e.finish())?;
    }
    let snaps: Vec<_> = header.snaps.values().filter(|s| s.is_users()).collect();
    put(out, &[b"E", DIFFS, &(snaps.len() as u64 + 1).to_le_bytes()])?;
    let parts = snaps.len() as u64 + 1;
    let mut before: Option<Image> = None;
    for (n, snap) in (0..).zip(snaps.iter().copied().map(Some).chain([None])) {
        let now = Image::open_id(image.pool(), &image.id)?;
        let now = if let Some(snap) = snap { now.at_snap(&snap.name)? } else { now };
        now.load_object_map()?;
        put(out, &[DIFF])?;
        if n > 0 {
            field(out, b'f', &to_bytes(&snaps[n as usize - 1].name, 0))?;
        }
        if let Some(snap) = snap {
            field(out, b't', &to_bytes(&snap.name, 0))?;
            // Like Ceph, this writes a length of 8, although the value has one byte (`do_export_diff_fd`).
            put(out, &[b"p", &8_u64.to_le_bytes(), &[u8::from(snap.is_protected)]])?;
        }
        field(out, b's', &now.size()?.to_le_bytes())?;
        let at = |done: u64, of: u64| progress(n * 1000 + done * 1000 / of.max(1), parts * 1000);
        blocks(&now, before.as_ref(), &at, |at, now, then| {
            let (at, len) = (at.to_le_bytes(), (now.len() as u64).to_le_bytes());
            match then {
                Some(then) if then == now => Ok(()),
                None if types::is_zero(now) => Ok(()),
                Some(_) if types::is_zero(now) => field(out, b'z', &[at, len].concat()),
                _ => put(out, &[b"w", &(16 + now.len() as u64).to_le_bytes(), &at, &len, now]),
            }
        })?;
        put(out, &[b"e"])?;
        before = Some(now);
    }
    Ok(())
}

/// Reads files from [`export`] or from Ceph's `rbd export --export-format 2`.
struct Reader<'a>(&'a mut dyn Read);

impl Reader<'_> {
    fn take(&mut self, len: u64) -> Result<Bytes> {
        let mut data = Vec::new();
        let read = (&mut self.0).take(len).read_to_end(&mut data).map_err(|e| errno_of(&e))?;
        if read as u64 == len { Ok(data.into()) } else { Err(EBADMSG) }
    }

    fn expect(&mut self, banner: &[u8]) -> Result<()> {
        if self.take(banner.len() as u64)? == banner { Ok(()) } else { Err(EBADMSG) }
    }

    fn u64(&mut self) -> Result<u64> {
        Decoder::new(self.take(8)?).u64().map_err(|_| EBADMSG)
    }

    /// A tag and its value; `None` at the end.
    fn field(&mut self, end: u8) -> Result<Option<(u8, Bytes)>> {
        let tag = self.take(1)?[0];
        if tag == end {
            return Ok(None);
        }
        let len = self.u64()?;
        let (len, max) = match tag {
            b'p' => (1, 1),
            b'w' => (len, DATA_MAX + 16),
            _ => (len, FIELD_MAX),
        };
        if len > max { Err(EBADMSG) } else { Ok(Some((tag, self.take(len)?))) }
    }
}

fn value<T: denc::Decode>(bytes: Bytes) -> Result<T> {
    Decoder::new(bytes).get().map_err(|_| EBADMSG)
}

/// Creates an image from an export. `options` can change the options that the export contains. After an error, the
/// image is removed again.
///
/// # Errors
/// EBADMSG if the export is invalid or incomplete.
pub fn import(
    from: &mut dyn Read,
    pool: &Pool,
    name: &str,
    options: impl FnOnce(CreateOptions) -> CreateOptions,
    progress: Progress<'_>,
) -> Result<()> {
    let mut from = Reader(from);
    from.expect(IMAGE)?;
    let mut chosen = CreateOptions::default();
    let mut metadata: SortedMap<ByteStr, Bytes> = SortedMap::new();
    while let Some((tag, bytes)) = from.field(b'E')? {
        match tag {
            b'O' => chosen.order = u8::try_from(value::<u64>(bytes)?).map_err(|_| EBADMSG)?,
            b'T' => chosen.features = value::<u64>(bytes)? & cls::rbd::features::ALL,
            b'U' => chosen.stripe_unit = value(bytes)?,
            b'C' => chosen.stripe_count = value(bytes)?,
            b'M' => {
                let (key, text) = value(bytes)?;
                metadata.insert(key, text);
            }
            _ => {}
        }
    }
    // These features result from the other options.
    chosen.features &= !crate::clone::IMPLICIT;
    from.expect(DIFFS)?;
    let parts = from.u64()?;
    create(pool, name, 0, &options(chosen))?;
    let filled = Writer::open(pool, name).and_then(|image| {
        if !metadata.is_empty() {
            pool.change(&image.header_object(), "metadata_set", &to_bytes(&metadata, 0))?;
        }
        for n in 0..parts {
            import_part(&mut from, &image, &|_, _| progress(n, parts))?;
            progress(n + 1, parts)?;
        }
        Ok(())
    });
    filled.inspect_err(|_| remove_incomplete(pool, name))
}

fn import_part(from: &mut Reader<'_>, image: &Writer, progress: Progress<'_>) -> Result<()> {
    from.expect(DIFF)?;
    let (mut snap, mut is_protected) = (None, false);
    while let Some((tag, bytes)) = from.field(b'e')? {
        progress(0, 1)?;
        match tag {
            b't' => snap = Some(value::<String>(bytes)?),
            b'p' => is_protected = bytes[0] != 0,
            b's' => image.resize(value(bytes)?, true, &crate::quiet)?,
            b'w' => {
                let (at, len): (u64, u64) = value(bytes.clone())?;
                if bytes.len() as u64 != len.saturating_add(16) {
                    return Err(EBADMSG);
                }
                image.write(at, &bytes.slice(16..))?;
            }
            b'z' => {
                let (at, len): (u64, u64) = value(bytes)?;
                image.zero(at, len)?;
            }
            _ => {}
        }
    }
    if let Some(snap) = snap {
        image.snap_create(&snap, Quiesce::Skip)?;
        if is_protected {
            image.snap_protect(&snap)?;
        }
    }
    Ok(())
}

/// Removes an image after a failed import, with its snapshots.
pub fn remove_incomplete(pool: &Pool, name: &str) {
    if let Ok(image) = Writer::open(pool, name)
        && let Ok(header) = image.header()
    {
        for snap in header.snaps.values() {
            if snap.is_protected {
                let _ = image.snap_unprotect(&snap.name);
            }
            let _ = image.snap_remove(&snap.name);
        }
    }
    // If this fails, the user can remove the rest with `rbd rm`.
    let _ = crate::remove(pool, name, &crate::quiet);
}

/// Copies a file into an image, except runs of at least `sparse` zeros. Without a `size`, the image grows with the
/// data.
///
/// # Errors
/// Errors of the file and of the cluster.
pub fn fill(image: &Writer, from: &mut dyn Read, size: Option<u64>, sparse: u64, progress: Progress<'_>) -> Result<()> {
    let block = image.header()?.layout.object_size();
    let mut at = 0;
    loop {
        let mut batch: Vec<Bytes> = Vec::new();
        for _ in 0..BATCH {
            let mut data = Vec::new();
            let wanted = size.map_or(block, |size| block.min(size.saturating_sub(at + batch.len() as u64 * block)));
            (&mut *from).take(wanted).read_to_end(&mut data).map_err(|e| errno_of(&e))?;
            let is_last = (data.len() as u64) < block;
            if !data.is_empty() {
                batch.push(data.into());
            }
            if is_last {
                break;
            }
        }
        let read: u64 = batch.iter().map(|data| data.len() as u64).sum();
        if size.is_none() && at + read > image.size()? {
            image.resize((at + read).next_power_of_two(), true, &crate::quiet)?;
        }
        each(0..batch.len() as u64, &crate::quiet, |n| {
            let (data, at) = (&batch[n as usize], at + n * block);
            runs(data, sparse.max(1)).try_for_each(|run| image.write(at + run.start as u64, &data.slice(run)))
        })?;
        at += read;
        // Also without a size: the Ctrl-C that ends the writer of a pipe must not look like the end of the data.
        size.map_or_else(|| progress(0, 1), |size| progress(at, size))?;
        if read < BATCH * block {
            break;
        }
    }
    match size {
        // The file was shortened.
        Some(size) if at < size => Err(EIO),
        Some(_) => Ok(()),
        None if image.size()? == at => Ok(()),
        None => image.resize(at, true, &crate::quiet),
    }
}

/// The parts of a block that are not zero.
fn runs(data: &[u8], sparse: u64) -> impl Iterator<Item = std::ops::Range<usize>> {
    let unit = usize::try_from(sparse).unwrap_or(usize::MAX).min(data.len().max(1));
    let mut at = 0;
    std::iter::from_fn(move || {
        let has_data = |at: usize| !types::is_zero(&data[at..(at + unit).min(data.len())]);
        while at < data.len() && !has_data(at) {
            at += unit;
        }
        let start = at;
        while at < data.len() && has_data(at) {
            at += unit;
        }
        (start < data.len()).then(|| start..at.min(data.len()))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::quiet;
    use crate::testing::Fake;

    #[test]
    fn runs_skip_zeros() {
        let data = [&[0; 8][..], b"abcdefgh", &[0; 5], b"x"].concat();
        assert_eq!(runs(&data, 4).collect::<Vec<_>>(), [8..16, 20..22]);
        assert_eq!(runs(&[0; 9], 4).count(), 0);
        assert_eq!(runs(b"abc", u64::MAX).next(), Some(0..3));
    }

    fn whole(image: &Image) -> Vec<u8> {
        let mut all = vec![0; image.size().expect("a size") as usize];
        image.read(0, &mut all).expect("readable");
        all
    }

    #[test]
    fn an_imported_image_has_the_same_snapshots_and_data() {
        let fake = Arc::new(Fake::default());
        let pool = fake.pool(10);
        create(&pool, "disk", 30_000, &CreateOptions { order: 12, ..CreateOptions::default() }).expect("created");
        let image = Writer::open(&pool, "disk").expect("open");
        image.write(5000, &Bytes::from(vec![1; 9000])).expect("written");
        image.snap_create("one", Quiesce::Skip).expect("a snapshot");
        image.snap_protect("one").expect("protected");
        image.zero(4096, 8192).expect("zeroed");
        image.resize(20_000, true, &quiet).expect("smaller");
        image.snap_create("two", Quiesce::Skip).expect("a snapshot");
        image.write(0, &Bytes::from_static(b"end")).expect("written");
        let mut file = Vec::new();
        export(&image, &mut file, &quiet).expect("exported");
        import(&mut &file[..], &pool, "again", |o| o, &quiet).expect("imported");
        for snap in [None, Some("one"), Some("two")] {
            let both = ["disk", "again"].map(|name| {
                let image = Image::open(&pool, name).expect("open");
                whole(&if let Some(snap) = snap { image.at_snap(snap).expect("the snapshot") } else { image })
            });
            assert!(both[0] == both[1], "{snap:?}");
        }
        let header = Image::open(&pool, "again").and_then(|i| i.header()).expect("a header");
        assert!(header.snap_named("one").is_some_and(|s| s.is_protected));
        // An incomplete export is refused, and no image remains.
        for cut in [0, 5, 40, 150, file.len() - 1] {
            assert_eq!(import(&mut &file[..cut], &pool, "cut", |o| o, &quiet), Err(EBADMSG), "after {cut} bytes");
            assert!(Image::open(&pool, "cut").is_err());
        }
        assert_eq!(
            import(&mut &b"rbd image v2\nO\xff\xff\xff\xff\xff\xff\xff\xff"[..], &pool, "bad", |o| o, &quiet),
            Err(EBADMSG)
        );
    }

    /// Reading or comparing all of these images would take many minutes.
    #[test]
    fn holes_are_neither_read_nor_compared() {
        let fake = Arc::new(Fake::default());
        let pool = fake.pool(10);
        let without_map = CreateOptions { features: cls::rbd::features::LAYERING, ..CreateOptions::default() };
        for (name, size, options) in [("map", 1 << 40, CreateOptions::default()), ("no-map", 1 << 33, without_map)] {
            create(&pool, name, size, &options).expect("created");
            let writer = Writer::open(&pool, name).expect("open");
            writer.write(size / 2, &Bytes::from_static(b"data")).expect("written");
            let image = Image::open(&pool, name).expect("open");
            image.load_object_map().expect("loaded");
            assert_eq!(image.may_have_data(0, 1 << 22), Ok(name == "no-map"));
            assert_eq!(image.read_into_zeros(0, &mut [0; 9]), Ok(false));
            let mut found = Vec::new();
            read_data(&image, &quiet, |at, block| {
                found.push((at, block[..4].to_vec()));
                Ok(())
            })
            .expect("read");
            assert_eq!(found, [(size / 2, b"data".to_vec())], "{name}");
        }
    }

    #[test]
    fn files_and_pipes_can_be_copied_into_an_image() {
        let fake = Arc::new(Fake::default());
        let pool = fake.pool(10);
        let options = CreateOptions { order: 12, ..CreateOptions::default() };
        let data: Vec<u8> = (0..100_000_u32).map(|n| if n / 10_000 % 2 == 0 { 0 } else { n as u8 }).collect();
        for (name, size) in [("file", Some(data.len() as u64)), ("pipe", None)] {
            create(&pool, name, size.unwrap_or(4096), &options).expect("created");
            let image = Writer::open(&pool, name).expect("open");
            fill(&image, &mut &data[..], size, 4096, &quiet).expect("filled");
            assert!(whole(&image) == data, "{name}");
            let mut out = vec![0; data.len()];
            let sink = |at: u64, block: &[u8]| {
                out[at as usize..at as usize + block.len()].copy_from_slice(block);
                Ok(())
            };
            read_data(&image, &quiet, sink).expect("read");
            assert!(out == data, "{name}");
        }
    }

    fn written(pool: &Pool) -> Writer {
        create(pool, "disk", 8192, &CreateOptions { order: 12, ..CreateOptions::default() }).expect("created");
        let image = Writer::open(pool, "disk").expect("open");
        image.write(0, &Bytes::from(vec![1; 8192])).expect("written");
        image
    }

    #[test]
    fn copying_a_pipe_can_be_interrupted() {
        let image = written(&Arc::new(Fake::default()).pool(10));
        assert_eq!(fill(&image, &mut &b"half"[..], None, 4096, &|_, _| Err(EIO)), Err(EIO));
    }

    #[test]
    fn an_export_fails_if_what_it_reads_is_removed_meanwhile() {
        let pool = Arc::new(Fake::default()).pool(10);
        let image = written(&pool);
        image.snap_create("one", Quiesce::Skip).expect("a snapshot");
        let remove_snap = |done, of| {
            let is_second_part = 2 * done > of;
            _ = is_second_part.then(|| image.snap_remove("one"));
            Ok(())
        };
        assert_eq!(export(&image, &mut Vec::new(), &remove_snap), Err(types::errno::ENOENT));
        drop(image);
        let image = Image::open(&pool, "disk").expect("open");
        let remove = |_, _| {
            _ = crate::remove(&pool, "disk", &quiet);
            Ok(())
        };
        assert_eq!(export(&image, &mut Vec::new(), &remove), Err(types::errno::ENOENT));
    }
}
