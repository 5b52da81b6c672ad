//! Runs the test cases in `testdata/*.txt`. Each starts with `#` and what it proves. Each line is a command, followed by
//! `->` and its result if it has one. `PG_REWRITE=1` writes the current results into the files.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod backfill_sweep;
mod backoff_order;
mod caps;
mod cluster;
mod compare;
mod damage_sweep;
mod fencing;
mod lookup_sweep;
mod lost_sweep;
mod memory;
mod pg_num;
mod query;
mod quiet_sweep;
mod reply_order;
mod show;
mod skip_sweep;
mod stale_sweep;
mod sweep;

use std::fmt::Write;
use std::time::Duration;

use cluster::{Cluster, append, copy_from, get, put, remove, roll_back, set_keys, take, watch, write_at};
use os::ObjectRead;
use types::OsdId;
use types::osd_op::watch_op;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs one command and returns its result, if it has one.
fn run(c: &mut Cluster, words: &[&str]) -> Option<String> {
    let osds = || words[1..].iter().map(|w| w.parse().expect("an OSD's number")).collect::<Vec<OsdId>>();
    let primary = c.leader();
    match words {
        ["cluster", osds, "size", size, "min", min] => {
            *c = Cluster::new(num(osds), num(size) as u8, num(min) as u8);
        }
        ["settle"] => c.settle(),
        ["cold", osd] => c.hosts.get_mut(&num(osd)).unwrap().is_cold = true,
        // Ends the next prefetch, and says what it was for.
        ["prefetch", osd] => return Some(c.end_prefetch(num(osd), true).map_or("none".into(), |a| show::accesses(&a))),
        // Ends prefetches until there are no more, and counts them. With `in_vain`, nothing stays in memory.
        ["prefetch", osd, how @ ("all" | "in_vain")] => {
            return Some(std::iter::from_fn(|| c.end_prefetch(num(osd), *how == "all")).take(1000).count().to_string());
        }
        ["bytes", osd] => return c.pg(num(osd)).map(|pg| pg.info().stats.stats.sum.num_bytes.to_string()),
        ["slots", osd] => return Some(c.hosts[&num(osd)].slots.to_string()),
        ["state"] => return Some(c.state()),
        ["compare"] => return Some(c.compare()),
        ["extents", osd, name] => return Some(c.extents(num(osd), name)),
        ["put", name] => return op(c, primary, name, put("")),
        ["put", name, text] => return op(c, primary, name, put(text)),
        // Sets this many keys of the omap.
        ["keys", name, count] => return op(c, primary, name, set_keys(num(count) as usize)),
        ["append", name, text] => return op(c, primary, name, append(text)),
        ["get", name] => return op(c, primary, name, get()),
        ["rm", name] => return op(c, primary, name, remove()),
        ["get", name, "from", osd] => return op(c, num(osd), name, get()),
        // A client that accepts the read of any member, and has the same map as that one.
        ["get", name, "near", osd] => {
            let tid = c.read_near(num(osd), name);
            c.settle();
            return Some(reply(c, tid));
        }
        ["get", name, "at", snap, "near", osd] => {
            c.read_at = num(snap) as u64;
            let tid = c.read_near(num(osd), name);
            c.read_at = types::SNAP_HEAD;
            c.settle();
            return Some(reply(c, tid));
        }
        ["get", name, "near", osd, "by_map", epoch] => {
            c.known_map = Some(num(epoch) as u32);
            let tid = c.read_near(num(osd), name);
            c.known_map = None;
            c.settle();
            return Some(reply(c, tid));
        }
        ["get", name, "near", osd, "in_order"] => {
            c.op_flags = types::osd_flag::RWORDERED;
            let tid = c.read_near(num(osd), name);
            c.op_flags = 0;
            c.settle();
            return Some(reply(c, tid));
        }
        // A client with this map.
        ["put", name, text, "by_map", epoch] => {
            c.known_map = Some(num(epoch) as u32);
            let answer = op(c, primary, name, put(text));
            c.known_map = None;
            return answer;
        }
        ["put", name, text, "to", osd] => return op(c, num(osd), name, put(text)),
        ["watch", name] => return op(c, primary, name, watch(watch_op::WATCH)),
        ["watch", name, "again"] => return op(c, primary, name, watch(watch_op::RECONNECT)),
        ["ping", name] => return op(c, primary, name, watch(watch_op::PING)),
        // Closes the client's connections.
        ["hang_up"] => c.hang_up(),
        // Counts only the watchers of objects that were used in this interval.
        ["watchers"] => return Some(c.pg(primary).expect("a PG").watchers().count().to_string()),
        // Sends an operation without waiting for the reply, which `reply` returns.
        ["send", "put", name, text] => {
            c.send_op(primary, name, put(text));
        }
        ["send", "get", name, "near", osd] => {
            c.read_near(num(osd), name);
        }
        ["send", "get", name] => {
            c.send_op(primary, name, get());
        }
        // Ordered after earlier writes.
        ["send", "get", name, "in_order"] => {
            c.op_flags = types::osd_flag::RWORDERED;
            c.send_op(primary, name, get());
            c.op_flags = 0;
        }
        ["send", "get", name, "at", snap] => {
            c.read_at = num(snap) as u64;
            c.send_op(primary, name, get());
            c.read_at = types::SNAP_HEAD;
        }
        ["send", "rollback", name, snap] => {
            c.send_op(primary, name, roll_back(num(snap) as u64));
        }
        ["send", "copy", source, "to", name] => {
            c.send_op(primary, name, copy_from(source));
        }
        // One request, which first compares the destination with what `big NAME 256` writes.
        ["send", "compare_and_copy", source, "to", name] => {
            let compare = cluster::swap(&"0123456789abcdef".repeat(16 << 10), "").remove(0);
            c.send_op(primary, name, [vec![compare], copy_from(source)].concat());
        }
        ["sources", state] => c.sources_are_down = *state == "down",
        ["send", "rm", name] => {
            c.send_op(primary, name, remove());
        }
        ["send", "take", name] => {
            c.send_op(primary, name, take());
        }
        ["send", "swap", name, old, new] => {
            c.send_op(primary, name, cluster::swap(old, new));
        }
        // Writes 100 KiB, and fails instead of waiting if there is no space.
        ["send", "swap", name, old, "big", "full_try"] => {
            c.op_flags = types::osd_flag::FULL_TRY;
            c.send_op(primary, name, cluster::swap(old, &"x".repeat(100 << 10)));
            c.op_flags = 0;
        }
        ["append", name, text, "full_force"] => {
            c.op_flags = types::osd_flag::FULL_FORCE;
            let answer = op(c, primary, name, append(text));
            c.op_flags = 0;
            return answer;
        }
        ["setxattr", name, "big"] => return op(c, primary, name, cluster::set_xattr(&"x".repeat(4 << 20))),
        ["setxattr", name, value, "full_try"] => {
            c.op_flags = types::osd_flag::FULL_TRY;
            let answer = op(c, primary, name, cluster::set_xattr(value));
            c.op_flags = 0;
            return answer;
        }
        // Whether the client has yet to read what it was sent.
        ["client_is_late", on] => c.client_is_late = *on == "on",
        ["send", "append", name, text] => {
            c.send_op(primary, name, append(text));
        }
        ["resend", tid] => {
            c.resend(primary, num(tid) as u64);
            c.settle();
            return Some(reply(c, num(tid) as u64));
        }
        ["reply", tid] => return Some(reply(c, num(tid) as u64)),
        ["answered"] => return Some(format!("{:?}", c.answered())),
        // The log remembers hardly any requests.
        ["no_idle_contexts"] => c.cfg.pg_object_context_cache_count = 0,
        ["few_dups"] => {
            sweep::shorten_logs(c);
            (c.cfg.pg_log_dups_tracked, c.cfg.busy_dups_factor) = (2, 1);
        }
        ["busy_dups", factor] => c.cfg.busy_dups_factor = num(factor) as usize,
        ["dups", n] => c.cfg.pg_log_dups_tracked = num(n) as usize,
        ["report"] => return Some(format!("news of {:?}", c.report())),
        ["outdated"] => return Some(format!("{:?}", std::mem::take(&mut c.outdated))),
        ["big", name, kib] => {
            let text = "0123456789abcdef".repeat(num(kib) as usize * 64);
            return op(c, primary, name, put(&text));
        }
        ["kill", ..] => osds().into_iter().for_each(|o| c.kill(o)),
        ["down", ..] => c.mark_down(&osds()),
        ["dead", ..] => c.mark_dead(&osds()),
        ["start", ..] => c.start(&osds()),
        ["slow", osd] => c.hosts.get_mut(&num(osd)).expect("an OSD").slow_disk = true,
        ["fast", osd] => c.hosts.get_mut(&num(osd)).expect("an OSD").slow_disk = false,
        ["deaf", osd] => c.hosts.get_mut(&num(osd)).expect("an OSD").deaf = true,
        ["hearing", osd] => c.hosts.get_mut(&num(osd)).expect("an OSD").deaf = false,
        ["cut", a, b] => {
            c.cut.insert((num(a).min(num(b)), num(a).max(num(b))));
        }
        // Messages between them are lost without an error.
        ["lossy", a, b] => {
            c.lossy.insert((num(a).min(num(b)), num(a).max(num(b))));
        }
        ["hold", message, to] => {
            c.hold.insert(((*message).to_owned(), num(to)));
        }
        ["lose"] => return Some(c.lose()),
        ["unhold"] => c.unhold(),
        // Later messages arrive; those that are held back stay so.
        ["hold_no_more"] => c.hold.clear(),
        ["lossless"] => c.lossy.clear(),
        ["reset", a, b] => c.lose_session(num(a), num(b)),
        ["heal"] => c.heal(),
        ["tick", secs] => {
            c.tick(Duration::from_secs_f64(secs.parse().expect("seconds")));
            c.settle();
        }
        ["mon", on] => c.mon = *on == "on",
        // The monitors no longer have the maps between those of an OSD and the newest.
        ["skip_maps", osd] => c.hosts.get_mut(&num(osd)).expect("an OSD").skips_to = c.map().epoch as usize,
        ["map_by_map"] => c.map_by_map = true,
        ["lost", osd] => {
            let osd = num(osd);
            c.next_map(|inc, map| {
                inc.new_lost.insert(osd, map.epoch);
            });
        }
        ["split"] => c.split_in_two(),
        ["premerge"] => c.next_map(|inc, map| inc.pool_mut(map, cluster::POOL).expect("the pool").pg_num_pending = 1),
        ["no_merge"] => c.next_map(|inc, map| inc.pool_mut(map, cluster::POOL).expect("the pool").pg_num_pending = 2),
        ["ready_to_merge"] => return Some(format!("{:?}", c.ready_to_merge.take())),
        // Further commands are for the other PG of a split.
        ["other_half"] => c.switch(),
        ["map", to @ ..] => {
            let pgid = c.pgid.pgid;
            let to: Vec<OsdId> = to.iter().map(|w| num(w)).collect();
            c.next_map(|inc, _| {
                inc.new_pg_upmap.insert(pgid, to);
            });
        }
        ["min_size", n] => {
            let n = num(n) as u8;
            c.next_map(|inc, map| inc.pool_mut(map, 1).expect("the pool").min_size = n);
        }
        ["size", n] => {
            let n = num(n) as u8;
            c.next_map(|inc, map| inc.pool_mut(map, 1).expect("the pool").size = n);
        }
        ["delete_pool"] => c.next_map(|inc, _| {
            inc.old_pools.insert(1);
        }),
        ["objects", osd] => {
            let host = &c.hosts[&num(osd)];
            return Some(if host.pg.is_some() { "a copy".into() } else { "no copy".into() });
        }
        ["log_max", n] => {
            c.cfg.max_pg_log_entries = num(n) as usize;
            c.cfg.min_pg_log_entries = num(n) as usize;
            c.cfg.pg_log_trim_min = 1;
        }
        // The log is trimmed as usual after objects were given up.
        ["no_log_extra"] => c.cfg.pg_log_extra_max = 0,
        // Every log counts as large from now on.
        ["logs_wait", on] => (c.cfg.large_log_bytes, c.logs_wait) = (1, *on == "on"),
        ["norecover", on] => {
            let on = *on == "on";
            c.next_map(|inc, map| inc.set_flags(map, types::osdmap_flag::NORECOVER, on));
        }
        ["mksnap"] => return Some(c.make_snap().to_string()),
        ["rmsnap", snap] => c.remove_snap(num(snap) as u64),
        // The client does not learn of it.
        ["rmsnap", snap, "elsewhere"] => {
            let known = c.snaps.clone();
            c.remove_snap(num(snap) as u64);
            c.snaps = known;
        }
        ["prune"] => c.prune_snaps(),
        // Makes `n` snapshots, and purges each before the next.
        ["purge_snaps", n] => (0..num(n)).for_each(|_| {
            let snap = c.make_snap();
            c.remove_snap(snap);
            c.settle();
            c.prune_snaps();
            c.settle();
        }),
        // Makes `n` snapshots, and writes to another block after each.
        ["clones", name, n] => (0..num(n) as u64).for_each(|i| {
            c.make_snap();
            op(c, primary, name, write_at(i * os::BLOCK + 1, "x"));
        }),
        ["spliced"] => return Some(std::mem::take(&mut c.spliced).to_string()),
        // Every snapset with a clone is then too large to be sent twice.
        ["small_attrs"] => c.cfg.attrs_bytes_max = 1000,
        ["clones_described"] => return Some(c.most_clones_described.to_string()),
        ["snapq"] => return Some(c.snap_queue()),
        ["family", name, "on", osd] => return Some(c.family(num(osd), name)),
        ["get", name, "at", snap] => {
            c.read_at = num(snap) as u64;
            let answer = op(c, primary, name, get());
            c.read_at = types::SNAP_HEAD;
            return answer;
        }
        ["rollback", name, snap] => return op(c, primary, name, roll_back(num(snap) as u64)),
        ["write", name, off, text] => return op(c, primary, name, write_at(num(off) as u64, text)),
        ["send", "write", name, off, text] => {
            c.send_op(primary, name, write_at(num(off) as u64, text));
        }
        ["partial", osd] => return Some(c.partial(num(osd)).to_string()),
        ["read"] => return Some(format!("{} KiB", std::mem::take(&mut c.bytes_read) >> 10)),
        ["scrub_reads"] => {
            let reads = std::mem::take(&mut c.scrub_reads);
            return Some(format!("{}, {} may defragment", reads.len(), reads.iter().filter(|may| **may).count()));
        }
        ["sent"] => return Some(format!("{} bytes", std::mem::take(&mut c.pushed))),
        // The same again clears it.
        ["full", ..] => {
            let osds = osds();
            c.next_map(|inc, _| inc.new_state.extend(osds.into_iter().map(|osd| (osd, types::osd_state::FULL))));
        }
        ["failsafe_full", osd, on] => {
            c.hosts.get_mut(&num(osd)).expect("an OSD").failsafe_full = *on == "on";
        }
        ["free_space", osd, mib] => c.set_space(num(osd), (num(mib) as u64) << 20, 1 << 40),
        // The entries and dups on an OSD's disk.
        ["stored_log", osd] => {
            let (coll, oid) = (os::Coll::Pg(c.pgid), types::GHObject::pgmeta(c.pgid.pgid));
            let (keys, _) = c.hosts[&num(osd)].durable.omap_range(coll, &oid, None, usize::MAX).unwrap();
            let count = |prefix: &[u8]| keys.iter().filter(|(key, _)| key.as_bytes().starts_with(prefix)).count();
            return Some(format!("{} entries, {} dups", count(b"0"), count(b"dup_")));
        }
        ["free_space", osd, mib, "of", size] => {
            c.set_space(num(osd), (num(mib) as u64) << 20, (num(size) as u64) << 20)
        }
        ["no_recovery_below_min_size"] => c.cfg.allow_recovery_below_min_size = false,
        ["recheck_space"] => c.with_pg(primary, pg::Pg::recheck_space),
        ["pool_full", on] => {
            let full = types::pool::flag::FULL;
            let set = |flags: u64| if *on == "on" { flags | full } else { flags & !full };
            c.next_map(|inc, map| {
                let pool = inc.pool_mut(map, cluster::POOL).expect("the pool");
                pool.flags = set(pool.flags);
            });
        }
        ["nosnaptrim", on] => {
            let on = *on == "on";
            c.next_map(|inc, map| inc.set_flags(map, types::osdmap_flag::NOSNAPTRIM, on));
        }
        ["snap_sleep", secs] => c.cfg.snap_trim_sleep = Duration::from_secs(num(secs) as u64),
        // With the defaults for that kind of disk.
        ["hard_disks"] => {
            let cfg = pg::PgConfig::for_disk(&types::options::Config::daemon(), 1, true);
            (c.cfg.snap_trim_sleep, c.cfg.is_rotational) = (cfg.snap_trim_sleep, cfg.is_rotational);
        }
        // From now on, clients keep the primary fully busy.
        ["client_load"] => {
            let (map, now) = (c.map(), c.now);
            let mut served = pg::Latency::default();
            served.add(now);
            c.with_env(primary, &map, |_, env| env.scrubs.pace.measure(now, served));
        }
        ["flag", name, on] => {
            let flag = types::osdmap_flag::NAMES.iter().find(|(_, n)| n == name).expect("a flag").0;
            let on = *on == "on";
            c.next_map(|inc, map| inc.set_flags(map, flag, on));
        }
        ["scan", n] => c.cfg.backfill_scan_max = num(n) as usize,
        // Creates `n` objects.
        ["fill", n] => {
            for i in 0..num(n) {
                op(c, primary, &format!("o{i}"), put("x"));
            }
        }
        // Lets each OSD do only `n` things.
        ["steps", n] => (0..num(n)).for_each(|_| {
            c.step();
        }),
        ["at", osd] => {
            let at = &c.hosts[&num(osd)].pg.as_ref().expect("a PG").info().last_backfill;
            return Some(
                if at.is_max() {
                    "complete"
                } else if at.is_min() {
                    "nothing"
                } else {
                    "a part"
                }
                .into(),
            );
        }
        // How many ops take some of the OSD's room.
        ["counted"] => {
            c.with_pg(primary, |pg, _| pg.release_reads_of_unfound());
            return c.pg(primary).map(|pg| pg.counted_ops().count().to_string());
        }
        ["backoffs"] => return Some(c.take_backoffs()),
        // The OSD does not say that it can keep the data of old copies.
        ["older", osd] => c.older = Some(num(osd)),
        ["whole_objects"] => c.cfg.recover_only_changes = false,
        ["chunk", n] => c.cfg.recovery_max_chunk = num(n) as u64,
        ["drop_idle_dups", osd] => c.with_pg(num(osd), pg::Pg::drop_idle_dups),
        ["trim_idle_log"] => c.with_pg(primary, pg::Pg::trim_idle_log),
        ["log", osd] => {
            let pg = c.hosts[&num(osd)].pg.as_ref().expect("a PG");
            let entries: Vec<String> = pg.log_entries().map(|e| format!("{} {}", e.version, e.soid.oid)).collect();
            return Some(format!("({}] {}", pg.info().log_tail, entries.join(", ")));
        }
        ["why"] => {
            let mut why = String::new();
            c.with_pg(primary, |pg, env| why = show::why(&pg.query(env.now)));
            return Some(why);
        }
        ["past", osd] => {
            let mut past = String::new();
            c.with_pg(num(osd), |pg, env| past = show::past(&pg.query(env.now)));
            return Some(past);
        }
        ["might_have_unfound"] => {
            let mut might = String::new();
            c.with_pg(primary, |pg, env| might = show::might_have_unfound(&pg.query(env.now)));
            return Some(might);
        }
        ["in_flight"] => {
            let mut ops = Vec::new();
            c.with_pg(primary, |pg, env| ops.extend(pg.ops_in_flight().iter().map(|op| op.explain(env.now, primary))));
            let places: Vec<&str> = ops.iter().filter_map(|op| Some(op.split_once(" s in ")?.1)).collect();
            return Some(places.join("; "));
        }
        ["unfound"] => {
            let mut unfound = String::new();
            c.with_pg(primary, |pg, _| unfound = show::unfound(&pg.list_unfound(None, 100)));
            return Some(unfound);
        }
        ["mark_unfound_lost", how] => {
            let how = if *how == "revert" { pg::Lost::Revert } else { pg::Lost::Delete };
            return command(c, |pg, env| pg.mark_unfound_lost(env, how));
        }
        ["info", osd] => return Some(c.pg(num(osd)).map_or("no copy".into(), |pg| show::info(pg.info()))),
        // The last version that users have seen.
        ["counts", osd] => return c.pg(num(osd)).map(|pg| pg.info().last_user_version.to_string()),
        ["missing", osd] => {
            let pg = c.pg(num(osd)).expect("a PG");
            let all = pg.missing_objects().map(|(o, have, need)| format!("{} {have}->{need}", o.oid));
            return Some(all.collect::<Vec<_>>().join(", "));
        }
        ["pg_temp", to @ ..] => {
            let pgid = c.pgid.pgid;
            let to: Vec<OsdId> = to.iter().map(|w| num(w)).collect();
            c.next_map(|inc, _| {
                inc.new_pg_temp.insert(pgid, to);
            });
        }
        ["primary_temp", osd] => {
            let pgid = c.pgid.pgid;
            c.next_map(|inc, _| {
                inc.new_primary_temp.insert(pgid, num(osd));
            });
        }
        // The objects on a disk cannot be listed.
        ["lookups_fail", osd, on] => c.hosts.get_mut(&num(osd)).expect("an OSD").live.make_lookups_fail(*on == "on"),
        ["key_lookups_fail", osd, on] => {
            c.hosts.get_mut(&num(osd)).expect("an OSD").live.make_key_lookups_fail(*on == "on");
        }
        ["unlistable", osd, on] => c.hosts.get_mut(&num(osd)).expect("an OSD").live.make_unlistable(*on == "on"),
        // Removes an object, or one of its clones, from a disk.
        ["vanish", osd, name] => c.vanish(num(osd), name, None),
        ["vanish", osd, name, "head"] => c.vanish(num(osd), name, Some(types::SNAP_HEAD)),
        ["vanish", osd, name, clone] => c.vanish(num(osd), name, Some(num(clone) as u64)),
        // `osd purge`
        ["purge", osd] => {
            let osd = num(osd);
            c.next_map(|inc, map| {
                inc.mark_down(map, osd);
                *inc.new_state.entry(osd).or_default() |= types::osd_state::EXISTS;
            });
        }
        // Gives the number of a removed OSD to one that does not start.
        ["register", osd] => c.next_map(|inc, _| _ = inc.new_state.insert(num(osd), types::osd_state::EXISTS)),
        [verb @ ("scrub" | "deep-scrub" | "repair")] => {
            c.scrub(verb, 1);
            c.settle();
        }
        ["keep", name, "of", osd] => {
            return command(c, |pg, env| pg.keep_copy(env, name, num(osd)));
        }
        ["salvage", confirmed @ ..] => {
            return command(c, |pg, env| pg.salvage(env, !confirmed.is_empty()));
        }
        ["copies"] => {
            let mut answer = String::new();
            c.with_pg(primary, |pg, env| answer = pg.list_copies(env).unwrap_or_else(|(e, s)| format!("{e}: {s}")));
            return Some(answer.trim().replace('\n', " | "));
        }
        // `accept_copy`, with `confirmed` to do it.
        ["accept", osd, confirmed @ ..] => {
            let (osd, sure) = (num(osd), !confirmed.is_empty());
            return command(c, |pg, env| pg.accept_copy(env, osd, sure));
        }
        // `rebuild_snapset`, with `confirmed` to do it.
        ["rebuild", name, confirmed @ ..] => {
            return command(c, |pg, env| pg.rebuild_snapset(env, name, !confirmed.is_empty()));
        }
        // `tell PG scrub|deep_scrub SECS`
        ["age", verb, secs] => {
            c.with_pg(primary, |pg, env| {
                pg.age_scrub(env, *verb == "deep_scrub", num(secs) as u32).expect("the primary");
            });
            c.settle();
        }
        ["request", verb] => c.scrub(verb, 1),
        ["request", verb, "of_pool"] => c.scrub(verb, 2),
        ["save_disk", osd] => {
            let host = c.hosts.get_mut(&num(osd)).expect("an OSD");
            host.saved.clone_from(&host.durable);
        }
        // The disk of a killed OSD is as at `save_disk`, or empty without that.
        ["revert_disk", osd] => {
            let host = c.hosts.get_mut(&num(osd)).expect("an OSD");
            host.durable.clone_from(&host.saved);
            host.live.clone_from(&host.saved);
        }
        ["stash", osd, name] => c.stash(num(osd), name),
        // A disk loses the writes since `stash`.
        ["restore", osd, name] => c.restore(num(osd), name),
        ["corrupt_clone_size", osd, name, clone] => c.corrupt_clone_size(num(osd), name, num(clone) as u64),
        // The number of objects that are scrubbed at once.
        ["scrub_chunk", n] => (c.cfg.scrub.chunk_min, c.cfg.scrub.chunk_max) = (num(n) as usize, num(n) as usize),
        // From this number of keys on, an omap counts as large.
        ["large_omap", n] => c.cfg.scrub.large_omap_keys = num(n) as u64,
        // The number of large omaps that the last deep scrub found, as the primary or another OSD knows it.
        ["large_omaps", osd @ ..] => {
            let sum = &c.pg(osd.first().map_or(primary, |osd| num(osd))).expect("a PG").info().stats.stats.sum;
            return Some(sum.num_large_omap_objects.to_string());
        }
        ["repairs_max", n] => c.cfg.scrub.repairs_max = num(n) as usize,
        ["preemptions", n] => c.cfg.scrub.max_preemptions = num(n) as u64,
        // The numbers of bad copies that were replaced.
        ["repaired"] => return Some(c.repaired()),
        ["inconsistent"] => return Some(c.inconsistent()),
        // Reads at this offset hang until each is ended, or no longer do.
        ["hang", osd, at] => c.hosts.get_mut(&num(osd)).expect("an OSD").hang_at = at.parse().ok(),
        ["end_hanging_read", osd] => c.end_hanging_read(num(osd)),
        ["make_unreadable", osd, name] => c.make_unreadable(num(osd), name),
        ["make_unreadable", osd, name, "clones"] => c.make_unreadable_if(num(osd), name, types::HObject::is_snap),
        ["make_unreadable", osd, name, "head"] => c.make_unreadable_if(num(osd), name, types::HObject::is_head),
        ["make_unreadable", osd, name, "omap"] => c.make_omap_unreadable_if(num(osd), name, |_| true),
        ["make_unreadable", osd, name, "attrs"] => c.make_attrs_unreadable_if(num(osd), name, |_| true),
        ["make_unreadable", osd, name, "head", "attrs"] => {
            c.make_attrs_unreadable_if(num(osd), name, types::HObject::is_head);
        }
        ["bad_block", osd, name, off] => c.damage_block(num(osd), name, num(off) as u64),
        // Changes the data without a read error.
        ["corrupt", osd, name, text] => {
            let data = bytes::Bytes::from((*text).to_owned());
            c.tamper(num(osd), name, |coll, oid| os::TxOp::Write { coll, oid, off: 0, data: data.clone(), fadvise: 0 });
        }
        // The same for the head alone, or for one clone.
        ["corrupt", osd, name, text, "in", member] => {
            let data = bytes::Bytes::from((*text).to_owned());
            tamper_with_member(c, (osd, name, member), |coll, oid| os::TxOp::Write {
                coll,
                oid,
                off: 0,
                data: data.clone(),
                fadvise: 0,
            });
        }
        // As a salvage leaves a block that it could not read.
        ["hole", osd, name, off, "in", member] => {
            let off = num(off) as u64;
            tamper_with_member(c, (osd, name, member), |coll, oid| os::TxOp::Zero { coll, oid, off, len: os::BLOCK });
        }
        ["set_attr", osd, name, attr, text] => {
            let attrs = [((*attr).into(), bytes::Bytes::from((*text).to_owned()))].into();
            let attrs: sorted::SortedMap<denc::ByteStr, bytes::Bytes> = attrs;
            c.tamper(num(osd), name, |coll, oid| os::TxOp::SetAttrs { coll, oid, attrs: attrs.clone() });
        }
        ["rm_attr", osd, name, attr] => {
            c.tamper(num(osd), name, |coll, oid| os::TxOp::RmAttr { coll, oid, name: (*attr).into() });
        }
        ["set_omap", osd, name, key, value] => {
            let keys: sorted::SortedMap<denc::ByteStr, bytes::Bytes> =
                [((*key).into(), bytes::Bytes::from((*value).to_owned()))].into();
            c.tamper(num(osd), name, |coll, oid| os::TxOp::OmapSet { coll, oid, keys: keys.clone() });
        }
        ["cut_to", osd, name, size] => {
            let size = num(size) as u64;
            c.tamper(num(osd), name, |coll, oid| os::TxOp::Truncate { coll, oid, size });
        }
        // The interval between scheduled scrubs.
        ["scrub_interval", secs] => {
            c.cfg.scrub.min_interval = f64::from(num(secs));
            c.cfg.scrub.deep_interval = f64::from(num(secs));
        }
        ["digest_age", secs] => c.cfg.scrub.digest_min_age = num(secs) as u64,
        // The client connects again with these capabilities.
        ["caps", caps @ ..] => c.connect_with(&caps.join(" ")),
        // Where the client's objects are from now on.
        ["namespace", name @ ..] => c.namespace = name.concat(),
        ["locator", key @ ..] => c.locator = key.concat(),
        ["rename_pool", name] => c.next_map(|inc, _| {
            inc.new_pool_names.insert(cluster::POOL, (*name).to_owned());
        }),
        // `osd pool application set`
        ["application", name, key, value] => c.next_map(|inc, map| {
            let pool = inc.pool_mut(map, cluster::POOL).expect("the pool");
            let pairs = pool.application_metadata.entry((*name).to_owned()).or_default();
            pairs.insert((*key).to_owned(), (*value).to_owned());
        }),
        ["blocklist"] => c.blocklist_client(),
        ["other_client"] => c.change_client(),
        ["call", name, class, method] => return op(c, primary, name, vec![types::OsdOp::call(class, method, b"")]),
        ["ls"] => return op(c, primary, "", cluster::list()),
        ["ls", "filtered"] => return op(c, primary, "", cluster::filtered_list()),
        ["names"] => return Some(c.names()),
        ["clog"] => return Some(std::mem::take(&mut c.log).join("; ")),
        // Only the lines with this word.
        ["clog", word] => {
            return Some(c.log.drain(..).filter(|line| line.contains(word)).collect::<Vec<_>>().join("; "));
        }
        other => panic!("unknown command {other:?}"),
    }
    None
}

/// Gives the primary an operator's command, and returns the answer.
fn command(c: &mut Cluster, f: impl Fn(&mut pg::Pg, &mut pg::Env) -> Result<String, (i32, String)>) -> Option<String> {
    let mut answer = String::new();
    c.with_pg(c.leader(), |pg, env| answer = f(pg, env).unwrap_or_else(|(e, s)| format!("{e}: {s}")));
    c.settle();
    Some(answer)
}

/// Changes the head or one clone of an object on a disk.
fn tamper_with_member(
    c: &mut Cluster,
    (osd, name, member): (&str, &str, &str),
    change: impl Fn(os::Coll, types::GHObject) -> os::TxOp,
) {
    let snap = if member == "head" { types::SNAP_HEAD } else { num(member) as u64 };
    c.tamper(
        num(osd),
        name,
        |coll, oid| if oid.hobj.snap == snap { change(coll, oid) } else { os::TxOp::Touch { coll, oid } },
    );
}

fn num(word: &str) -> i32 {
    word.parse().unwrap_or_else(|_| panic!("{word} is not a number"))
}

fn op(c: &mut Cluster, to: OsdId, name: &str, ops: Vec<types::OsdOp>) -> Option<String> {
    let tid = c.send_op(to, name, ops);
    c.settle();
    Some(reply(c, tid))
}

fn reply(c: &mut Cluster, tid: u64) -> String {
    let mut first = c.take_reply(tid).unwrap_or_else(|| "no answer".into());
    while let Some(again) = c.take_reply(tid) {
        let _ = write!(first, " and again {again}");
    }
    first
}

fn play(text: &str) -> String {
    let mut out = String::new();
    let mut c = Cluster::new(3, 3, 2);
    for line in text.lines() {
        let command = line.split("->").next().unwrap_or_default().trim();
        if command.is_empty() || command.starts_with('#') {
            out.push_str(line.trim_end());
        } else {
            out.push_str(command);
            if command.starts_with("cluster") || command.starts_with("kill") {
                c.log.clear();
            }
            let words: Vec<&str> = command.split_whitespace().collect();
            if let Some(answer) = run(&mut c, &words) {
                let _ = write!(out, " -> {}", answer.replace('\0', "\\0"));
            }
        }
        eprintln!("{}", out.lines().last().unwrap_or_default());
        out.push('\n');
    }
    out
}

fn check(name: &str) {
    let path = format!("testdata/{name}.txt");
    let text = std::fs::read_to_string(&path).expect("the case can be read");
    let played = play(&text);
    if std::env::var_os("PG_REWRITE").is_some() {
        std::fs::write(&path, played).expect("the case can be written");
        return;
    }
    for (i, (expected, got)) in text.lines().zip(played.lines()).enumerate() {
        assert_eq!(got.trim_end(), expected.trim_end(), "{name}.txt line {}", i + 1);
    }
}

macro_rules! cases {
    ($($name:ident),* $(,)?) => {$(
        #[test]
        fn $name() {
            check(stringify!($name));
        }
    )*};
}

cases!(
    plain,
    peering,
    recovery,
    old_copy,
    snapset_splices,
    shared_blocks,
    pipelining,
    prefetch,
    space,
    log_admission,
    splitting,
    lease,
    lost,
    lost_writes,
    accept_copy,
    snaps,
    backfill,
    intervals,
    divergent,
    acting,
    requests,
    unfound,
    scrub,
    repair,
    salvage,
    damage,
    replica_read,
    watches,
    caps
);
