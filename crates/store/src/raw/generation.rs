//! Recognizes a device that is an outdated copy of one of a store's, such as a partition that was left behind after `dd`.
//!
//! With an old `block.db`, the store would open as it was then, and overwrite newer data. So each start raises a number on
//! all devices: first on the others, then on the main one. They have the same as that one, or after a crash one more. A start
//! takes two such steps, so that an old main device is further behind than any crash leaves it.
//!
//! A copy that was made since the last start is not recognized, nor one of the main device from before it had a number.

use std::io;

use crate::raw::label::{self, Found};
use crate::raw::segments::Segments;

/// Which of two devices of a store is an old copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outdated {
    Main,
    Other,
}

/// Compares the generations of the main device and of another one.
pub fn outdated(main: u64, other: u64) -> Option<Outdated> {
    match other.checked_sub(main) {
        // Versions that do not know the number drop it when they write a superblock.
        _ if main == 0 => None,
        None => Some(Outdated::Other),
        Some(0 | 1) => None,
        Some(_) => Some(Outdated::Main),
    }
}

/// Counts a start, and so writes the superblock of each device, in the present format. The store must have opened: otherwise
/// a wrong device could outdate the right one.
pub fn raise(main: &Segments) -> io::Result<()> {
    let mut labels = Vec::new();
    for (_, device) in main.devices().skip(1) {
        let Ok(Found::Label(label)) = label::read(device) else {
            return Err(io::Error::other("the superblock of one of its devices cannot be read"));
        };
        labels.push((device, label));
    }
    let now = match main.generation() {
        0 => labels.iter().map(|(_, label)| label.generation).max().unwrap_or(0),
        known => known,
    };
    // A process that was killed may have left it in one copy only, or not synced.
    main.relabel(|_| {})?;
    for next in [now + 1, now + 2] {
        for (device, label) in &mut labels {
            (label.generation, label.written) = (next, label.written + 1);
            label.write(*device)?;
        }
        main.relabel(|label| label.generation = next)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::device::Layout;
    use crate::raw::Role;
    use crate::sim::{CrashLoss, SimDisk};

    fn start(disk: &SimDisk) -> std::io::Result<()> {
        let Layout::Raw(segments) = disk.raw_devices().unwrap().0.layout else { panic!("it is a raw disk") };
        super::raise(&segments)
    }

    #[test]
    fn no_device_counts_as_outdated_after_crashes_at_any_steps_of_two_starts() {
        let new = SimDisk::raw(64 << 20, 1 << 20, &[(Role::Wal, 64 << 20), (Role::Db, 64 << 20)]);
        let crashed = |disk: &SimDisk| {
            let mut all = Vec::new();
            for ops in 0.. {
                let disk = disk.crash(CrashLoss::None, &mut |_| 0);
                disk.fail_after(Some(ops));
                let is_complete = start(&disk).is_ok();
                all.extend([CrashLoss::All, CrashLoss::None].map(|lost| disk.crash(lost, &mut |_| 0)));
                if is_complete {
                    break;
                }
            }
            all
        };
        let once = crashed(&new);
        assert!(once.len() > 20);
        once.iter().flat_map(crashed).for_each(|twice| start(&twice).unwrap());
    }
}
