//! The server side of the NBD protocol, without the connection and the I/O on images.
//!
//! It supports the fixed newstyle handshake, structured replies, and `base:allocation`, with which clients can skip
//! unused parts of an image. The specification is `doc/proto.md` of NetworkBlockDevice/nbd.

use std::io::{self, ErrorKind, Read, Write};

use bytes::Bytes;
use types::errno;

use crate::cluster::Errno;

/// The largest size of a read or write.
pub const PAYLOAD_MAX: u32 = 32 << 20;
const BLOCK_PREFERRED: u32 = 64 << 10;
/// The largest size of an option. Valid options are much shorter.
const OPTION_MAX: u32 = 64 << 10;
/// The largest number of options, which a client sends before it uses the image.
const OPTIONS_MAX: u32 = 1024;

const MAGIC: u64 = u64::from_be_bytes(*b"NBDMAGIC");
const OPTION_MAGIC: u64 = u64::from_be_bytes(*b"IHAVEOPT");
const REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
const STRUCTURED_REPLY_MAGIC: u32 = 0x668e_33ef;

const FIXED_NEWSTYLE: u16 = 1;
const NO_ZEROES: u16 = 2;

mod option {
    pub const EXPORT_NAME: u32 = 1;
    pub const ABORT: u32 = 2;
    pub const LIST: u32 = 3;
    pub const INFO: u32 = 6;
    pub const GO: u32 = 7;
    pub const STRUCTURED_REPLY: u32 = 8;
    pub const LIST_META_CONTEXT: u32 = 9;
    pub const SET_META_CONTEXT: u32 = 10;
}

mod reply {
    pub const ACK: u32 = 1;
    pub const SERVER: u32 = 2;
    pub const INFO: u32 = 3;
    pub const META_CONTEXT: u32 = 4;
    pub const ERR_UNSUPPORTED: u32 = (1 << 31) + 1;
    pub const ERR_INVALID: u32 = (1 << 31) + 3;
    pub const ERR_UNKNOWN: u32 = (1 << 31) + 6;
}

mod info {
    pub const EXPORT: u16 = 0;
    pub const BLOCK_SIZE: u16 = 3;
}

/// `NBD_FLAG_*`.
mod flag {
    pub const HAS_FLAGS: u16 = 1;
    pub const READ_ONLY: u16 = 1 << 1;
    pub const SEND_FLUSH: u16 = 1 << 2;
    pub const SEND_FUA: u16 = 1 << 3;
    pub const SEND_TRIM: u16 = 1 << 5;
    pub const SEND_WRITE_ZEROES: u16 = 1 << 6;
    /// Clients can use several connections at the same time, because there is no cache.
    pub const CAN_MULTI_CONN: u16 = 1 << 8;
}

/// `NBD_CMD_FLAG_NO_HOLE`: do not free the space.
const NO_HOLE: u16 = 1 << 1;
/// `NBD_CMD_FLAG_REQ_ONE`: return only one extent.
const ONE_EXTENT: u16 = 1 << 3;

/// The supported metadata context, and its ID.
const ALLOCATION: (&[u8], u32) = (b"base:allocation", 1);
/// `NBD_STATE_HOLE | NBD_STATE_ZERO`.
const HOLE: u32 = 3;

/// Flags and types of chunks in structured replies.
mod chunk {
    pub const IS_LAST: u16 = 1;
    pub const DATA: u16 = 1;
    pub const BLOCK_STATUS: u16 = 5;
    pub const ERROR: u16 = (1 << 15) + 1;
}

/// The image that is exported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Export {
    /// Clients can also use an empty name.
    pub name: String,
    pub size: u64,
    pub is_read_only: bool,
}

impl Export {
    fn flags(&self) -> u16 {
        let writes = flag::SEND_FUA | flag::SEND_TRIM | flag::SEND_WRITE_ZEROES;
        let kind = if self.is_read_only { flag::READ_ONLY } else { writes };
        flag::HAS_FLAGS | flag::SEND_FLUSH | flag::CAN_MULTI_CONN | kind
    }

    fn has_name(&self, name: &[u8]) -> bool {
        name.is_empty() || name == self.name.as_bytes()
    }
}

/// The features that the client has enabled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Negotiated {
    has_structured_replies: bool,
    has_allocation: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Read {
        offset: u64,
        len: u32,
    },
    Write {
        offset: u64,
        data: Bytes,
    },
    Flush,
    /// With `keeps_space`, the zeros must be written.
    Zero {
        offset: u64,
        len: u32,
        keeps_space: bool,
    },
    /// Returns which parts of a range contain data; with `one`, only the first part.
    Extents {
        offset: u64,
        len: u32,
        one: bool,
    },
    /// The client disconnects after the replies to all earlier requests.
    Disconnect,
    /// An invalid or unsupported request, with the error for the reply.
    Refused(Errno),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Identifies the request in its reply.
    pub cookie: u64,
    pub command: Command,
}

/// The client has violated the protocol.
fn protocol_error(what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what.to_owned())
}

fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_u16(from: &mut impl Read) -> io::Result<u16> {
    read_array(from).map(u16::from_be_bytes)
}

fn read_u32(from: &mut impl Read) -> io::Result<u32> {
    read_array(from).map(u32::from_be_bytes)
}

fn read_u64(from: &mut impl Read) -> io::Result<u64> {
    read_array(from).map(u64::from_be_bytes)
}

/// The client may send a wrong length: the caller limits it, and memory is touched only as data arrives.
fn read_payload(from: &mut impl Read, len: u32) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(len as usize);
    from.take(len.into()).read_to_end(&mut data)?;
    if data.len() < len as usize { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(data) }
}

/// Performs the handshake. Returns `None` if the client ends it without using the image.
///
/// # Errors
/// If the connection fails or the client violates the protocol.
pub fn negotiate(stream: &mut (impl Read + Write), export: &Export) -> io::Result<Option<Negotiated>> {
    let greeting = [&MAGIC.to_be_bytes()[..], &OPTION_MAGIC.to_be_bytes(), &(FIXED_NEWSTYLE | NO_ZEROES).to_be_bytes()];
    stream.write_all(&greeting.concat())?;
    let client_flags = read_u32(stream)?;
    if client_flags & !u32::from(FIXED_NEWSTYLE | NO_ZEROES) != 0 {
        return Err(protocol_error("the client has sent unknown flags"));
    }
    let mut negotiated = Negotiated::default();
    for _ in 0..OPTIONS_MAX {
        if read_u64(stream)? != OPTION_MAGIC {
            return Err(protocol_error("an option has a wrong magic number"));
        }
        let (option, len) = (read_u32(stream)?, read_u32(stream)?);
        if len > OPTION_MAX {
            return Err(protocol_error("an option is too long"));
        }
        let data = read_payload(stream, len)?;
        let mut answer = |kind: u32, data: &[u8]| {
            let head = [option.to_be_bytes(), kind.to_be_bytes(), (data.len() as u32).to_be_bytes()].concat();
            stream.write_all(&[&REPLY_MAGIC.to_be_bytes()[..], &head, data].concat())
        };
        match option {
            option::EXPORT_NAME => {
                // The protocol has no error reply for this option.
                if !export.has_name(&data) {
                    return Err(protocol_error("the client has requested an unknown export"));
                }
                let zeroes = if client_flags & u32::from(NO_ZEROES) == 0 { &[0; 124][..] } else { &[] };
                let head = [&export.size.to_be_bytes()[..], &export.flags().to_be_bytes(), zeroes].concat();
                return stream.write_all(&head).map(|()| Some(negotiated));
            }
            option::ABORT => return answer(reply::ACK, &[]).map(|()| None),
            option::LIST if data.is_empty() => {
                let name = export.name.as_bytes();
                answer(reply::SERVER, &[&(name.len() as u32).to_be_bytes(), name].concat())?;
                answer(reply::ACK, &[])?;
            }
            option::LIST => answer(reply::ERR_INVALID, &[])?,
            option::INFO | option::GO => match requested_name(&data) {
                None => answer(reply::ERR_INVALID, b"invalid option data")?,
                Some(name) if !export.has_name(name) => answer(reply::ERR_UNKNOWN, b"unknown export")?,
                Some(_) => {
                    let about =
                        [&info::EXPORT.to_be_bytes()[..], &export.size.to_be_bytes(), &export.flags().to_be_bytes()];
                    answer(reply::INFO, &about.concat())?;
                    let blocks = [1, BLOCK_PREFERRED, PAYLOAD_MAX].map(u32::to_be_bytes).concat();
                    answer(reply::INFO, &[&info::BLOCK_SIZE.to_be_bytes()[..], &blocks].concat())?;
                    answer(reply::ACK, &[])?;
                    if option == option::GO {
                        return Ok(Some(negotiated));
                    }
                }
            },
            option::STRUCTURED_REPLY if data.is_empty() => {
                negotiated.has_structured_replies = true;
                answer(reply::ACK, &[])?;
            }
            option::LIST_META_CONTEXT | option::SET_META_CONTEXT => {
                let sets = option == option::SET_META_CONTEXT;
                match requested_contexts(&data) {
                    Some((name, _)) if !export.has_name(name) => answer(reply::ERR_UNKNOWN, b"unknown export")?,
                    Some((_, queries)) if negotiated.has_structured_replies => {
                        // For listing, a query may be missing or contain only the namespace.
                        let matches = |q: &&[u8]| *q == ALLOCATION.0 || !sets && *q == b"base:";
                        let found = queries.iter().any(matches) || !sets && queries.is_empty();
                        if found {
                            let id = if sets { ALLOCATION.1 } else { 0 };
                            answer(reply::META_CONTEXT, &[&id.to_be_bytes(), ALLOCATION.0].concat())?;
                        }
                        if sets {
                            negotiated.has_allocation = found;
                        }
                        answer(reply::ACK, &[])?;
                    }
                    _ => answer(reply::ERR_INVALID, &[])?,
                }
            }
            _ => answer(reply::ERR_UNSUPPORTED, &[])?,
        }
    }
    Err(protocol_error("the client has sent too many options"))
}

/// The export's name in the data of `INFO` and `GO`. The list of requested information after it is only checked,
/// because the reply always contains everything.
fn requested_name(data: &[u8]) -> Option<&[u8]> {
    let (len, rest) = data.split_first_chunk::<4>()?;
    let (name, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
    let (count, requests) = rest.split_first_chunk::<2>()?;
    (requests.len() == 2 * usize::from(u16::from_be_bytes(*count))).then_some(name)
}

/// The export's name and the queries in the data of `LIST_META_CONTEXT` and `SET_META_CONTEXT`.
fn requested_contexts(data: &[u8]) -> Option<(&[u8], Vec<&[u8]>)> {
    fn text(data: &[u8]) -> Option<(&[u8], &[u8])> {
        let (len, rest) = data.split_first_chunk::<4>()?;
        rest.split_at_checked(u32::from_be_bytes(*len) as usize)
    }
    let (name, rest) = text(data)?;
    let (count, mut rest) = rest.split_first_chunk::<4>()?;
    let mut queries = Vec::new();
    // A wrong count ends the loop at the end of the data.
    for _ in 0..u32::from_be_bytes(*count) {
        let query;
        (query, rest) = text(rest)?;
        queries.push(query);
    }
    rest.is_empty().then_some((name, queries))
}

/// The next request; `None` if the client has closed the connection.
///
/// # Errors
/// If the connection fails or the client violates the protocol. Then it cannot be used any more.
pub fn read_request(stream: &mut impl Read, export: &Export) -> io::Result<Option<Request>> {
    let magic = match read_u32(stream) {
        Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Ok(None),
        magic => magic?,
    };
    if magic != REQUEST_MAGIC {
        return Err(protocol_error("a request has a wrong magic number"));
    }
    let (flags, kind) = (read_u16(stream)?, read_u16(stream)?);
    let (cookie, offset, len) = (read_u64(stream)?, read_u64(stream)?, read_u32(stream)?);
    let is_inside = offset.checked_add(len.into()).is_some_and(|end| end <= export.size);
    let writes = |command: Command| match (export.is_read_only, is_inside) {
        (true, _) => Command::Refused(errno::EPERM),
        (false, false) => Command::Refused(errno::ENOSPC),
        (false, true) => command,
    };
    let command = match kind {
        0 if !is_inside || len > PAYLOAD_MAX => Command::Refused(errno::EINVAL),
        0 => Command::Read { offset, len },
        // Skipping so much data would take too long.
        1 if len > PAYLOAD_MAX => return Err(protocol_error("a write is too large")),
        // FUA needs no special handling: data is always on disk before the reply.
        1 => {
            let data = read_payload(stream, len)?;
            writes(Command::Write { offset, data: data.into() })
        }
        2 => Command::Disconnect,
        3 => Command::Flush,
        4 => writes(Command::Zero { offset, len, keeps_space: false }),
        6 => writes(Command::Zero { offset, len, keeps_space: flags & NO_HOLE != 0 }),
        7 if is_inside && len > 0 => Command::Extents { offset, len, one: flags & ONE_EXTENT != 0 },
        _ => Command::Refused(errno::EINVAL),
    };
    Ok(Some(Request { cookie, command }))
}

/// The error number that NBD uses for an errno.
fn error_of(errno: Errno) -> u32 {
    match errno {
        0 => 0,
        errno::EPERM | errno::EROFS | errno::EACCES => 1,
        errno::ENOMEM => 12,
        errno::EINVAL => 22,
        errno::ENOSPC | errno::EDQUOT => 28,
        _ => 5,
    }
}

/// Encodes the reply to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    cookie: u64,
    /// The offset of a read, if its reply is structured.
    structured_at: Option<u64>,
}

impl Reply {
    pub fn to(request: &Request, negotiated: Negotiated) -> Self {
        let structured_at = match request.command {
            Command::Read { offset, .. } | Command::Extents { offset, .. } => Some(offset),
            // It may have been a read, whose reply must be structured. Any other may be.
            Command::Refused(_) => Some(0),
            _ => None,
        };
        let structured_at = structured_at.filter(|_| negotiated.has_structured_replies);
        Self { cookie: request.cookie, structured_at }
    }

    fn chunk(&self, kind: u16, len: usize, rest: &[&[u8]]) -> Vec<u8> {
        let head = [&STRUCTURED_REPLY_MAGIC.to_be_bytes()[..], &chunk::IS_LAST.to_be_bytes(), &kind.to_be_bytes()];
        let head = [&head.concat()[..], &self.cookie.to_be_bytes(), &(len as u32).to_be_bytes()].concat();
        [&head[..], &rest.concat()].concat()
    }

    fn simple(&self, error: u32) -> Vec<u8> {
        [&SIMPLE_REPLY_MAGIC.to_be_bytes()[..], &error.to_be_bytes(), &self.cookie.to_be_bytes()].concat()
    }

    pub fn failed(&self, errno: Errno) -> Vec<u8> {
        let error = error_of(errno);
        match self.structured_at {
            // The message is empty.
            Some(_) => self.chunk(chunk::ERROR, 6, &[&error.to_be_bytes(), &[0, 0]]),
            None => self.simple(error),
        }
    }

    /// The reply without its data, which must follow.
    pub fn done(&self, data_len: usize) -> Vec<u8> {
        match self.structured_at {
            Some(offset) => self.chunk(chunk::DATA, 8 + data_len, &[&offset.to_be_bytes()]),
            None => self.simple(0),
        }
    }

    /// `extents` are lengths, and whether there is data.
    pub fn extents(&self, extents: &[(u32, bool)]) -> Vec<u8> {
        let one =
            |(len, has_data): &(u32, bool)| [*len, if *has_data { 0 } else { HOLE }].map(u32::to_be_bytes).concat();
        let all: Vec<u8> = extents.iter().flat_map(one).collect();
        self.chunk(chunk::BLOCK_STATUS, 4 + all.len(), &[&ALLOCATION.1.to_be_bytes(), &all])
    }
}

impl Negotiated {
    /// Whether the client may send this command.
    pub fn allows(self, command: &Command) -> bool {
        self.has_allocation || !matches!(command, Command::Extents { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The input from a client, and the output to it.
    struct Wire(io::Cursor<Vec<u8>>, Vec<u8>);

    impl Wire {
        fn of(parts: &[&[u8]]) -> Self {
            Self(io::Cursor::new(parts.concat()), Vec::new())
        }
    }

    impl Read for Wire {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            self.0.read(buf)
        }
    }

    impl Write for Wire {
        fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
            self.1.write(buf)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn export(is_read_only: bool) -> Export {
        Export { name: "disk".to_owned(), size: 1 << 20, is_read_only }
    }

    fn option(option: u32, data: &[u8]) -> Vec<u8> {
        [b"IHAVEOPT", &option.to_be_bytes()[..], &(data.len() as u32).to_be_bytes(), data].concat()
    }

    fn go(name: &[u8]) -> Vec<u8> {
        option(7, &[&(name.len() as u32).to_be_bytes(), name, &[0, 1, 0, 3]].concat())
    }

    fn request(kind: u16, flags: u16, offset: u64, len: u32) -> Vec<u8> {
        let head = [&REQUEST_MAGIC.to_be_bytes()[..], &flags.to_be_bytes(), &kind.to_be_bytes(), &7_u64.to_be_bytes()];
        [&head.concat()[..], &offset.to_be_bytes(), &len.to_be_bytes()].concat()
    }

    fn command(bytes: &[u8], is_read_only: bool) -> io::Result<Option<Command>> {
        Ok(read_request(&mut &bytes[..], &export(is_read_only))?.map(|r| r.command))
    }

    #[test]
    fn only_the_name_of_the_export_and_an_empty_one_are_accepted() {
        for name in [&b""[..], b"disk"] {
            let mut wire = Wire::of(&[&[0, 0, 0, 3], &go(b"other"), &go(name)]);
            let negotiated = negotiate(&mut wire, &export(false)).expect("a client that keeps to the protocol");
            assert_eq!(negotiated, Some(Negotiated::default()));
            let said = wire.1;
            assert!(said.starts_with(b"NBDMAGICIHAVEOPT\0\x03"));
            let has = |what: &[u8]| said.windows(what.len()).any(|w| w == what);
            assert!(has(&reply::ERR_UNKNOWN.to_be_bytes()));
            assert!(has(&[0, 0, 0, 0, 0, 0, 0, 0x10, 0, 0, 0x01, 0x6d]), "size and flags");
        }
    }

    #[test]
    fn invalid_options_get_an_error_and_invalid_data_ends_the_connection() {
        let mut wire = Wire::of(&[
            &[0, 0, 0, 3],
            &option(8, b""),
            &option(7, b"\xff\xff\xff\xff"),
            &option(3, b""),
            &option(2, b""),
        ]);
        assert_eq!(negotiate(&mut wire, &export(false)).expect("a client that aborts"), None);
        for rubbish in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0, 0, 0, 3, 1, 2, 3, 4, 5, 6, 7, 8], &[0, 0, 0, 3]] {
            assert!(negotiate(&mut Wire::of(&[rubbish]), &export(false)).is_err());
        }
        let endless = [&[0, 0, 0, 3][..], &b"IHAVEOPT\0\0\0\x03\xff\xff\xff\xff"[..]];
        assert!(negotiate(&mut Wire::of(&endless), &export(false)).is_err());
    }

    #[test]
    fn invalid_requests_are_refused() {
        let got = |bytes: &[u8], is_read_only| command(bytes, is_read_only).expect("a request");
        assert_eq!(got(&request(0, 0, 512, 512), true), Some(Command::Read { offset: 512, len: 512 }));
        assert_eq!(got(&request(0, 0, 1 << 20, 1), true), Some(Command::Refused(errno::EINVAL)));
        assert_eq!(got(&request(0, 0, u64::MAX, 2), true), Some(Command::Refused(errno::EINVAL)));
        let write = [request(1, 1, 0, 3), b"abc".to_vec()].concat();
        assert_eq!(got(&write, false), Some(Command::Write { offset: 0, data: Bytes::from_static(b"abc") }));
        assert_eq!(got(&write, true), Some(Command::Refused(errno::EPERM)));
        assert_eq!(got(&request(4, 0, (1 << 20) - 1, 2), false), Some(Command::Refused(errno::ENOSPC)));
        let zero = Command::Zero { offset: 0, len: 4096, keeps_space: true };
        assert_eq!(got(&request(6, 2, 0, 4096), false), Some(zero));
        assert_eq!(got(&request(3, 0, 0, 0), true), Some(Command::Flush));
        assert_eq!(got(&request(99, 0, 0, 0), false), Some(Command::Refused(errno::EINVAL)));
        assert_eq!(got(&[], false), None);
    }

    #[test]
    fn incomplete_requests_are_errors() {
        assert!(command(&request(1, 0, 0, 3), false).is_err(), "its data is missing");
        assert!(command(&request(1, 0, 0, u32::MAX), false).is_err(), "too much at once");
        assert!(command(&request(0, 0, 0, 3)[..20], false).is_err());
        assert!(command(b"rubbish, and more of it", false).is_err());
    }

    #[test]
    fn clients_can_query_extents_after_enabling_the_context() {
        let contexts = |name: &[u8]| {
            let text = |t: &[u8]| [&(t.len() as u32).to_be_bytes()[..], t].concat();
            [&text(b"disk")[..], &1_u32.to_be_bytes(), &text(name)].concat()
        };
        let set = |name: &[u8]| option(10, &contexts(name));
        let good = b"base:allocation";
        for (options, expected) in [
            (vec![option(8, b""), option(9, &contexts(b"base:")), set(good)], (true, true)),
            (vec![option(8, b""), set(good), set(b"qemu:dirty-bitmap:x")], (true, false)),
            (vec![set(good), option(10, b"\0\0\0\x09disk")], (false, false)),
        ] {
            let options = [&[0, 0, 0, 3][..], &options.concat(), &go(b"")].concat();
            let negotiated =
                negotiate(&mut Wire::of(&[&options]), &export(false)).expect("a good client").expect("it goes on");
            assert_eq!((negotiated.has_structured_replies, negotiated.has_allocation), expected);
        }
        let asked = read_request(&mut &request(7, 8, 4096, 8192)[..], &export(true)).expect("a request").expect("one");
        assert_eq!(asked.command, Command::Extents { offset: 4096, len: 8192, one: true });
        let negotiated = Negotiated { has_structured_replies: true, has_allocation: true };
        assert!(negotiated.allows(&asked.command) && !Negotiated::default().allows(&asked.command));
        let said = Reply::to(&asked, negotiated).extents(&[(4096, true), (4096, false)]);
        assert_eq!(said[..8], *b"\x66\x8e\x33\xef\0\x01\0\x05");
        assert_eq!(said[16..], *b"\0\0\0\x14\0\0\0\x01\0\0\x10\0\0\0\0\0\0\0\x10\0\0\0\0\x03");
    }

    #[test]
    fn errors_are_reported_to_the_client() {
        let write = Request { cookie: 7, command: Command::Flush };
        let read = Request { cookie: 7, command: Command::Read { offset: 512, len: 3 } };
        let structured = Negotiated { has_structured_replies: true, has_allocation: false };
        for negotiated in [Negotiated::default(), structured] {
            let reply = Reply::to(&write, negotiated);
            assert_eq!(reply.done(0), b"\x67\x44\x66\x98\0\0\0\0\0\0\0\0\0\0\0\x07");
            assert_eq!(reply.failed(errno::ENOSPC)[7], 28);
            assert_eq!(reply.failed(errno::EBLOCKLISTED)[7], 5);
            assert_eq!(reply.failed(errno::EROFS)[7], 1);
        }
        let reply = Reply::to(&read, structured);
        assert_eq!(reply.done(3)[16..], *b"\0\0\0\x0b\0\0\0\0\0\0\x02\0");
        assert_eq!(reply.failed(errno::EIO)[4..], *b"\0\x01\x80\x01\0\0\0\0\0\0\0\x07\0\0\0\x06\0\0\0\x05\0\0");
        let refused = Request { cookie: 7, command: Command::Refused(errno::EIO) };
        assert_eq!(Reply::to(&refused, structured).failed(errno::EIO), reply.failed(errno::EIO));
    }
}
