//! Copies the objects of a migration's source with their snapshots (Ceph: `deep_copy::ObjectCopyRequest`).
//!
//! An object is written once for each state that the source's snapshots show, oldest first. The snapshot context is that
//! of the time before the copied snapshot, so that the OSDs keep the state for it.
//!
//! Clients copy an object, too, before they first write to it. They may have the exclusive lock in between, or the image
//! has none. So each write requires that its snapshot context is newer than that of the object, and replaces everything
//! that a client may have copied of an older state. The object map is updated last, because clients read the source until
//! it shows the object.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cls::rbd::migration::MigrationSpec;
use cls::rbd::{features, snapc_relation};
use denc::to_bytes;
use rados::ObjectOp;
use sorted::SortedSet;
use types::errno::{EINVAL, ENOENT, ERANGE};
use types::{ObjListSnapResponse, SNAP_HEAD, SnapContext, SnapId};

use crate::cluster::{Result, decoded};
use crate::diff::clone_at;
use crate::header::Header;
use crate::image::{Image, State};
use crate::object_map;

/// Blocks of zeros of this size are not written.
const BLOCK: usize = 64 << 10;

/// A state of the source.
struct Version {
    /// The snapshot that shows it.
    snap: SnapId,
    snapc: SnapContext,
}

/// What a snapshot of the source shows of an object. If two are equal, the data is the same.
#[derive(PartialEq, Eq)]
struct Shown {
    /// The clone of each object of the source; `None` if it does not exist.
    clones: Vec<Option<usize>>,
    size: u64,
    of_parent: u64,
}

pub(crate) struct DeepCopy {
    spec: MigrationSpec,
    source: Arc<Image>,
    /// Nobody changes the source during a migration.
    header: Header,
}

fn list_snaps(image: &Image, header: &Header, no: u64) -> Result<Option<ObjListSnapResponse>> {
    match image.data.run(image.data.object(header.data_object(no)).list_snaps()) {
        Err(ENOENT) => Ok(None),
        reply => decoded(reply?.data(0)).map(Some),
    }
}

/// The ranges that do not consist of zeros.
fn ranges_of_data(data: &[u8]) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for (n, block) in data.chunks(BLOCK).enumerate() {
        let start = n * BLOCK;
        match ranges.last_mut() {
            _ if block.iter().all(|b| *b == 0) => {}
            Some(last) if last.end == start => last.end += block.len(),
            _ => ranges.push(start..start + block.len()),
        }
    }
    ranges
}

impl DeepCopy {
    /// # Errors
    /// EINVAL if the target does not need data of a source.
    pub fn new(target: &Image) -> Result<Self> {
        let state = target.state()?;
        let spec = state.header.source().cloned().ok_or(EINVAL)?;
        let (source, _) = target.parent(&state, SNAP_HEAD)?.ok_or(EINVAL)?;
        Ok(Self { spec, header: source.header()?, source })
    }

    /// The number of the target's objects that may have data.
    pub fn objects(&self, target: &Header) -> u64 {
        target.layout.objects(self.size_max())
    }

    fn size_max(&self) -> u64 {
        self.header.snaps.values().map(|snap| snap.size).fold(self.header.size, u64::max)
    }

    /// Oldest first.
    fn versions(&self, target: &Header) -> Vec<Version> {
        let mut all = Vec::new();
        let mut snapc = SnapContext::default();
        for (snap, copy) in self.spec.snap_seqs.iter().filter(|(snap, _)| **snap != SNAP_HEAD) {
            // Snapshots that were removed from the target need no data.
            let exists = target.snaps.contains_key(copy);
            if exists {
                all.push(Version { snap: *snap, snapc: snapc.clone() });
                snapc.snaps.insert(0, *copy);
            }
            snapc.seq = *copy;
        }
        all.push(Version { snap: SNAP_HEAD, snapc });
        all
    }

    /// The size of the image at a snapshot. The target may have become smaller since the migration began.
    fn size_at(&self, target: &Header, snap: SnapId) -> u64 {
        if snap != SNAP_HEAD {
            return self.header.size_at(snap);
        }
        let newest_copy = self.spec.snap_seqs.values().copied().filter(|id| *id != SNAP_HEAD).max().unwrap_or(0);
        let next = target.snaps.range(newest_copy + 1..).next().map_or(SNAP_HEAD, |(id, _)| *id);
        target.overlap_at(next)
    }

    /// Copies an object, unless the target has it already. The caller holds the target's exclusive lock, if it has one.
    pub fn object(&self, target: &Image, state: &State, no: u64) -> Result<()> {
        let layout = state.header.layout;
        let mut numbers = SortedSet::new();
        for piece in layout.of_object(no, self.size_max()) {
            numbers.extend(self.header.layout.pieces(piece.at, piece.len).map(|part| part.object));
        }
        let objects: Vec<_> =
            numbers.into_iter().map(|no| list_snaps(&self.source, &self.header, no)).collect::<Result<_>>()?;
        let visible = |size: u64| layout.of_object(no, size).map(|piece| piece.len).sum::<u64>();
        let copied = list_snaps(target, &state.header, no)?.map(|object| object.seq);
        let mut last = None;
        let (mut exists, mut has_written) = (false, false);
        for version in self.versions(&state.header) {
            let size = self.size_at(&state.header, version.snap);
            let shown = Shown {
                clones: objects.iter().map(|object| clone_at(object.as_ref()?, version.snap)).collect(),
                size: visible(size),
                of_parent: visible(self.header.overlap_at(version.snap).min(size)),
            };
            if last.as_ref() == Some(&shown) {
                continue;
            }
            let existed = exists;
            let has_objects = shown.size > 0 && shown.clones.iter().any(Option::is_some);
            let may_have_data = has_objects || self.spec.flatten && shown.of_parent > 0;
            exists = may_have_data;
            last = Some(shown);
            if copied.is_some_and(|seq| seq >= version.snapc.seq) {
                continue;
            }
            let data = if may_have_data { self.read(&state.header, no, version.snap, size)? } else { Vec::new() };
            let ranges = ranges_of_data(&data);
            exists = has_objects || !ranges.is_empty();
            if exists || existed {
                let writes = exists.then_some((Bytes::from(data), ranges));
                has_written |= self.write(target, state, no, version.snapc, writes)?;
            }
        }
        // The image's map shows the object last, if the image is large enough to have it.
        let is_in_image = no < layout.objects(state.header.size);
        let is_shown = is_in_image && state.map.as_ref().is_none_or(|map| map.may_exist(no));
        if has_written || copied.is_some() && !is_shown { update_maps(target, state, no) } else { Ok(()) }
    }

    /// The data that belongs into an object of the target.
    fn read(&self, target: &Header, no: u64, snap: SnapId, size: u64) -> Result<Vec<u8>> {
        let mut data = Vec::new();
        for piece in target.layout.of_object(no, size) {
            let range = piece.offset as usize..(piece.offset + piece.len) as usize;
            data.resize(data.len().max(range.end), 0);
            self.source.read_at(snap, piece.at, &mut data[range])?;
        }
        Ok(data)
    }

    /// Replaces the object by these ranges, or removes it, unless it has newer data. Returns whether it had none.
    fn write(
        &self,
        target: &Image,
        state: &State,
        no: u64,
        snapc: SnapContext,
        writes: Option<(Bytes, Vec<Range<usize>>)>,
    ) -> Result<bool> {
        let guard = to_bytes(&(snapc.seq, snapc_relation::GREATER), 0);
        let mut op = target.writes_to(state, no, snapc).call("rbd", "assert_snapc_seq", &guard, true);
        match writes {
            Some((data, ranges)) => {
                let size = state.header.layout.object_size();
                op = op.create(false).truncate(0).set_alloc_hint(size, size, target.alloc_flags()?);
                let write = |op: ObjectOp, range: Range<usize>| op.write(range.start as u64, data.slice(range));
                op = ranges.into_iter().fold(op, write);
            }
            None => op = op.remove(),
        }
        match target.data.run(op) {
            Ok(_) => Ok(true),
            // A client has copied the object at the same time, or there is nothing to remove.
            Err(ERANGE | ENOENT) => Ok(false),
            Err(errno) => Err(errno),
        }
    }
}

/// Shows an object in the object maps of the image and its snapshots.
fn update_maps(image: &Image, state: &State, no: u64) -> Result<()> {
    let Some(object) = state.map.as_ref().map_or(Ok(None), |_| list_snaps(image, &state.header, no))? else {
        return Ok(());
    };
    let mut previous = None;
    for snap in state.header.snaps.keys().copied().chain([SNAP_HEAD]) {
        let clone = clone_at(&object, snap);
        let is_clean = clone == previous && state.header.has(features::FAST_DIFF);
        previous = clone;
        let new = if is_clean { object_map::state::EXISTS_CLEAN } else { object_map::state::EXISTS };
        match snap {
            _ if clone.is_none() => {}
            SNAP_HEAD => image.set_object_state(state, no, new, None)?,
            snap => match object_map::change(&image.meta, &image.id, snap, no..no + 1, new, None) {
                // The image was smaller at that time, or had no map.
                Ok(()) | Err(ENOENT | ERANGE) => {}
                failed => return failed,
            },
        }
    }
    Ok(())
}
