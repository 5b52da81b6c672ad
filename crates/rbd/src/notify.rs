//! Messages between the clients of an image, sent as notifies on its header (Ceph: `watch_notify`).

use std::time::Duration;

use bytes::Bytes;
use cls::rbd::SnapshotNamespace;
use denc::{ByteStr, DecodeError, Decoder, Encoder};

use crate::header::Snap;

/// How long to wait for the replies of watchers (Ceph: `Notifier::NOTIFY_TIMEOUT`).
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// A client's global ID, and the cookie of its watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientId {
    pub gid: u64,
    pub watch: u64,
}

/// `NotifyMessage`, as far as it is supported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    AcquiredLock(ClientId),
    ReleasedLock(ClientId),
    RequestLock(ClientId),
    HeaderUpdate,
    /// Writers should flush and pause for a snapshot, until [`Self::Unquiesce`].
    Quiesce(ClientId, u64),
    Unquiesce(ClientId, u64),
    /// The lock's owner should run an operation. The number identifies the request.
    Run(ClientId, u64, Operation),
    /// How far the owner has got with a client's request: the completed and the total amount.
    Progress(ClientId, u64, u64, u64),
    /// The owner has completed a client's request, with this result: 0 or a negative errno.
    Complete(ClientId, u64, i32),
    /// Any other operation that the lock's owner should run for the sender.
    ForOwner,
}

/// What we may ask the lock's owner to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Copies the data of a migration.
    Migrate,
    Flatten,
    Resize {
        size: u64,
        may_shrink: bool,
    },
    /// `flags`: bits of [`snap_flag`].
    SnapCreate {
        name: ByteStr,
        namespace: SnapshotNamespace,
        flags: u64,
    },
    SnapRemove {
        name: ByteStr,
        namespace: SnapshotNamespace,
    },
}

/// `SNAP_CREATE_FLAG_*`.
pub mod snap_flag {
    pub const SKIP_QUIESCE: u64 = 1 << 1;
    pub const IGNORE_QUIESCE_ERROR: u64 = 1 << 2;
}

impl Operation {
    pub fn remove(snap: &Snap) -> Self {
        Self::SnapRemove { name: snap.name.as_str().into(), namespace: snap.namespace.clone() }
    }

    /// With the op, and the request's ID at its place.
    fn encode(&self, e: &mut Encoder, client: ClientId, request: u64) {
        let id = |e: &mut Encoder| [client.gid, client.watch, request].into_iter().for_each(|n| e.u64(n));
        match self {
            Self::Migrate | Self::Flatten => {
                e.u32(if *self == Self::Migrate { op::MIGRATE } else { op::FLATTEN });
                id(e);
            }
            Self::Resize { size, may_shrink } => {
                e.u32(op::RESIZE);
                e.u64(*size);
                id(e);
                e.bool(*may_shrink);
            }
            Self::SnapCreate { name, namespace, flags } => {
                e.u32(op::SNAP_CREATE);
                e.put(name);
                e.put(namespace);
                id(e);
                e.u64(*flags);
            }
            Self::SnapRemove { name, namespace } => {
                e.u32(op::SNAP_REMOVE);
                e.put(name);
                e.put(namespace);
                id(e);
            }
        }
    }

    fn decode(op: u32, d: &mut Decoder) -> Result<Message, DecodeError> {
        let id = |d: &mut Decoder| Ok::<_, DecodeError>((ClientId { gid: d.u64()?, watch: d.u64()? }, d.u64()?));
        let ((client, request), operation) = match op {
            op::MIGRATE => (id(d)?, Self::Migrate),
            op::FLATTEN => (id(d)?, Self::Flatten),
            op::RESIZE => {
                let size = d.u64()?;
                (id(d)?, Self::Resize { size, may_shrink: d.bool()? })
            }
            op::SNAP_CREATE => {
                let (name, namespace) = d.get()?;
                (id(d)?, Self::SnapCreate { name, namespace, flags: d.u64()? })
            }
            op::SNAP_REMOVE => {
                let (name, namespace) = d.get()?;
                (id(d)?, Self::SnapRemove { name, namespace })
            }
            _ => return Ok(Message::ForOwner),
        };
        Ok(Message::Run(client, request, operation))
    }
}

mod op {
    pub const ACQUIRED_LOCK: u32 = 0;
    pub const RELEASED_LOCK: u32 = 1;
    pub const REQUEST_LOCK: u32 = 2;
    pub const HEADER_UPDATE: u32 = 3;
    pub const ASYNC_PROGRESS: u32 = 4;
    pub const ASYNC_COMPLETE: u32 = 5;
    pub const FLATTEN: u32 = 6;
    pub const RESIZE: u32 = 7;
    pub const SNAP_CREATE: u32 = 8;
    pub const SNAP_REMOVE: u32 = 9;
    pub const MIGRATE: u32 = 16;
    pub const QUIESCE: u32 = 18;
    pub const UNQUIESCE: u32 = 19;
}

const VERSION: u8 = 7;

impl Message {
    pub fn encode(&self) -> Bytes {
        let mut e = Encoder::new(0);
        e.versioned(VERSION, 1, |e| {
            let (op, client) = match self {
                Self::AcquiredLock(client) => (op::ACQUIRED_LOCK, Some(client)),
                Self::ReleasedLock(client) => (op::RELEASED_LOCK, Some(client)),
                Self::RequestLock(client) => (op::REQUEST_LOCK, Some(client)),
                Self::Quiesce(client, _) => (op::QUIESCE, Some(client)),
                Self::Unquiesce(client, _) => (op::UNQUIESCE, Some(client)),
                Self::Run(client, request, operation) => return operation.encode(e, *client, *request),
                Self::Progress(client, ..) => (op::ASYNC_PROGRESS, Some(client)),
                Self::Complete(client, ..) => (op::ASYNC_COMPLETE, Some(client)),
                Self::HeaderUpdate | Self::ForOwner => (op::HEADER_UPDATE, None),
            };
            e.u32(op);
            if let Some(client) = client {
                e.u64(client.gid);
                e.u64(client.watch);
            }
            match self {
                // `force`.
                Self::RequestLock(_) => e.bool(false),
                Self::Quiesce(_, request) | Self::Unquiesce(_, request) => e.u64(*request),
                Self::Progress(_, request, done, of) => [request, done, of].into_iter().for_each(|n| e.u64(*n)),
                Self::Complete(_, request, result) => {
                    e.u64(*request);
                    e.i32(*result);
                }
                _ => {}
            }
        });
        e.finish()
    }

    /// # Errors
    /// If the message is invalid. An empty one is a header update from an old client.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            return Ok(Self::HeaderUpdate);
        }
        Decoder::new(bytes).versioned("NotifyMessage", VERSION, |d, _| {
            let op = d.u32()?;
            let client = |d: &mut Decoder| Ok::<_, DecodeError>(ClientId { gid: d.u64()?, watch: d.u64()? });
            Ok(match op {
                op::ACQUIRED_LOCK => Self::AcquiredLock(client(d)?),
                op::RELEASED_LOCK => Self::ReleasedLock(client(d)?),
                op::REQUEST_LOCK => Self::RequestLock(client(d)?),
                op::HEADER_UPDATE => Self::HeaderUpdate,
                op::QUIESCE => Self::Quiesce(client(d)?, d.u64()?),
                op::UNQUIESCE => Self::Unquiesce(client(d)?, d.u64()?),
                op::ASYNC_PROGRESS => Self::Progress(client(d)?, d.u64()?, d.u64()?, d.u64()?),
                op::ASYNC_COMPLETE => Self::Complete(client(d)?, d.u64()?, d.i32()?),
                // Older clients send fewer fields.
                _ => Operation::decode(op, d).unwrap_or(Self::ForOwner),
            })
        })
    }
}

/// `ResponseMessage`: the reply of the lock's owner. The replies of other clients are empty.
pub fn response(result: i32) -> Bytes {
    let mut e = Encoder::new(0);
    e.versioned(1, 1, |e| e.i32(result));
    e.finish()
}

/// The result, 0 or a negative errno.
pub fn read_response(bytes: &Bytes) -> Option<i32> {
    Decoder::new(bytes.clone()).versioned("ResponseMessage", 1, |d, _| d.i32()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `librbd::watch_notify::NotifyMessage` starts with version, compat version, length and op.
    #[test]
    fn messages_are_those_of_librbd() {
        let id = ClientId { gid: 1, watch: 2 };
        let request = [&[7, 1, 21, 0, 0, 0, 2, 0, 0, 0, 1][..], &[0; 7], &[2], &[0; 7], &[0]].concat();
        assert_eq!(&Message::RequestLock(id).encode()[..], request);
        assert_eq!(&Message::HeaderUpdate.encode()[..], [7, 1, 4, 0, 0, 0, 3, 0, 0, 0]);
        assert_eq!(&response(-30)[..], [1, 1, 4, 0, 0, 0, 0xe2, 0xff, 0xff, 0xff]);
        assert_eq!(read_response(&response(-30)), Some(-30));
        let all =
            [Message::AcquiredLock(id), Message::ReleasedLock(id), Message::Quiesce(id, 9), Message::Unquiesce(id, 9)];
        let of_requests =
            [Message::Run(id, 9, Operation::Migrate), Message::Progress(id, 9, 3, 4), Message::Complete(id, 9, -22)];
        for message in all.into_iter().chain(of_requests).chain([Message::RequestLock(id), Message::HeaderUpdate]) {
            assert_eq!(Message::decode(message.encode()), Ok(message));
        }
    }

    /// The samples of a type in the public corpus of a release, if that is present.
    fn corpus(release: &str, name: &str) -> Option<Vec<Bytes>> {
        let beside = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../shared/reference");
        let folder = std::env::var("SPIRULA_REFERENCE").unwrap_or(beside.to_owned());
        let file = format!("{folder}/corpus/corpus-{release}.tar.xz");
        if !std::path::Path::new(&file).is_file() {
            println!("skipped: {file} is not at hand");
            return None;
        }
        let pattern = format!("*/librbd::watch_notify::{name}/*");
        let args = ["-xJOf", file.as_str(), "--wildcards", pattern.as_str()];
        let mut rest = Bytes::from(std::process::Command::new("tar").args(args).output().unwrap().stdout);
        let mut samples = Vec::new();
        while !rest.is_empty() {
            let len = 6 + u32::from_le_bytes(rest[2..6].try_into().unwrap()) as usize;
            samples.push(rest.split_to(len));
        }
        Some(samples)
    }

    #[test]
    fn messages_of_the_public_corpus_are_written_as_they_were_read() {
        let Some(samples) = corpus("20.3.0", "NotifyMessage") else { return };
        let mut supported = 0;
        for bytes in samples {
            let message = Message::decode(bytes.clone()).unwrap();
            if message != Message::ForOwner {
                assert_eq!(message.encode(), bytes);
                supported += 1;
            }
        }
        assert_eq!(supported, 7);
    }

    #[test]
    fn responses_of_the_public_corpora_are_written_as_they_were_read() {
        for release in ["16.2.0", "18.2.0", "20.3.0"] {
            let Some(samples) = corpus(release, "ResponseMessage") else { continue };
            assert_eq!(samples, [response(1)], "{release}");
            assert_eq!(read_response(&samples[0]), Some(1), "{release}");
        }
    }

    #[test]
    fn unsupported_requests_are_recognised_and_invalid_messages_refused() {
        let resize = [7, 1, 4, 0, 0, 0, 7, 0, 0, 0];
        assert_eq!(Message::decode(Bytes::copy_from_slice(&resize)), Ok(Message::ForOwner));
        assert_eq!(Message::decode(Bytes::new()), Ok(Message::HeaderUpdate));
        assert!(Message::decode(Bytes::from_static(b"rubbish")).is_err());
        assert!(Message::decode(Bytes::copy_from_slice(&[7, 1, 4, 0, 0, 0, 2, 0, 0, 0])).is_err());
    }
}
