//! Class `journal`: a log that is distributed over many objects. Its header, `journal.ID`, has the layout, the clients with
//! their positions, and the tags.
//!
//! Each change of the writer creates a tag. A tag is removed when every connected client has committed past it.

use crate::{Class, Method};

mod clients;
#[cfg(test)]
mod corpus;
mod entries;
mod header;
mod tags;

pub use clients::Client;
pub use tags::Tag;

pub const CLASS: Class = Class {
    name: "journal",
    methods: &[
        // The journal's header.
        Method::rw("create", header::create),
        Method::rd("get_order", header::get_order),
        Method::rd("get_splay_width", header::get_splay_width),
        Method::rd("get_pool_id", header::get_pool_id),
        Method::rd("get_minimum_set", header::get_minimum_set),
        Method::rw("set_minimum_set", header::set_minimum_set),
        Method::rd("get_active_set", header::get_active_set),
        Method::rw("set_active_set", header::set_active_set),
        Method::rd("get_client", clients::get),
        Method::rw("client_register", clients::register),
        Method::rw("client_update_data", clients::update_data),
        Method::rw("client_update_state", clients::update_state),
        Method::rw("client_unregister", clients::unregister),
        Method::rw("client_commit", clients::commit),
        Method::rd("client_list", clients::list),
        Method::rd("get_next_tag_tid", tags::get_next_tid),
        Method::rd("get_tag", tags::get),
        Method::rw("tag_create", tags::create),
        Method::rd("tag_list", tags::list),
        // The objects that hold its entries.
        Method::rw("guard_append", entries::guard_append),
        Method::rw("append", entries::append),
    ],
    filters: &[],
};
