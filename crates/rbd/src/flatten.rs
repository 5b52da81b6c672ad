//! Flattens clones: afterwards they no longer need their parent.

use cls::rbd::features;
use types::SNAP_HEAD;
use types::errno::{EINVAL, EOPNOTSUPP};

use crate::cluster::Result;
use crate::data::Change;
use crate::header::Header;
use crate::image::{Image, Writer};
use crate::mirror;
use crate::notify::Operation;
use crate::remove::{drop_unused_parent, leave_parent};
use crate::snapshot::missing_is_fine;
use crate::work::{Progress, each};

/// Without an overlap, only snapshots may still use the parent.
fn check_parent(header: &Header) -> Result<()> {
    if header.overlap.is_some() { Ok(()) } else { Err(EINVAL) }
}

impl Image {
    /// Copies all data that the clone still reads from its parent, and detaches it. Writes are possible at the same
    /// time.
    ///
    /// # Errors
    /// EINVAL if the image is not a clone; EOPNOTSUPP if it is mirrored with a journal.
    pub fn flatten(&self, progress: Progress<'_>) -> Result<()> {
        let header = self.header()?;
        check_parent(&header)?;
        if !header.has(features::JOURNALING) || self.owner.is_none() {
            return self.copy_parent(progress);
        }
        if mirror::uses_journal(&self.meta, &self.id, &header)? {
            // The other clusters learn from the journal that the clone no longer needs its parent.
            return Err(EOPNOTSUPP);
        }
        // Clients read the same data before and after, even if one still has to replay the journal. So the journal need not
        // mention this.
        Writer::open_despite(features::JOURNALING, &self.meta, &self.name, &self.id)?.copy_parent(progress)
    }

    fn copy_parent(&self, progress: Progress<'_>) -> Result<()> {
        if self.acquire_or_delegate(Operation::Flatten, progress)? {
            return Ok(());
        }
        let count = {
            let header = &self.writable_state()?.header;
            check_parent(header)?;
            header.layout.objects(header.overlap_at(SNAP_HEAD))
        };
        each(0..count, progress, |no| {
            // Between two objects, another client can take the lock.
            let state = self.writable_state()?;
            self.change_object(&state, no, &Change::CopyUp)
        })?;
        let state = self.writable_state_mut()?;
        let header = state.header.clone();
        // Without deep-flatten, snapshots still need the parent.
        let leaves = header.has(features::DEEP_FLATTEN) || header.snaps.is_empty();
        if leaves {
            leave_parent(self, &header)?;
        }
        let detached = self.meta.change(&self.header_object(), "parent_detach", &[]).or_else(missing_is_fine);
        drop(state);
        self.notify_change();
        detached?;
        // Not earlier: as long as the header names the parent, holes are read from there. Removing it can also take long.
        if leaves {
            drop_unused_parent(self, &header);
        }
        Ok(())
    }
}
