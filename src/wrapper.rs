//! Nodes that contain another one, and handle some inputs before it.

/// All methods of `Node` but `handle`, for a node that leaves them to the one in this field.
macro_rules! leave_to {
    ($inner:ident) => {
        fn next_wakeup(&self) -> Option<std::time::Duration> {
            self.$inner.next_wakeup()
        }

        fn runnable(&self) -> bool {
            self.$inner.runnable()
        }

        fn client_room(&self) -> u64 {
            self.$inner.client_room()
        }

        fn accesses(&self, store: &dyn os::ObjectRead, msg: &messages::Message) -> Vec<os::Access> {
            self.$inner.accesses(store, msg)
        }

        fn payloads(&self, msg: &messages::Message) -> Vec<os::Payload> {
            self.$inner.payloads(msg)
        }

        fn protection(&self) -> auth::Protection {
            self.$inner.protection()
        }

        fn logging(&self) -> node::Logging {
            self.$inner.logging()
        }

        fn new_shard(&mut self) -> Option<Box<dyn node::Shard>> {
            self.$inner.new_shard()
        }
    };
}
