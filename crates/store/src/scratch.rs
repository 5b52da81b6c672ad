//! A copy-on-write device: writes stay in memory, the device below is only read.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::device::{BlockDevice, Devices, Layout};
use crate::volume::Volume;

const PAGE: u64 = 4096;

#[derive(Debug)]
struct Scratch {
    below: Arc<dyn BlockDevice>,
    over: Mutex<Over>,
}

#[derive(Debug)]
struct Over {
    pages: BTreeMap<u64, Box<[u8; PAGE as usize]>>,
    len: u64,
    /// How much of the device below is visible: less after truncation.
    below_len: u64,
}

/// Wraps all devices, so that a store can be opened, and its log replayed, without changing it. Its metadata
/// has unlimited space.
pub fn over(devices: &Devices) -> Devices {
    let Devices { block, wal, kv, volume: _, layout } = devices;
    let layout = if layout.is_raw() { Layout::Reserved(layout.reserved()) } else { Layout::Files };
    Devices { block: over_one(block), wal: over_one(wal), kv: over_one(kv), volume: Volume::new(None), layout }
}

/// As [`over`], but the metadata only has the space that the raw devices have. `None` for a store in files.
pub fn over_raw(devices: &Devices) -> io::Result<Option<Devices>> {
    let Layout::Raw(segments) = &devices.layout else { return Ok(None) };
    let (block, wal) = (over_one(&devices.block), over_one(&devices.wal));
    let segments = Arc::new(segments.copy_on(block.clone(), over_one)?);
    Ok(Some(Devices { block, wal, kv: segments.clone(), volume: Volume::new(None), layout: Layout::Raw(segments) }))
}

pub fn over_one(below: &Arc<dyn BlockDevice>) -> Arc<dyn BlockDevice> {
    let len = below.len();
    let over = Mutex::new(Over { pages: BTreeMap::new(), len, below_len: len });
    Arc::new(Scratch { below: below.clone(), over })
}

impl Scratch {
    fn lock(&self) -> MutexGuard<'_, Over> {
        self.over.lock().unwrap_or_else(|p| p.into_inner())
    }

    fn below_at(&self, over: &Over, off: u64, buf: &mut [u8]) -> io::Result<()> {
        let have = over.below_len.saturating_sub(off).min(buf.len() as u64) as usize;
        buf[have..].fill(0);
        if have > 0 { self.below.read_at(off, &mut buf[..have]) } else { Ok(()) }
    }
}

impl BlockDevice for Scratch {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        let over = self.lock();
        let end = off + buf.len() as u64;
        if end > over.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // What was overwritten is not read below, where it may be a bad sector.
        let mut at = off;
        for (page, content) in over.pages.range(off / PAGE..end.div_ceil(PAGE)) {
            let (start, stop) = (off.max(page * PAGE), end.min((page + 1) * PAGE));
            self.below_at(&over, at, &mut buf[(at - off) as usize..(start - off) as usize])?;
            let from = &content[(start - page * PAGE) as usize..(stop - page * PAGE) as usize];
            buf[(start - off) as usize..(stop - off) as usize].copy_from_slice(from);
            at = stop;
        }
        self.below_at(&over, at, &mut buf[(at - off) as usize..])
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        let mut over = self.lock();
        let end = off + data.len() as u64;
        for page in off / PAGE..end.div_ceil(PAGE) {
            let (start, stop) = (off.max(page * PAGE), end.min((page + 1) * PAGE));
            if !over.pages.contains_key(&page) {
                let mut content = Box::new([0; PAGE as usize]);
                if stop - start < PAGE {
                    self.below_at(&over, page * PAGE, &mut content[..])?;
                }
                over.pages.insert(page, content);
            }
            let content = over.pages.get_mut(&page).expect("just put there");
            content[(start - page * PAGE) as usize..(stop - page * PAGE) as usize]
                .copy_from_slice(&data[(start - off) as usize..(stop - off) as usize]);
        }
        over.len = over.len.max(end);
        Ok(())
    }

    fn start_reading(&self, off: u64, n: usize) {
        self.below.start_reading(off, n);
    }

    fn drop_cached(&self, off: u64, len: u64) {
        self.below.drop_cached(off, len);
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> u64 {
        self.lock().len
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut over = self.lock();
        over.below_len = over.below_len.min(len);
        over.pages.retain(|page, _| page * PAGE < len);
        if let Some(content) = over.pages.get_mut(&(len / PAGE)) {
            content[(len % PAGE) as usize..].fill(0);
        }
        over.len = len;
        Ok(())
    }
}
