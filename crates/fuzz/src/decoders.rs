//! Fuzzes decoders: one target each, with recorded bytes as seeds.

use std::io::Read;

use bytes::Bytes;
use denc::from_bytes;
use messages::{Message, MessageFrame, kind_name};
use msgr::{
    AuthVerdict, Codec, Config, Event, FrameReader, Limits, Messenger, Policies, Policy, Tag, TxQueue, put_frame,
};
use sorted::SortedMap;
use types::{EntityAddr, EntityAddrVec, EntityName, features};

use crate::noise::Noise;
use crate::samples;

/// Processes one input. Any result is fine, as long as it ends, uses little memory and does not panic.
pub type Run = Box<dyn FnMut(&mut Noise, &[u8])>;

pub struct Target {
    pub name: String,
    pub seeds: Vec<Vec<u8>>,
    /// The maximum memory per byte of input, and for an empty input.
    pub per_byte: usize,
    pub at_rest: usize,
    pub run: Run,
}

impl Target {
    fn new(name: impl Into<String>, seeds: Vec<Vec<u8>>, mut run: impl FnMut(&[u8]) + 'static) -> Self {
        let run = Box::new(move |_: &mut Noise, bytes: &[u8]| run(bytes));
        Self { name: name.into(), seeds, per_byte: 64, at_rest: 64 << 10, run }
    }

    fn holding(self, per_byte: usize, at_rest: usize) -> Self {
        Self { per_byte, at_rest, ..self }
    }
}

pub fn all() -> Vec<Target> {
    let mut targets = type_targets();
    targets.extend(message_targets());
    targets.extend(map_targets());
    targets.extend(wire_targets());
    targets.push(transaction_target());
    targets
}

fn gunzip(packed: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    flate2::read::GzDecoder::new(packed).read_to_end(&mut out).expect("our own test data");
    out
}

pub fn unhex(hex: &str) -> Vec<u8> {
    let digit = |b: u8| (b as char).to_digit(16).expect("our own test data is hex") as u8;
    hex.trim().as_bytes().as_chunks::<2>().0.iter().map(|p| digit(p[0]) << 4 | digit(p[1])).collect()
}

/// Decodes hex that is spread over several lines.
fn unhex_lines(text: &str) -> Vec<u8> {
    unhex(&text.lines().filter(|l| !l.starts_with('#')).map(str::trim).collect::<String>())
}

fn text(packed: &[u8]) -> String {
    String::from_utf8(gunzip(packed)).expect("our own test data is text")
}

fn type_targets() -> Vec<Target> {
    let mut seeds: SortedMap<String, Vec<Vec<u8>>> = SortedMap::new();
    for line in text(include_bytes!("../../types/testdata/recorded.txt.gz")).lines() {
        let mut parts = line.split(' ');
        let (Some(kind), Some(hex)) = (parts.next(), parts.next()) else { continue };
        seeds.entry(kind.to_owned()).or_default().push(unhex(hex));
    }
    let mut all: Vec<Vec<u8>> = seeds.values().flatten().cloned().collect();
    all.push(vec![0; 64]);
    let targets = samples::SAMPLES.iter().map(|sample| {
        let rewrite = sample.rewrite;
        // A type without recordings of its own starts from those of other types.
        let own = seeds.get(sample.name).unwrap_or(&all).clone();
        Target::new(sample.name, own, move |bytes| {
            if let Ok(again) = rewrite(Bytes::copy_from_slice(bytes)) {
                // What we encode, we must be able to decode.
                assert!(rewrite(again).is_ok(), "what was read cannot be read again");
            }
        })
    });
    targets.collect()
}

/// All recorded messages.
pub fn recorded_messages() -> Vec<MessageFrame> {
    let bytes = |field: &str| if field == "-" { Bytes::new() } else { unhex(field).into() };
    let parse = |line: &str| {
        let f: Vec<&str> = line.split(' ').collect();
        let number = |i: usize| f[i].parse::<u16>().expect("our own test data");
        MessageFrame {
            kind: number(2),
            tid: 1,
            version: number(3),
            compat_version: number(4),
            priority: number(5),
            data_off: number(6),
            front: bytes(f[7]),
            middle: bytes(f[8]),
            data: bytes(f[9]).into(),
        }
    };
    text(include_bytes!("../../messages/testdata/recorded.txt.gz")).lines().map(parse).collect()
}

fn message_targets() -> Vec<Target> {
    let mut kinds: SortedMap<u16, Vec<MessageFrame>> = SortedMap::new();
    for wire in recorded_messages() {
        kinds.entry(wire.kind).or_default().push(wire);
    }
    let target = |(kind, wires): (u16, Vec<MessageFrame>)| {
        let seeds = wires.iter().map(|w| w.front.to_vec()).collect();
        let run = move |noise: &mut Noise, front: &[u8]| {
            let like = &wires[noise.below(wires.len())];
            let mut wire = MessageFrame { front: Bytes::copy_from_slice(front), ..like.clone() };
            if noise.below(4) == 0 {
                wire.version = noise.below(12) as u16;
            }
            if noise.below(4) == 0 {
                wire.data = wire.data.to_bytes().slice(..noise.below(wire.data.len() + 1)).into();
            }
            if let Ok(message) = Message::decode(wire, features::ALL) {
                message.encode(features::ALL);
            }
        };
        Target { name: kind_name(kind).to_owned(), seeds, per_byte: 64, at_rest: 1 << 20, run: Box::new(run) }
    };
    kinds.into_iter().map(target).collect()
}

macro_rules! packed {
    ($($file:literal),* $(,)?) => { vec![$(gunzip(include_bytes!(concat!("../../", $file)))),*] };
}

fn map_targets() -> Vec<Target> {
    let fulls = packed!["osdmap/testdata/osdmap.0001.bin.gz", "osdmap/testdata/osdmap.0039.bin.gz"];
    let incs: Vec<Vec<u8>> = text(include_bytes!("../../osdmap/testdata/incrementals.hex.gz"))
        .lines()
        .filter_map(|line| Some(unhex(line.split_once(' ')?.1)))
        .collect();
    let crushes = packed![
        "crush/testdata/build-straw2.bin.gz",
        "crush/testdata/build-tree.bin.gz",
        "crush/testdata/build-list.bin.gz",
        "crush/testdata/hand-jewel.bin.gz",
        "crush/testdata/hand-argonaut.bin.gz",
    ];
    let base: osdmap::OsdMap = from_bytes(fulls[0].clone()).expect("a recorded map");
    vec![
        Target::new("OSDMap", fulls, |bytes| {
            if let Ok(map) = from_bytes::<osdmap::OsdMap>(Bytes::copy_from_slice(bytes)) {
                map_pgs(&map);
            }
        })
        .holding(512, 16 << 20),
        Target::new("OSDMap::Incremental", incs, move |bytes| {
            if let Ok(inc) = from_bytes::<osdmap::Incremental>(Bytes::copy_from_slice(bytes)) {
                let mut map = base.clone();
                if map.apply(&inc).is_ok() {
                    map_pgs(&map);
                }
            }
        })
        .holding(512, 64 << 20),
        Target::new("CrushWrapper", crushes, |bytes| {
            let map = from_bytes::<crush::CrushMap>(Bytes::copy_from_slice(bytes));
            // Monitors accept only valid maps, and mapping must work with all of these.
            if let Some(map) = map.ok().filter(|map| map.validate().is_ok()) {
                let rules: Vec<u32> = map.rules().map(|(id, _)| id).take(4).collect();
                for rule in rules {
                    map.do_rule(rule, 7, 3, &[0x10000; 64], 1);
                }
            }
        })
        .holding(512, 16 << 20),
    ]
}

/// Maps some PGs, and dumps the map as `osd dump` does.
fn map_pgs(map: &osdmap::OsdMap) {
    for pool in map.pools.keys().take(3) {
        for ps in 0..4 {
            map.pg_to_up_acting(types::PgId::new(*pool, ps));
        }
    }
    map.dump();
}

fn frames() -> Vec<(u8, Vec<Vec<u8>>)> {
    include_str!("../../msgr/testdata/frames.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            let tag = words.next()?.parse().ok()?;
            Some((tag, words.map(|w| if w == "-" { Vec::new() } else { unhex(w) }).collect()))
        })
        .collect()
}

fn server() -> Messenger {
    let addr = EntityAddr::msgr2("127.0.0.1:6800".parse().expect("an address"), 7);
    let policies = Policies {
        incoming: Policy::stateless_registered_server(),
        outgoing: Policy::lossy_client(),
        by_type: vec![(types::ENTITY_TYPE_OSD, Policy::lossless_peer())],
    };
    Messenger::new(Config::new(EntityName::osd(0), "0", EntityAddrVec::from(addr), policies))
}

const BANNER: &[u8] = b"ceph v2\n\x10\x00\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
const CONTROL_TAGS: [Tag; 8] = [
    Tag::Hello,
    Tag::AuthRequest,
    Tag::AuthRequestMore,
    Tag::AuthSignature,
    Tag::ClientIdent,
    Tag::SessionReconnect,
    Tag::Keepalive2,
    Tag::Ack,
];

fn wire_targets() -> Vec<Target> {
    let now = std::time::Duration::from_secs(1);
    let stream = unhex_lines(include_str!("../../msgr/testdata/mon-stream.hex"));
    let frames = frames();
    let hello = frames.iter().find(|(tag, _)| *tag == 1).expect("a hello was recorded").1[0].clone();
    let payloads: Vec<Vec<u8>> = frames.iter().filter_map(|(_, segments)| segments.first().cloned()).collect();
    let raw = move |bytes: &[u8]| {
        let mut m = server();
        let link = m.accept(now, "127.0.0.1:9".parse().expect("an address"));
        m.handle_bytes(now, link, bytes);
        while m.poll_event().is_some() {}
    };
    let good_crcs = move |noise: &mut Noise, payload: &[u8]| {
        let mut tx = TxQueue::default();
        put_frame(&mut tx, Codec::CrcRev1, Tag::Hello, &hello, None);
        for _ in 0..1 + noise.below(3) {
            let tag = CONTROL_TAGS[noise.below(CONTROL_TAGS.len())];
            let payload = if payload.is_empty() { &[0] } else { payload };
            put_frame(&mut tx, Codec::CrcRev1, tag, payload, None);
        }
        let mut m = server();
        let link = m.accept(now, "127.0.0.1:9".parse().expect("an address"));
        m.handle_bytes(now, link, &[BANNER, &tx.take_all()].concat());
        while let Some(event) = m.poll_event() {
            if let Event::Auth { conn, .. } = event {
                let (entity, payload) = ("client.x".to_owned(), Bytes::new());
                m.auth_reply(now, conn, AuthVerdict::Done { entity, global_id: 7, payload, session: None });
            }
        }
    };
    let v1 = include_str!("../../msgr/testdata/v1.txt").lines().filter_map(|line| {
        let (_, bytes) = line.split_once(" client ")?;
        Some(unhex(bytes))
    });
    let mut reader_seeds = vec![stream.clone()];
    reader_seeds.push([BANNER, &stream].concat());
    vec![
        Target::new("msgr2 frames", reader_seeds.clone(), |bytes| {
            let mut reader = FrameReader::new(Limits::default());
            reader.set_codec(Codec::CrcRev1);
            reader.extend(bytes);
            while let Ok(Some(frame)) = reader.next_frame() {
                if frame.tag == Tag::Message {
                    let _ = msgr::open_message(frame);
                } else {
                    let _ = msgr::Control::open(frame);
                }
            }
        }),
        Target::new("msgr2 stream", reader_seeds, raw),
        Target {
            name: "messenger v1".to_owned(),
            seeds: v1.collect(),
            per_byte: 64,
            at_rest: 256 << 10,
            run: Box::new(serve_v1),
        },
        Target {
            name: "msgr2 control frames".to_owned(),
            seeds: payloads,
            per_byte: 64,
            at_rest: 256 << 10,
            run: Box::new(good_crcs),
        },
    ]
}

/// A client of messenger v1 whose requests to connect and to log in are accepted. The checksums of its messages are
/// right more often than not.
fn serve_v1(noise: &mut Noise, bytes: &[u8]) {
    let now = std::time::Duration::from_secs(1);
    let (name, policies) = match noise.below(2) {
        0 => (EntityName::mon(0), Policies::stateless()),
        _ => (EntityName::osd(0), Policies::for_clients()),
    };
    let addr = EntityAddr::parse("v1:127.0.0.1:6789/0", types::AddrType::Legacy).expect("an address");
    let mut m = Messenger::new(Config::new(name, "0", addr.into(), policies));
    let link = m.accept(now, "127.0.0.1:9".parse().expect("an address"));
    let mut bytes = bytes.to_vec();
    if noise.below(4) > 0 {
        mend_v1_headers(&mut bytes);
    }
    // A client waits for its answers, so the bytes arrive one at a time.
    for byte in &bytes {
        m.handle_bytes(now, link, &[*byte]);
        while let Some(event) = m.poll_event() {
            let Event::Auth { conn, more, .. } = event else { continue };
            let payload = Bytes::from_static(b"answer");
            let verdict = if more || noise.below(2) == 0 {
                AuthVerdict::Done { entity: "client.x".to_owned(), global_id: 7, payload, session: None }
            } else {
                AuthVerdict::More { global_id: 7, payload }
            };
            m.auth_reply(now, conn, verdict);
        }
    }
}

/// Corrects the checksum of whatever may be the header of a message.
fn mend_v1_headers(bytes: &mut [u8]) {
    const MESSAGE: u8 = 7;
    const HEADER: usize = 53;
    // The handshake is longer than this.
    let mut at = 178;
    while at + 1 + HEADER <= bytes.len() {
        let is_message = bytes[at] == MESSAGE;
        let header = &mut bytes[at + 1..at + 1 + HEADER];
        // The sender is a client, and the reserved bytes are empty.
        if !is_message || header[36] != types::ENTITY_TYPE_CLIENT || header[47..49] != [0, 0] {
            at += 1;
            continue;
        }
        let crc = types::crc32c(0, &header[..HEADER - 4]);
        header[HEADER - 4..].copy_from_slice(&crc.to_le_bytes());
        at += 1 + HEADER;
    }
}

fn transaction_target() -> Target {
    let seeds = include_str!("../../os/testdata/mosdrepop-data.hex").lines().map(unhex).collect();
    Target::new("ObjectStore::Transaction", seeds, |bytes| {
        if let Ok(txn) = from_bytes::<os::Transaction>(Bytes::copy_from_slice(bytes)) {
            // An invalid transaction from a peer must cause an error, not a panic.
            let _ = os::MemStore::new().apply(&txn);
        }
    })
    .holding(256, 1 << 20)
}
