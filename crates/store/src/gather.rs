//! Gives the disk the scattered blocks of a read all at once.
//!
//! Every overwrite goes to a new place, so each block of an old image may be somewhere else. One after the other, they would
//! make a read of 4 MiB wait for the disk a thousand times.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::alloc::{Phys, Run};
use crate::device::BlockDevice;
use crate::onode::{BLOCK, Block};
use crate::read::{Source, contiguous_runs};

/// How many blocks are gathered at most.
const BLOCKS_MAX: usize = 256;

/// About how many requests all gathering threads together give the disk at once. Other clients' reads wait behind them.
const IN_FLIGHT: usize = 32;
/// The same for scrubs, which nobody waits for.
const IN_FLIGHT_SCRUBBING: usize = 16;

/// Splits blocks into parts of at most [`BLOCKS_MAX`]. A longer run stays whole, and is a part by itself.
pub fn parts(mut blocks: &[Block]) -> impl Iterator<Item = &[Block]> {
    std::iter::from_fn(move || {
        let mut runs = contiguous_runs(blocks).map(<[Block]>::len);
        let mut len = runs.next()?;
        for more in runs {
            if len + more > BLOCKS_MAX {
                break;
            }
            len += more;
        }
        blocks.split_off(..len)
    })
}

/// Where one of the [`contiguous_runs`] is stored.
pub fn places(run: &[Block]) -> impl Iterator<Item = Run> {
    let (plain, packed) = match &run[0] {
        Block::Hole => (None, &[][..]),
        Block::Plain { phys, .. } => (Some((*phys, run.len() as u64)), &[][..]),
        Block::Packed(extent, _) => (None, &extent.runs[..]),
    };
    plain.into_iter().chain(packed.iter().copied())
}

/// Blocks that were read together, and are not verified yet.
#[derive(Debug, Default)]
pub struct Gathered {
    /// In order, each with its offset in `data`.
    runs: Vec<(Run, usize)>,
    data: Bytes,
}

impl Gathered {
    /// The data of contiguous blocks, if all of them were read.
    pub fn get(&self, first: Phys, blocks: u64) -> Option<&[u8]> {
        let ((start, n), at) = self.runs[..self.runs.partition_point(|((start, _), _)| *start <= first)].last()?;
        let skipped = ((first - start) * BLOCK) as usize;
        (first + blocks <= start + n).then(|| &self.data[at + skipped..][..(blocks * BLOCK) as usize])
    }
}

/// Counts the threads that are gathering blocks from one device.
#[derive(Debug, Default)]
pub struct Gatherers(AtomicUsize);

impl Gatherers {
    /// Reads the runs from the disk itself; they may overlap. `None` if the device cannot read them together.
    ///
    /// # Errors
    /// One of them cannot be read.
    pub fn read(&self, device: &dyn BlockDevice, runs: &[Run], from: Source) -> io::Result<Option<Gathered>> {
        let runs = joined(runs);
        let in_flight = if from == Source::Disk { IN_FLIGHT_SCRUBBING } else { IN_FLIGHT };
        let threads = self.0.fetch_add(1, Ordering::Relaxed) + 1;
        let data = device.read_together(&runs, in_flight.div_ceil(threads));
        self.0.fetch_sub(1, Ordering::Relaxed);
        let offsets = runs.iter().scan(0, |at, (_, n)| Some(std::mem::replace(at, *at + (n * BLOCK) as usize)));
        Ok(data?.map(|data| Gathered { runs: runs.iter().copied().zip(offsets).collect(), data }))
    }
}

/// Begins to read runs into the page cache, unless there is only one.
pub fn start_reading(device: &dyn BlockDevice, runs: &[Run]) {
    if runs.len() > 1 {
        joined(runs).iter().for_each(|(first, n)| device.start_reading(first * BLOCK, (n * BLOCK) as usize));
    }
}

/// The runs in order, with those joined that touch or overlap.
fn joined(runs: &[Run]) -> Vec<Run> {
    let mut runs = runs.to_vec();
    runs.sort_unstable();
    runs.dedup_by(|(next, more), (first, n)| {
        let touches = *next <= *first + *n;
        if touches {
            *n = (*n).max(*next + *more - *first);
        }
        touches
    });
    runs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::FileDevice;

    #[test]
    fn parts_end_between_runs() {
        let run = |(first, n): Run| (first..first + n).map(|phys| Block::Plain { phys, crc: 0 });
        let runs = [(0, 200), (300, 56), (400, 1), (500, 600), (2000, 1), (3000, 1)];
        let blocks: Vec<Block> = runs.into_iter().flat_map(run).collect();
        assert_eq!(parts(&blocks).map(<[Block]>::len).collect::<Vec<_>>(), [256, 1, 600, 2]);
    }

    #[test]
    fn a_file_gives_the_runs_that_were_asked_for_or_nothing() {
        let path = std::env::temp_dir().join(format!("spirula-gather-{}", std::process::id()));
        let device = FileDevice::open(&path, true).unwrap();
        let data: Vec<u8> = (0..600 * BLOCK).map(|i| (i / BLOCK + i % 251) as u8).collect();
        device.write_at(0, &data).unwrap();
        std::fs::remove_file(path).unwrap();
        // More than are in flight at once; some touch, overlap or are repeated.
        let mut runs: Vec<Run> = (0..100).rev().map(|i| (i * 5, 1 + i % 3)).collect();
        runs.extend([(550, 10), (552, 2), (558, 4), (562, 1), (550, 10)]);
        let read = |runs: &[Run]| Gatherers::default().read(&device, runs, Source::Disk).unwrap();
        assert!(read(&[(0, 1), (599, 2)]).is_none(), "beyond the end");
        let Some(gathered) = read(&runs) else {
            return assert!(io_uring::IoUring::new(1).is_err());
        };
        for (first, n) in runs {
            assert!(gathered.get(first, n) == Some(&data[(first * BLOCK) as usize..][..(n * BLOCK) as usize]));
        }
        assert!([(1, 1), (0, 2), (562, 2), (590, 1)].iter().all(|(first, n)| gathered.get(*first, *n).is_none()));
    }
}
