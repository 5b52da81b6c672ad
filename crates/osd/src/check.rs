//! What must hold after each input.

use node::Output;

use crate::context::Cx;
use crate::{Osd, Timer};

impl Osd {
    /// Asserts the OSD's invariants. Those that take time are asserted only in debug builds.
    pub(crate) fn check(&self, cx: &Cx) {
        // An OSD that ends because of an error may have stopped halfway.
        if cx.out.iter().any(|o| matches!(o, Output::Exit { .. })) {
            return;
        }
        assert!(self.pg_out.is_empty(), "outputs of a PG were not performed");
        assert!(self.map_shares.is_empty(), "maps that PGs asked for were not sent");
        assert_eq!(self.pg_cfg.pgs, self.pgs.len(), "PGs are configured for another number of PGs");
        self.slots.check();
        if cfg!(debug_assertions) {
            self.check_thoroughly();
        }
    }

    fn check_thoroughly(&self) {
        let Some(maps) = &self.maps else { return };
        assert!(self.timers.is_set(&Timer::Tick), "there is no next tick");
        assert_eq!(maps.superblock.current_epoch, maps.epoch(), "the superblock names another map as the newest");
        for pg in self.pgs.inspect() {
            assert_eq!(pg.map().epoch, maps.epoch(), "pg {} is not at the newest map", pg.id());
        }
        for id in &self.run_queue {
            assert!(self.pgs.contains_key(id), "pg {id} is to run and is not here");
        }
        let tokens = self.submitted.iter().map(|(token, _)| token);
        assert!(tokens.is_sorted(), "transactions must be in the order of their commits");
        self.recovery.check(&self.slots);
    }
}
