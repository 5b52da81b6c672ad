//! How a replicated pool writes and recovers objects: each member has a complete copy.
//!
//! What to write is decided in [`ops`](crate::ops), what to recover next in `recovery` and `backfill`; that is the same
//! for every kind of pool. An erasure-coded pool will need its own way to do the following:
//!
//! | what | here |
//! |---|---|
//! | a logged write goes to all members, and is answered when all have it | [`Primary::submit_write`], [`Replica::on_repop`] |
//! | what this copy lacks is fetched | [`Primary::start_pull`], [`Replica::on_pull`] |
//! | what other members lack is sent to them | [`Primary::start_pushes`], [`Replica::on_push`] |
//! | an op reads an object | from this copy: `reads` |
//! | copies are compared | `scrub::compare` |
//!
//! [`Primary::submit_write`]: crate::primary::Primary::submit_write
//! [`Primary::start_pull`]: crate::primary::Primary::start_pull
//! [`Primary::start_pushes`]: crate::primary::Primary::start_pushes
//! [`Replica::on_repop`]: crate::replica::Replica::on_repop
//! [`Replica::on_pull`]: crate::replica::Replica::on_pull
//! [`Replica::on_push`]: crate::replica::Replica::on_push

mod digests;
mod piece;
mod piece_reads;
mod pull;
mod push;
mod write;

pub(crate) use piece::{AWAITED_PIECE_MIN, TempObject, Transfer, bytes_to_come, has_sound_attrs, is_sane};
pub(crate) use piece_reads::PieceReads;
pub(crate) use pull::Reuse;
pub(crate) use push::Pushes;
pub(crate) use write::RepOps;
