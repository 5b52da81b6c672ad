//! Resizes images.

use std::cmp::Ordering;

use denc::to_bytes;
use types::errno::EINVAL;

use crate::cluster::Result;
use crate::image::{Image, State};
use crate::notify::Operation;
use crate::object_map::OBJECTS_MAX;
use crate::work::Progress;

impl Image {
    /// # Errors
    /// EINVAL if the image would shrink and `may_shrink` is not set, or if its object map does not support this size.
    pub fn resize(&self, size: u64, may_shrink: bool, progress: Progress<'_>) -> Result<()> {
        if self.acquire_or_delegate(Operation::Resize { size, may_shrink }, progress)? {
            return Ok(());
        }
        let mut state = self.writable_state_mut()?;
        if size < state.header.size && !may_shrink {
            return Err(EINVAL);
        }
        let done = self.resize_locked(&mut state, size, progress);
        drop(state);
        self.notify_change();
        done
    }

    /// The object map is never smaller than the image.
    pub(crate) fn resize_locked(&self, state: &mut State, size: u64, progress: Progress<'_>) -> Result<()> {
        let count = state.header.layout.objects(size);
        if state.map.is_some() && count > OBJECTS_MAX {
            return Err(EINVAL);
        }
        let resize_map = |state: &State| match &state.map {
            Some(map) => map.resize(&self.meta, &self.id, count),
            None => Ok(()),
        };
        let order = size.cmp(&state.header.size);
        match order {
            Ordering::Equal => return Ok(()),
            Ordering::Greater => resize_map(state)?,
            Ordering::Less => self.trim(state, size, progress)?,
        }
        self.meta.change(&self.header_object(), "set_size", &to_bytes(&size, 0))?;
        self.refresh(state)?;
        if order == Ordering::Less {
            resize_map(state)?;
        }
        Ok(())
    }
}
