//! Mirror snapshots, which other clusters copy (Ceph: `mirror::snapshot::CreatePrimaryRequest`).
//!
//! Each has an additional object with the image's name, metadata and user snapshots. Until that is written, the
//! snapshot is incomplete, and mirrors ignore it.

use cls::JournalTag;
use cls::rbd::{MirrorImage, MirrorSnapshot, SnapshotNamespace, features};
use denc::{ByteStr, DecodeError, Decoder, Encoder, to_bytes};
use sorted::{SortedMap, SortedSet};
use types::errno::{EINVAL, EIO, ENOENT};
use types::{SNAP_HEAD, SnapId};

use crate::clone::{IMPLICIT, inherited_metadata};
use crate::cluster::{Pool, Result};
use crate::header::{Header, Snap};
use crate::image::{Image, Writer};
use crate::journal;
use crate::notify::Operation;
use crate::snapshot::{Quiesce, missing_is_fine};

const MIRRORING: &str = "rbd_mirroring";
/// `rbd_mirroring_max_mirroring_snapshots`: if a peer has more to copy, it does without one of them.
const SNAPSHOTS_MAX: usize = 5;

/// `MIRROR_SNAPSHOT_STATE_PRIMARY`.
const PRIMARY: u8 = 0;
/// `MIRROR_IMAGE_STATE_*`.
pub mod state {
    pub const DISABLING: u8 = 0;
    pub const ENABLED: u8 = 1;
}
/// `MIRROR_IMAGE_MODE_SNAPSHOT`.
const BY_SNAPSHOT: u8 = 1;
/// `MIRROR_PEER_DIRECTION_RX`: we copy from this peer, and it does not copy from us.
const ONLY_RECEIVE: u8 = 0;

/// `MIRROR_MODE_*`: which images of a pool are mirrored.
mod mode {
    pub const DISABLED: u32 = 0;
    pub const IMAGE: u32 = 1;
    /// Only the pool's namespaces are mirrored.
    pub const INIT_ONLY: u32 = 3;
}

/// Whether users choose which images of a pool are mirrored.
///
/// # Errors
/// If the cluster returns an error.
pub fn is_by_image(pool: &Pool) -> Result<bool> {
    match pool.ask::<u32>(MIRRORING, "rbd", "mirror_mode_get", &[]) {
        Err(ENOENT) => Ok(false),
        mode => Ok(mode? == mode::IMAGE),
    }
}

/// Whether mirroring of a pool includes an image that is or is not mirrored by itself.
pub(crate) fn includes(pool: &Pool, image_is_mirrored: bool) -> Result<bool> {
    match pool.ask::<u32>(MIRRORING, "rbd", "mirror_mode_get", &[]) {
        Ok(mode::DISABLED | mode::INIT_ONLY) | Err(ENOENT) => Ok(false),
        Ok(mode::IMAGE) => Ok(image_is_mirrored),
        mode => mode.map(|_| true),
    }
}

/// The ID of a mirrored image, which is the same in all clusters.
///
/// # Errors
/// ENOENT if the image is not mirrored, EINVAL if it is mirrored with a journal.
pub fn global_id(pool: &Pool, id: &str) -> Result<String> {
    match mirrored(pool, id)? {
        MirrorImage { global_id, state: state::ENABLED, mode: BY_SNAPSHOT } => Ok(global_id.to_string()),
        _ => Err(EINVAL),
    }
}

/// Whether the image is mirrored with snapshots, even if that is just being enabled or disabled.
///
/// # Errors
/// If the cluster returns an error.
pub fn has_snapshot_mode(pool: &Pool, id: &str) -> Result<bool> {
    match mirrored(pool, id) {
        Err(ENOENT) => Ok(false),
        image => Ok(image?.mode == BY_SNAPSHOT),
    }
}

/// ENOENT if the image is not mirrored.
fn mirrored(pool: &Pool, id: &str) -> Result<MirrorImage> {
    pool.ask(MIRRORING, "rbd", "mirror_image_get", &to_bytes(&ByteStr::from(id), 0))
}

/// How an image is mirrored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirroring {
    /// One of [`state`].
    pub state: u8,
    /// With snapshots; otherwise with its journal.
    pub by_snapshot: bool,
    pub global_id: String,
    /// Whether other clusters copy from this one.
    pub is_primary: bool,
}

/// `None` if the image is not mirrored (Ceph: `mirror::GetInfoRequest`).
///
/// # Errors
/// If the cluster returns an error.
pub fn mirroring(pool: &Pool, id: &str, header: &Header) -> Result<Option<Mirroring>> {
    let MirrorImage { global_id, state, mode } = match mirrored(pool, id) {
        Err(ENOENT) => return Ok(None),
        image => image?,
    };
    let by_snapshot = mode == BY_SNAPSHOT;
    let is_primary = if by_snapshot { is_primary(header) } else { owns_journal(pool, id)? };
    Ok(Some(Mirroring { state, by_snapshot, global_id: global_id.to_string(), is_primary }))
}

/// Whether the last one who wrote to the journal was a client of this cluster (Ceph: `Journal::is_tag_owner`).
fn owns_journal(pool: &Pool, id: &str) -> Result<bool> {
    const PAGE: u64 = 64;
    let (oid, mut last) = (journal::header_object(id), JournalTag::default());
    loop {
        // As the client of the image itself, which has no name, and for all classes of tags.
        let input = to_bytes(&(last.tid, (PAGE, (ByteStr::default(), None::<u64>))), 0);
        let tags: Vec<JournalTag> = pool.ask(&oid, "journal", "tag_list", &input)?;
        let is_end = (tags.len() as u64) < PAGE;
        last = tags.into_iter().next_back().unwrap_or(last);
        if is_end {
            // `TagData` begins with the UUID of the writer's cluster, which is empty for this one.
            return Ok(Decoder::new(last.data).get::<ByteStr>().map_err(|_| EIO)?.is_empty());
        }
    }
}

/// Whether other clusters copy the image by its journal, so that changes must be written there.
///
/// # Errors
/// If the cluster returns an error.
pub fn uses_journal(pool: &Pool, id: &str, header: &Header) -> Result<bool> {
    if !header.has(features::JOURNALING) {
        return Ok(false);
    }
    match mirrored(pool, id) {
        Err(ENOENT) => Ok(false),
        image => Ok(image?.mode != BY_SNAPSHOT),
    }
}

/// Whether the image is the primary one, from which other clusters copy. Its last mirror snapshot shows that.
pub fn is_primary(header: &Header) -> bool {
    let last = header.snaps.values().rev().find_map(|snap| match &snap.namespace {
        SnapshotNamespace::Mirror(mirror) => Some(mirror.state == PRIMARY),
        _ => None,
    });
    last.unwrap_or(false)
}

/// The peers that copy from this pool.
fn peers(pool: &Pool) -> Result<SortedSet<ByteStr>> {
    let pool = pool.other(pool.id, ByteStr::default());
    let reply = pool.run(pool.object(MIRRORING).call("rbd", "mirror_peer_list", &[], false))?;
    let mut d = Decoder::new(reply.data(0));
    let peer = |d: &mut Decoder| -> std::result::Result<(ByteStr, u8), DecodeError> {
        d.versioned("cls::rbd::MirrorPeer", 2, |d, v| {
            let (uuid, _, _, _): (ByteStr, ByteStr, ByteStr, i64) = (d.get()?, d.get()?, d.get()?, d.get()?);
            Ok((uuid, if v >= 2 { d.u8()? } else { ONLY_RECEIVE }))
        })
    };
    let mut all = SortedSet::new();
    for _ in 0..d.count(6).map_err(|_| EIO)? {
        let (uuid, direction) = peer(&mut d).map_err(|_| EIO)?;
        if direction != ONLY_RECEIVE {
            all.insert(uuid);
        }
    }
    Ok(all)
}

fn state_object(id: &str, snap: SnapId) -> String {
    format!("rbd_mirror_snapshot.{id}.{snap}.0")
}

impl Image {
    /// Creates a snapshot for the pool's peers. `random` makes its name unique.
    ///
    /// # Errors
    /// EINVAL if the image is not mirrored with snapshots, is not the primary one, or has no peers. EUCLEAN if its
    /// journal must be replayed first.
    pub fn mirror_snapshot(&self, random: &str) -> Result<SnapId> {
        if !self.header()?.has(features::JOURNALING) || self.owner.is_none() {
            return self.add_mirror_snapshot(random);
        }
        // No other cluster reads the journal of such an image, so it need not mention the snapshot.
        Writer::open_despite(features::JOURNALING, &self.meta, &self.name, &self.id)?.add_mirror_snapshot(random)
    }

    fn add_mirror_snapshot(&self, random: &str) -> Result<SnapId> {
        let global = global_id(self.pool(), &self.id)?;
        let peer_uuids = peers(self.pool())?;
        if peer_uuids.is_empty() || !is_primary(&self.header()?) {
            return Err(EINVAL);
        }
        let name = format!(".mirror.primary.{global}.{random}");
        let namespace = SnapshotNamespace::Mirror(MirrorSnapshot {
            state: PRIMARY,
            complete: false,
            peer_uuids: peer_uuids.clone(),
            primary_mirror_uuid: ByteStr::default(),
            primary_snap_id: SNAP_HEAD,
            last_copied_object: 0,
            snap_seqs: SortedMap::new(),
        });
        self.snap_create_as(&name, &namespace, Quiesce::Must)?;
        let header = self.header()?;
        let id = header.snaps.values().find(|snap| snap.name == name).map(|snap| snap.id).ok_or(EIO)?;
        self.write_mirror_state(&header, id)?;
        self.pool().change(
            &self.header_object(),
            "mirror_image_snapshot_set_copy_progress",
            &to_bytes(&(id, (true, 0u64)), 0),
        )?;
        self.notify_change();
        self.drop_old_mirror_snapshots()?;
        Ok(id)
    }

    /// `ImageStateHeader` and `ImageState`.
    fn write_mirror_state(&self, header: &Header, snap: SnapId) -> Result<()> {
        let limit = self.snap_limit()?.unwrap_or(u64::MAX);
        let metadata = inherited_metadata(self)?;
        let mut e = Encoder::new(types::features::ALL);
        e.versioned(1, 1, |e| e.u32(1));
        e.versioned(1, 1, |e| {
            e.string(&self.name);
            e.u64(header.features & !IMPLICIT);
            e.u64(limit);
            let users: Vec<_> = header.snaps.values().filter(|snap| snap.is_users()).collect();
            e.u32(users.len() as u32);
            for snap in users {
                e.u64(snap.id);
                e.versioned(1, 1, |e| {
                    e.put(&snap.namespace);
                    e.string(&snap.name);
                    e.u8(if snap.is_protected { 2 } else { 0 });
                });
            }
            e.put(&metadata);
        });
        let op = self.pool().object(state_object(&self.id, snap)).write_full(e.finish());
        self.pool().run(op).map(drop)
    }

    /// Removes the snapshots that no peer needs any more, and limits those of a peer that does not copy them. A peer unlinks
    /// itself from a snapshot when it has a newer one; its oldest is the base of its next copy.
    fn drop_old_mirror_snapshots(&self) -> Result<()> {
        loop {
            let header = self.header()?;
            let snaps: Vec<(&Snap, &MirrorSnapshot)> = header.snaps.values().filter_map(with_mirror_state).collect();
            let Some((_, older)) = snaps.split_last() else { return Ok(()) };
            if let Some((unused, _)) = older.iter().find(|(_, mirror)| mirror.peer_uuids.is_empty()) {
                self.drop_mirror_snapshot(unused)?;
                continue;
            }
            // Snapshots from before the image was promoted do not count.
            let current = snaps.rsplit(|(_, mirror)| mirror.state != PRIMARY).next().unwrap_or_default();
            let mut peers = current.iter().flat_map(|(_, mirror)| &mirror.peer_uuids);
            let excess = peers.find_map(|peer| {
                let mut linked = current.iter().filter(|(_, mirror)| mirror.peer_uuids.contains(peer));
                let (snap, _) = linked.nth(SNAPSHOTS_MAX - 1)?;
                linked.next().map(|_| (snap.id, peer.clone()))
            });
            let Some(excess) = excess else { return Ok(()) };
            let input = to_bytes(&excess, 0);
            self.pool()
                .change(&self.header_object(), "mirror_image_snapshot_unlink_peer", &input)
                .or_else(missing_is_fine)?;
            self.notify_change();
        }
    }

    fn drop_mirror_snapshot(&self, snap: &Snap) -> Result<()> {
        if self.acquire_or_delegate(Operation::remove(snap), &crate::quiet)? {
            return Ok(());
        }
        // This object first, because nobody would find it without the snapshot.
        let op = self.pool().object(state_object(&self.id, snap.id)).remove();
        self.pool().run(op).map(drop).or_else(missing_is_fine)?;
        self.snap_remove_id(snap.id)
    }
}

fn with_mirror_state(snap: &Snap) -> Option<(&Snap, &MirrorSnapshot)> {
    match &snap.namespace {
        SnapshotNamespace::Mirror(mirror) => Some((snap, mirror)),
        _ => None,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use types::UTime;
    use types::errno::{ENOTEMPTY, EOPNOTSUPP, EUCLEAN};

    use super::*;
    use crate::testing::Fake;
    use crate::{CloneOptions, CreateOptions, clone, create, quiet, remove};

    /// `MIRROR_IMAGE_MODE_JOURNAL`.
    pub(crate) const BY_JOURNAL: u8 = 0;

    fn change(pool: &Pool, method: &str, fields: impl FnOnce(&mut Encoder)) {
        let mut e = Encoder::new(types::features::ALL);
        fields(&mut e);
        pool.change(MIRRORING, method, &e.finish()).expect(method);
    }

    /// `rbd mirror pool enable`, and the first step of `rbd mirror image enable`.
    pub(crate) fn enable(pool: &Pool, id: &str, image_mode: u8) {
        change(pool, "mirror_uuid_set", |e| e.string("here"));
        change(pool, "mirror_mode_set", |e| e.u32(mode::IMAGE));
        change(pool, "mirror_image_set", |e| {
            e.string(id);
            e.versioned(2, 1, |e| {
                e.string("global");
                e.u8(state::ENABLED);
                e.u8(image_mode);
            });
        });
    }

    fn mirror_snaps(image: &Image) -> Vec<(SnapId, bool)> {
        let header = image.header().expect("a header");
        let complete = |snap: &crate::Snap| match &snap.namespace {
            SnapshotNamespace::Mirror(mirror) => Some((snap.id, mirror.complete)),
            _ => None,
        };
        header.snaps.values().filter_map(complete).collect()
    }

    #[test]
    fn the_primary_image_with_a_journal_is_the_one_whose_cluster_wrote_last() {
        let pool = Arc::new(Fake::default()).pool(10);
        let id = create(&pool, "disk", 1 << 20, &CreateOptions::default()).expect("created");
        let found = || {
            let header = Header::read(&pool, &id).expect("a header");
            mirroring(&pool, &id, &header).map(|found| found.map(|found| (found.by_snapshot, found.is_primary)))
        };
        assert_eq!(found(), Ok(None));
        enable(&pool, &id, BY_JOURNAL);
        let journal = |method: &str, input: &[u8]| {
            pool.run(pool.object(format!("journal.{id}")).call("journal", method, input, true)).expect(method);
        };
        journal("create", &to_bytes(&(24_u8, (4_u8, -1_i64)), 0));
        journal("client_register", &to_bytes(&(ByteStr::default(), Bytes::new()), 0));
        for tid in 0..130_u64 {
            let writer = if tid == 129 { "" } else { "there" };
            let class = if tid == 0 { u64::MAX } else { 0 };
            journal("tag_create", &to_bytes(&(tid, (class, to_bytes(writer, 0))), 0));
            if [0, 1, 128].contains(&tid) {
                assert_eq!(found(), Ok(Some((false, false))), "{tid} tags");
            }
        }
        assert_eq!(found(), Ok(Some((false, true))));
    }

    /// Mirrors an image with snapshots, and adds a peer.
    fn enable_with_peer(pool: &Pool, image: &Image) {
        enable(pool, &image.id, BY_SNAPSHOT);
        // `rbd mirror image enable` creates this one.
        let first = SnapshotNamespace::Mirror(MirrorSnapshot {
            state: PRIMARY,
            complete: true,
            peer_uuids: SortedSet::new(),
            primary_mirror_uuid: ByteStr::default(),
            primary_snap_id: SNAP_HEAD,
            last_copied_object: 0,
            snap_seqs: SortedMap::new(),
        });
        image.snap_create_as("first", &first, Quiesce::Skip).expect("a snapshot");
        assert_eq!(image.mirror_snapshot("0"), Err(EINVAL), "there are no peers");
        change(pool, "mirror_peer_add", |e| {
            e.versioned(2, 1, |e| {
                ["peer", "there", "client.x"].into_iter().for_each(|text| e.string(text));
                e.i64(-1);
                e.u8(2);
                e.string("");
                e.put(&UTime::ZERO);
            });
        });
    }

    #[test]
    fn no_state_is_left_when_a_client_dies_while_it_replaces_a_mirror_snapshot() {
        const VICTIM: u64 = 77;
        for writes in 0.. {
            let fake = Arc::new(Fake::default());
            let pool = fake.pool(10);
            let id = create(&pool, "disk", 1 << 20, &CreateOptions::default()).expect("created");
            let image = Writer::open(&pool, "disk").expect("open");
            enable_with_peer(&pool, &image);
            for n in 0..SNAPSHOTS_MAX {
                image.mirror_snapshot(&n.to_string()).expect("a snapshot");
            }
            let victim = Writer::open(&fake.pool(VICTIM), "disk").expect("open");
            fake.kill_after(VICTIM, writes);
            let has_ended = victim.mirror_snapshot("victim").is_ok();
            fake.kill(VICTIM);
            let taken = image.mirror_snapshot("next").expect("a snapshot");
            let snaps = image.header().expect("a header").snaps;
            for snap in 0..=taken {
                let has_state = fake.names().contains(&state_object(&id, snap));
                assert!(!has_state || snaps.contains_key(&snap), "snapshot {snap}, killed after {writes} writes");
            }
            if has_ended {
                break;
            }
        }
    }

    #[test]
    fn an_image_with_peers_keeps_a_limited_number_of_mirror_snapshots() {
        let pool = Arc::new(Fake::default()).pool(10);
        let id = create(&pool, "disk", 1 << 20, &CreateOptions::default()).expect("created");
        let image = Writer::open(&pool, "disk").expect("open");
        assert_eq!(image.mirror_snapshot("0"), Err(ENOENT));
        enable_with_peer(&pool, &image);
        let taken: Vec<SnapId> = (0..7).map(|n| image.mirror_snapshot(&n.to_string()).expect("a snapshot")).collect();
        let left = mirror_snaps(&image);
        assert_eq!(left.len(), SNAPSHOTS_MAX);
        assert!(left.iter().all(|(_, complete)| *complete) && left.last().map(|(id, _)| *id) == taken.last().copied());
        let has_state = |snap: SnapId| pool.run(pool.object(state_object(&id, snap)).stat()).is_ok();
        for snap in taken {
            assert_eq!(has_state(snap), left.iter().any(|(id, _)| *id == snap), "snapshot {snap}");
        }
    }

    #[test]
    fn a_peer_that_pauses_keeps_its_base_and_what_it_has_left_behind_is_removed() {
        let pool = Arc::new(Fake::default()).pool(10);
        create(&pool, "disk", 1 << 20, &CreateOptions::default()).expect("created");
        let image = Writer::open(&pool, "disk").expect("open");
        enable_with_peer(&pool, &image);
        let mut names = 0..;
        let mut take = || image.mirror_snapshot(&names.next().expect("endless").to_string()).expect("a snapshot");
        let mut base = take();
        for _ in 0..6 {
            let copied = take();
            let input = to_bytes(&(std::mem::replace(&mut base, copied), ByteStr::from("peer")), 0);
            pool.change(&image.header_object(), "mirror_image_snapshot_unlink_peer", &input).expect("unlinked");
        }
        let later: Vec<SnapId> = (0..7).map(|_| take()).collect();
        let left: Vec<SnapId> = mirror_snaps(&image).into_iter().map(|(id, _)| id).collect();
        assert_eq!(left, [base, later[0], later[1], later[2], later[6]]);
    }

    #[test]
    fn an_image_with_a_journal_gets_mirror_snapshots_unless_that_must_be_replayed() {
        let pool = Arc::new(Fake::default()).pool(10);
        let id = create(&pool, "disk", 1 << 20, &CreateOptions::default()).expect("created");
        enable_with_peer(&pool, &Writer::open(&pool, "disk").expect("open"));
        journal::tests::enable(&pool, &id);
        let mut names = 0..;
        let mut take = || {
            let name = names.next().expect("endless").to_string();
            Writer::open(&pool, "disk").expect("open").mirror_snapshot(&name).map(drop)
        };
        assert_eq!(take(), Ok(()));
        for entry in [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1), (2, 0)] {
            journal::tests::append(&pool, &id, entry);
            assert_eq!(take(), Err(EUCLEAN), "{entry:?}");
            journal::tests::commit(&pool, &id, entry);
            assert_eq!(take(), Ok(()), "{entry:?}");
        }
        assert_eq!(mirror_snaps(&Writer::open(&pool, "disk").expect("open")).len(), SNAPSHOTS_MAX);
    }

    #[test]
    fn a_clone_with_a_journal_can_be_flattened_if_it_is_mirrored_with_snapshots() {
        let pool = Arc::new(Fake::default()).pool(10);
        create(&pool, "parent", 1 << 20, &CreateOptions::default()).expect("created");
        let parent = Writer::open(&pool, "parent").expect("open");
        parent.write(0, &Bytes::from_static(b"of parent")).expect("written");
        parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
        let id = clone(&parent, "s", &pool, "disk", &CloneOptions::default()).expect("a clone");
        enable_with_peer(&pool, &Writer::open(&pool, "disk").expect("open"));
        journal::tests::enable(&pool, &id);
        let image = Writer::open(&pool, "disk").expect("open");
        assert_eq!(image.flatten(&quiet), Ok(()));
        assert!(image.header().expect("a header").parent.is_none());
        assert_eq!(crate::tests::contents(&image)[..9], *b"of parent");
        drop(image);
        assert_eq!(remove(&pool, "disk", &quiet), Err(ENOTEMPTY), "it has a mirror snapshot");
    }

    #[test]
    fn a_mirrored_image_is_not_removed_before_its_first_snapshot() {
        for has_journal in [false, true] {
            let pool = Arc::new(Fake::default()).pool(10);
            let id = create(&pool, "disk", 1 << 20, &CreateOptions::default()).expect("created");
            if has_journal {
                journal::tests::enable(&pool, &id);
            }
            enable(&pool, &id, BY_SNAPSHOT);
            assert_eq!(remove(&pool, "disk", &quiet), Err(EOPNOTSUPP), "with a journal: {has_journal}");
        }
    }
}
