//! Finds images that a killed client has left between the trash and their name, where Ceph's commands cannot continue.
//!
//! | in the trash | command that was killed | remedy |
//! |---|---|---|
//! | for a migration that its header does not know | `migration prepare` | [`Remedy::Restore`] |
//! | for a migration that its target does not know any more | `migration commit` | [`Remedy::Commit`] |
//! | for a migration, but without a header | `migration commit` | [`Remedy::Forget`] |
//! | as being moved, but it has no name any more | `rm`, `trash mv` | [`Remedy::Move`] |
//! | no longer, but its header says that it is migrating | `migration abort` | [`Remedy::EndMigration`] |
//!
//! Invariants:
//! - A living client watches the header all the time. So an image is only treated if it was found in the same state
//!   twice, some time apart, and nobody watched it.
//! - An image that can still be opened by its name keeps its entry in the trash: the client may continue after all, and
//!   remove the name. Without the entry, the image would then be lost.
//! - Each remedy can be repeated after an interruption.

use std::time::Duration;

use bytes::Bytes;
use cls::rbd::TrashSpec;
use cls::rbd::migration::{side, state as progress};
use cls::rbd::trash::RETURNED;
use denc::{ByteStr, Decoder, to_bytes};
use sorted::SortedMap;
use types::PoolId;
use types::errno::{EINVAL, EIO, ENOENT, ENOSYS};

use crate::cluster::{Pool, Result, decoded};
use crate::directory::{self, DIRECTORY, TRASH, source, state};
use crate::header::object_name;
use crate::migration::{Migration, Side, restore};
use crate::owner::watchers;
use crate::remove;
use crate::snapshot::missing_is_fine;

/// How long an image must remain in the same state.
const GRACE: Duration = Duration::from_secs(5);
/// Time between searches if nothing was found in the last one.
const INTERVAL: Duration = Duration::from_secs(10);
/// Entries per request.
const PAGE: u64 = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// The image gets its name back.
    Restore,
    /// The same, but first the user must rename another image, which has this name now.
    Rename,
    /// The source of the migration is removed.
    Commit,
    /// Only the entry is left to be removed.
    Forget,
    /// The entry shows the image as moved, so that it can be restored or removed.
    Move,
    /// The image can be written again.
    EndMigration,
}

pub struct Stranded {
    pub image: Side,
    pub remedy: Remedy,
    /// That of the entry in the trash.
    state: u8,
}

impl Stranded {
    /// The migration that has to be committed.
    ///
    /// # Errors
    /// If it has ended meanwhile.
    pub fn migration(&self) -> Result<Migration> {
        Ok(Migration::of_source(self.image.clone(), &self.image.spec()?))
    }

    /// Applies all remedies except [`Remedy::Rename`] and [`Remedy::Commit`].
    ///
    /// # Errors
    /// If the image's state has changed, or the cluster returns an error.
    pub fn treat(&self) -> Result<()> {
        let Side { pool, id, .. } = &self.image;
        match self.remedy {
            Remedy::Restore => restore(&self.image, self.state),
            Remedy::Forget => remove::finish(&pool.to_free_space(), id, &crate::quiet),
            Remedy::Move => remove::set_state(&pool.to_free_space(), id, state::NORMAL, state::MOVING),
            Remedy::EndMigration => {
                let header = self.image.header_object();
                pool.change(&header, "migration_remove", &[]).or_else(missing_is_fine)?;
                // Clients that do not reply are dead.
                let _ = pool.notify(&header, crate::notify::Message::HeaderUpdate.encode());
                forget_return(pool, id)
            }
            Remedy::Rename | Remedy::Commit => Err(EINVAL),
        }
    }
}

/// The state in which an image was found.
struct Seen {
    remedy: Remedy,
    state: u8,
    /// When it was first found without a watcher.
    since: Option<Duration>,
    is_treated: bool,
}

/// Searches the trash of all pools, again and again.
#[derive(Default)]
pub struct Search {
    seen: SortedMap<(PoolId, ByteStr, String), Seen>,
}

impl Search {
    /// Passes each image to `treat` with which no client will continue; if that fails, again after some time. Returns the
    /// time until the next search. `now` must not jump. Images and pools that cannot be read are left for later.
    pub fn run(
        &mut self,
        now: Duration,
        pools: impl IntoIterator<Item = Pool>,
        mut treat: impl FnMut(&Stranded) -> Result<()>,
    ) -> Duration {
        let mut before = std::mem::take(&mut self.seen);
        for pool in pools {
            for one in find(&pool).unwrap_or_default() {
                let key = (pool.id, pool.nspace.clone(), one.image.id.clone());
                let same = |seen: &Seen| (seen.remedy, seen.state) == (one.remedy, one.state);
                let mut seen = before.remove(&key).filter(same).unwrap_or(Seen {
                    remedy: one.remedy,
                    state: one.state,
                    since: None,
                    is_treated: false,
                });
                // Users may look at the image in between, so a watcher does not mean that everything starts again.
                let is_due = !is_watched(&one.image) && *seen.since.get_or_insert(now) + GRACE <= now;
                if is_due && !seen.is_treated {
                    match treat(&one) {
                        Ok(()) => seen.is_treated = true,
                        Err(_) => seen.since = None,
                    }
                }
                self.seen.insert(key, seen);
            }
        }
        if self.seen.values().all(|seen| seen.is_treated) { INTERVAL } else { GRACE }
    }
}

/// The images of a pool that nobody can continue with, unless their client is alive.
fn find(pool: &Pool) -> Result<Vec<Stranded>> {
    // Usually, this is all that the search costs.
    if trash_records(pool, "", 1)?.is_empty() {
        return Ok(Vec::new());
    }
    let trash = directory::trash(pool)?;
    let mut found = Vec::new();
    for (id, spec) in &trash {
        let image = Side { pool: pool.clone(), name: spec.name.to_string(), id: id.to_string() };
        if let Ok(Some(remedy)) = remedy(&image, spec) {
            found.push(Stranded { image, remedy, state: spec.state });
        }
    }
    for (id, name) in returned(pool)?.into_iter().filter(|(id, _)| !trash.contains_key(id)) {
        let image = Side { pool: pool.clone(), name: name.to_string(), id: id.to_string() };
        match image.spec() {
            Ok(spec) if spec.side == side::SOURCE => {
                found.push(Stranded { image, remedy: Remedy::EndMigration, state: state::NORMAL });
            }
            Ok(_) | Err(EINVAL | ENOENT) => forget_return(pool, &image.id)?,
            Err(_) => {}
        }
    }
    Ok(found)
}

fn is_watched(image: &Side) -> bool {
    match watchers(&image.pool, &image.header_object()) {
        Ok(found) => !found.entries.is_empty(),
        Err(errno) => errno != ENOENT,
    }
}

/// What an image in the trash needs, if anything.
fn remedy(image: &Side, entry: &TrashSpec) -> Result<Option<Remedy>> {
    if entry.source != source::MIGRATION {
        let has_moved = entry.state == state::MOVING && !has_name(image)?;
        return Ok(has_moved.then_some(Remedy::Move));
    }
    let spec = match image.spec() {
        // The image is being removed by a user.
        Err(EINVAL) if entry.state == state::REMOVING => return Ok(None),
        Err(EINVAL) => return name_to_restore(image, entry.state),
        Err(ENOENT) => {
            let exists = image.pool.run(image.pool.object(object_name(&image.id)).stat()) != Err(ENOENT);
            let can_finish = !exists && [state::NORMAL, state::REMOVING].contains(&entry.state);
            return Ok(can_finish.then_some(Remedy::Forget));
        }
        spec => spec?,
    };
    if (spec.side, spec.state) != (side::SOURCE, progress::EXECUTED) {
        return Ok(None);
    }
    // EINVAL: the target exists, but is not migrating. Only `migration commit` leaves it like that.
    match image.other(&spec).spec() {
        Err(EINVAL) => Ok(Some(Remedy::Commit)),
        Ok(_) | Err(ENOENT) => Ok(None),
        Err(errno) => Err(errno),
    }
}

fn name_to_restore(image: &Side, entry_state: u8) -> Result<Option<Remedy>> {
    Ok(match directory::id_of(&image.pool, &image.name) {
        Err(ENOENT) => Some(Remedy::Restore),
        // An interrupted remedy.
        Ok(id) if id == image.id => (entry_state == state::RESTORING).then_some(Remedy::Restore),
        Ok(_) | Err(ENOSYS) => Some(Remedy::Rename),
        Err(errno) => return Err(errno),
    })
}

/// Whether the image still has its name, or an entry in the directory.
fn has_name(image: &Side) -> Result<bool> {
    match directory::id_of(&image.pool, &image.name) {
        Ok(id) if id == image.id => return Ok(true),
        Ok(_) | Err(ENOENT | ENOSYS) => {}
        Err(errno) => return Err(errno),
    }
    match image.pool.ask::<ByteStr>(DIRECTORY, "rbd", "dir_get_name", &to_bytes(&image.id[..], 0)) {
        Err(ENOENT) => Ok(false),
        name => name.map(|_| true),
    }
}

/// What the object with the pool's trash contains after a key.
fn trash_records(pool: &Pool, after: &str, max: u64) -> Result<SortedMap<ByteStr, Bytes>> {
    match pool.run(pool.object(TRASH).omap_get(after.as_bytes(), max)) {
        Err(ENOENT) => Ok(SortedMap::new()),
        reply => Decoder::new(reply?.data(0)).get().map_err(|_| EIO),
    }
}

/// The names of images that have left the trash during `migration abort`, by ID.
fn returned(pool: &Pool) -> Result<SortedMap<ByteStr, ByteStr>> {
    let mut all = SortedMap::new();
    for (key, name) in trash_records(pool, RETURNED, PAGE)? {
        if let Some(id) = key.as_bytes().strip_prefix(RETURNED.as_bytes()) {
            all.insert(ByteStr::from(id), decoded(name)?);
        }
    }
    Ok(all)
}

fn forget_return(pool: &Pool, id: &str) -> Result<()> {
    let key = format!("{RETURNED}{id}");
    pool.run(pool.object(TRASH).omap_rm_keys([key.as_bytes()])).map(drop).or_else(missing_is_fine)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use cls::rbd::features;
    use types::errno::EOPNOTSUPP;

    use super::*;
    use crate::migration::tests::prepare;
    use crate::testing::{Fake, OTHER_POOL};
    use crate::tests::{OBJECT, small};
    use crate::{Image, Writer, create, quiet};

    const NAME: &str = "disk";
    const DATA: Bytes = Bytes::from_static(b"data");

    /// A cluster with an image.
    fn with_image() -> (Arc<Fake>, Pool, String) {
        let fake = Arc::new(Fake::default());
        let pool = fake.pool(10);
        let id = create(&pool, NAME, 9 * OBJECT, &small()).expect("created");
        Writer::open(&pool, NAME).expect("open").write(0, &DATA).expect("written");
        (fake, pool, id)
    }

    /// The first steps of a client that moves an image to the trash (Ceph: `trash::MoveRequest`).
    fn begin_move(pool: &Pool, id: &str, source: u8, steps: usize) {
        let entry = TrashSpec { source, name: NAME.into(), state: state::MOVING, ..TrashSpec::default() };
        let steps_of_client: [&dyn Fn() -> Result<()>; 4] = [
            &|| pool.change(TRASH, "trash_add", &to_bytes(&(ByteStr::from(id), entry.clone()), 0)),
            &|| pool.run(pool.object(directory::id_object(NAME)).remove()).map(drop),
            &|| directory::remove(pool, NAME, id),
            &|| remove::set_state(pool, id, state::NORMAL, state::MOVING),
        ];
        steps_of_client[..steps].iter().for_each(|step| step().expect("done"));
    }

    /// Searches until nothing is left to do, and returns the remedies.
    pub(crate) fn treat_all(pool: &Pool) -> Vec<Remedy> {
        let (mut search, mut done) = (Search::default(), Vec::new());
        for now in 0..4 {
            search.run(GRACE * now, [pool.clone()], |one| {
                done.push(one.remedy);
                match one.remedy {
                    Remedy::Rename => Ok(()),
                    Remedy::Commit => one.migration()?.commit(&quiet),
                    _ => one.treat(),
                }
            });
        }
        done
    }

    fn check_image(pool: &Pool) {
        let mut data = [0; 4];
        let image = Writer::open(pool, NAME).expect("the image has its name");
        image.read(0, &mut data).expect("readable");
        assert_eq!(data, DATA[..]);
        image.write(OBJECT, &DATA).expect("writable");
        assert!(directory::list(pool).expect("a list").contains_key(&ByteStr::from(NAME)));
    }

    #[test]
    fn an_image_comes_back_whenever_the_preparation_of_its_migration_is_killed() {
        for steps in 0..5 {
            let (_fake, pool, id) = with_image();
            begin_move(&pool, &id, source::MIGRATION, steps);
            assert_eq!(treat_all(&pool).len(), usize::from(steps > 1), "{steps} steps");
            check_image(&pool);
            assert_eq!(directory::trash(&pool).expect("the trash").len(), usize::from(steps == 1), "{steps} steps");
        }
    }

    #[test]
    fn a_remedy_can_be_interrupted_and_repeated() {
        for (steps, writes) in [2, 3, 4].into_iter().flat_map(|steps| (0..5).map(move |writes| (steps, writes))) {
            let (fake, pool, id) = with_image();
            begin_move(&pool, &id, source::MIGRATION, steps);
            fake.kill_after(77, writes);
            treat_all(&fake.pool(77));
            treat_all(&pool);
            check_image(&pool);
            assert!(directory::trash(&pool).expect("the trash").is_empty(), "{steps} steps, {writes} writes");
        }
    }

    #[test]
    fn an_image_is_left_alone_while_a_client_watches_it_and_for_some_time_after() {
        let (fake, pool, id) = with_image();
        let client = Writer::open(&fake.pool(11), NAME).expect("open");
        begin_move(&pool, &id, source::MIGRATION, 4);
        let mut search = Search::default();
        let mut run = |at: Duration| {
            let mut found = 0;
            let next = search.run(at, [pool.clone()], |one| {
                found += 1;
                one.treat()
            });
            (found, next)
        };
        assert_eq!(run(GRACE), (0, GRACE));
        assert_eq!(run(100 * GRACE), (0, GRACE));
        drop(client);
        assert_eq!(run(101 * GRACE), (0, GRACE));
        assert_eq!(run(102 * GRACE - Duration::from_millis(1)), (0, GRACE));
        let visitor = Writer::open_id(&fake.pool(12), &id).expect("open");
        assert_eq!(run(102 * GRACE), (0, GRACE));
        drop(visitor);
        assert_eq!(run(102 * GRACE), (1, INTERVAL));
        check_image(&pool);
        assert_eq!(run(103 * GRACE), (0, INTERVAL));
    }

    #[test]
    fn an_image_whose_name_is_taken_waits_until_it_is_free() {
        let (_fake, pool, id) = with_image();
        begin_move(&pool, &id, source::MIGRATION, 4);
        create(&pool, NAME, OBJECT, &small()).expect("created");
        assert_eq!(treat_all(&pool), [Remedy::Rename]);
        crate::remove(&pool, NAME, &quiet).expect("removed");
        assert_eq!(treat_all(&pool), [Remedy::Restore]);
        check_image(&pool);
    }

    #[test]
    fn an_interrupted_removal_can_be_continued_and_the_trash_of_users_is_left_alone() {
        for steps in 0..5 {
            let (fake, pool, id) = with_image();
            begin_move(&pool, &id, source::REMOVING, steps);
            assert_eq!(treat_all(&pool).len(), usize::from(steps == 3), "{steps} steps");
            assert_eq!(crate::remove(&pool, NAME, &quiet), Ok(()), "{steps} steps");
            assert_eq!(fake.names(), [DIRECTORY, TRASH]);
        }
        let (_fake, pool, id) = with_image();
        // It remains in the trash, although a migration has once been interrupted.
        begin_move(&pool, &id, source::MIGRATION, 1);
        begin_move(&pool, &id, 0, 4);
        assert_eq!(treat_all(&pool), []);
        assert_eq!(directory::trash(&pool).expect("the trash").len(), 1);
    }

    /// A cluster with an image that is being migrated.
    fn migrating() -> (Arc<Fake>, Pool, Pool, Migration) {
        let (fake, from, _) = with_image();
        let to = fake.pool(11).other(OTHER_POOL, ByteStr::default());
        let migration = prepare(&from, &to, &small(), None);
        assert_eq!(treat_all(&from), [], "the migration goes on");
        (fake, from, to, migration)
    }

    #[test]
    fn a_killed_commit_is_completed() {
        let (fake, from, to, migration) = migrating();
        migration.execute(&quiet).expect("copied");
        assert_eq!(treat_all(&from), [], "the user has not committed it");
        // The first step of `commit`.
        to.change(&migration.target.header_object(), "migration_remove", &[]).expect("done");
        let journaling = to_bytes(&(features::JOURNALING, features::JOURNALING), 0);
        from.change(&migration.source.header_object(), "set_features", &journaling).expect("enabled");
        assert_eq!(treat_all(&from), [Remedy::Commit]);
        check_image(&to);
        assert!(fake.names().iter().all(|name| !name.contains(&migration.source.id)), "{:?}", fake.names());
        // The last step is missing.
        begin_move(&from, &migration.source.id, source::MIGRATION, 1);
        remove::set_state(&from, &migration.source.id, state::NORMAL, state::MOVING).expect("done");
        assert_eq!(treat_all(&from), [Remedy::Forget]);
        assert!(directory::trash(&from).expect("the trash").is_empty());
    }

    #[test]
    fn an_image_can_be_written_after_a_killed_abort() {
        let (_fake, from, to, migration) = migrating();
        // Everything except the last step of `abort`.
        crate::remove::remove_header(&to, &migration.target.id).expect("done");
        restore(&migration.source, state::NORMAL).expect("restored");
        let write = || Writer::open(&from, NAME).expect("open").write(0, &DATA);
        assert_eq!(write(), Err(EOPNOTSUPP));
        assert_eq!(treat_all(&from), [Remedy::EndMigration]);
        check_image(&from);
        assert_eq!(returned(&from), Ok(SortedMap::new()));
        assert!(Image::open(&from, NAME).is_ok());
    }
}
