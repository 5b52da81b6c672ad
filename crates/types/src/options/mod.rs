//! Ceph's options: their names, types and defaults, and the values in effect.
//!
//! The table is data (`data/options.tsv`): names, types and defaults of release 16.2.15, so that any option that an
//! operator knows is accepted and checked. `osd_deep_scrub_defragment` is ours, and so are a few defaults:
//! - `osd_scrub_auto_repair` is on, for any number of objects (`osd_scrub_auto_repair_num_errors`).
//! - `osd_client_message_size_cap` (64M) and `osd_client_message_cap` (4096) suit an OSD that also holds, as a replica,
//!   what the other primaries have admitted.
//! - `ms_async_op_threads` is 1, which costs the least CPU time.
//! - `bdev_enable_discard` is on: only long runs that stay free are discarded, in a tenth of the time at most.
//!
//! `data/option_notes.tsv` lists the options that have an effect here, what they do and who reads them. Daemons read
//! values through [`Config`] when they start and when it changes, and cache those that a hot path needs.

pub mod commands;
mod config;
mod def;
mod readers;
mod value;
mod vars;

pub use config::{Config, Source};
pub use def::{OptionDef, OptionKind, SetError, all, find, normal_name, parse_size};
pub use readers::Readers;
pub use vars::{Vars, expand};

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn every_default_in_the_table_fits_its_own_option() {
        let mut wrong = Vec::new();
        for def in all() {
            for default in [def.default, def.daemon_default] {
                // Blank stands for "none". One option has -10 for a minimum although it is unsigned.
                if !default.is_empty()
                    && def.name != "rgw_rados_pool_recovery_priority"
                    && def.allowed.is_empty()
                    && def.check(default).is_err()
                {
                    wrong.push((def.name, default));
                }
            }
        }
        assert!(wrong.is_empty(), "{wrong:?}");
    }

    #[test]
    fn a_number_below_zero_counts_as_zero_where_none_is_wanted() {
        let mut c = Config::daemon();
        c.set("mon_osd_down_out_interval", "-1", Source::Mon).unwrap();
        assert_eq!((c.u64("mon_osd_down_out_interval"), c.i64("mon_osd_down_out_interval")), (0, -1));
    }

    #[test]
    fn a_later_source_wins_and_gives_way_again() {
        let mut c = Config::daemon();
        assert_eq!(c.u64("osd_heartbeat_grace"), 20);
        c.set("osd heartbeat-grace", "6", Source::Mon).unwrap();
        c.set("osd_heartbeat_grace", "9", Source::Override).unwrap();
        assert_eq!(c.u64("osd_heartbeat_grace"), 9);
        c.unset("osd_heartbeat_grace", Source::Override);
        assert_eq!(c.secs("osd_heartbeat_grace"), Duration::from_secs(6));
    }

    #[test]
    fn variables_in_a_value_may_be_other_options_but_not_itself() {
        let mut c = Config::daemon().with_vars(Vars::of("osd.3", "h"));
        assert_eq!(c.expanded("admin_socket").as_deref(), Some("/var/run/ceph/ceph-osd.3.asok"));
        c.set("run_dir", "/r/$osd_max_backfills", Source::File).unwrap();
        assert_eq!(c.expanded("admin_socket").as_deref(), Some("/r/1/ceph-osd.3.asok"));
        c.set("run_dir", "a$run_dir", Source::File).unwrap();
        assert_eq!(c.expanded("run_dir").as_deref(), Some("$run_dir"));
    }

    #[test]
    fn unknown_names_and_unfit_values_are_refused_with_the_reason() {
        let mut c = Config::daemon();
        assert_eq!(c.set("osd_colour", "red", Source::Mon), Err(SetError::Unknown("osd_colour".into())));
        let e = c.set("osd_heartbeat_grace", "soon", Source::Mon).unwrap_err();
        assert_eq!(e.to_string(), "osd_heartbeat_grace: 'soon' is not a whole number such as 10 or 10K");
        assert_eq!(c.set("osd_max_object_size", "1G", Source::Mon), Ok(()));
        assert_eq!(c.u64("osd_max_object_size"), 1 << 30);
    }

    #[test]
    fn the_empty_text_is_valid_where_ceph_lists_it() {
        let mut c = Config::daemon();
        assert_eq!(c.set("bluestore_compression_algorithm", "", Source::Mon), Ok(()));
        assert!(c.set("bluestore_compression_mode", "", Source::Mon).is_err());
        let e = c.set("bluestore_compression_algorithm", "zip", Source::Mon).unwrap_err();
        assert!(e.to_string().ends_with("is not one of snappy, zlib, zstd, lz4"), "{e}");
    }
}
