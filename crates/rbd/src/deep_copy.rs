//! Copies the objects of a migration's source with their snapshots (Ceph: `deep_copy::ObjectCopyRequest`).
//!
//! An object is written once for each state that the source's snapshots show, oldest first. The snapshot context is that
//! of the time before the copied snapshot, so that the OSDs keep the state for it.
//!
//! Clients copy an object, too, before they first write to it. They may have the exclusive lock in between, or the image
//! has none. So each write requires that its snapshot context is newer than that of the object, and replaces everything
//! that a client may have copied of an older state. The object map is updated last, because clients read the source until
//! it shows the object.
//!
//! If the object is still as we wrote it last, only the blocks that differ are written, so that its clones share the others.
//! Unlike Ceph, we compare the data instead of using the overlaps of the source's clones. That reads more, but does not
//! depend on the layouts, on parents, or on how the source got from one state to the next.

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
/// Two states of an object are compared in blocks of this size.
const COMPARED_BLOCK: usize = 4 << 10;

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

/// A state that we have written to an object of the target.
struct Written {
    /// That of the write's snapshot context.
    seq: SnapId,
    data: Bytes,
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
            _ if types::is_zero(block) => {}
            Some(last) if last.end == start => last.end += block.len(),
            _ => ranges.push(start..start + block.len()),
        }
    }
    ranges
}

/// The ranges of `new` that differ from `old`, each with whether it consists of zeros. Beyond its end, `old` counts as zeros.
fn changed_ranges(old: &[u8], new: &[u8]) -> Vec<(Range<usize>, bool)> {
    let mut ranges: Vec<(Range<usize>, bool)> = Vec::new();
    for (n, block) in new.chunks(COMPARED_BLOCK).enumerate() {
        let start = n * COMPARED_BLOCK;
        let end = start + block.len();
        let before = &old[start.min(old.len())..end.min(old.len())];
        if block.starts_with(before) && types::is_zero(&block[before.len()..]) {
            continue;
        }
        let is_hole = types::is_zero(block);
        match ranges.last_mut() {
            Some((last, was_hole)) if last.end == start && *was_hole == is_hole => last.end = end,
            _ => ranges.push((start..end, is_hole)),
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
        let mut written = None;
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
                let (data, seq) = (Bytes::from(data), version.snapc.seq);
                let len = ranges.last().map_or(0, |range| range.end);
                let is_updated = match written.take().filter(|_| exists) {
                    Some(old) => write_changes(target, state, no, version.snapc.clone(), &old, &data.slice(..len))?,
                    None => false,
                };
                if is_updated || self.write(target, state, no, version.snapc, exists.then(|| (data.clone(), ranges)))? {
                    has_written = true;
                    written = exists.then_some(Written { seq, data });
                }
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
        let seq = snapc.seq;
        let mut op = assert_seq(target.writes_to(state, no, snapc), seq, snapc_relation::GREATER);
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

/// Makes `op` fail with ERANGE unless `seq` has this relation to that of the object. It is greater if there is no object.
fn assert_seq(op: ObjectOp, seq: SnapId, relation: u8) -> ObjectOp {
    op.call("rbd", "assert_snapc_seq", &to_bytes(&(seq, relation), 0), true)
}

/// Changes an object from `old` to `new`, unless somebody else has written to it since. Returns whether nobody has.
fn write_changes(
    target: &Image,
    state: &State,
    no: u64,
    snapc: SnapContext,
    old: &Written,
    new: &Bytes,
) -> Result<bool> {
    // The object must exist with exactly `old.seq`. Every other write raises that number: copies require a greater one, and
    // clients' own writes know all copied snapshots.
    let mut op = target.writes_to(state, no, snapc);
    op = assert_seq(op, old.seq, snapc_relation::NOT_GREATER);
    op = assert_seq(op, old.seq + 1, snapc_relation::GREATER);
    for (range, is_hole) in changed_ranges(&old.data, new) {
        let offset = range.start as u64;
        op = if is_hole { op.zero(offset, range.len() as u64) } else { op.write(offset, new.slice(range)) };
    }
    // Even if no block has changed, this is a write: the object's new number records that the state is copied.
    match target.data.run(op.create(false).truncate(new.len() as u64)) {
        Ok(_) => Ok(true),
        Err(ERANGE) => Ok(false),
        Err(errno) => Err(errno),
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
