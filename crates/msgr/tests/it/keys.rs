//! Connections between peers with keys.

use std::time::Duration;

use auth::{
    Choices, Client, CryptoKey, Entity, EntityType, KeyType, METHOD_CEPHX, MODE_CRC, MODE_SECURE, Protection, Random,
};
use bytes::Bytes;
use msgr::{Credentials, MessageFrame};
use types::{DataSegment, EntityName, KnownCrcs, UTime};

use crate::pair::{Pair, addr, lossless};

const TEXT: &[u8] = b"a secret of more than forty-eight bytes, so that it spans several encrypted parts";

fn key(seed: u8) -> CryptoKey {
    CryptoKey::generate(KeyType::Aes, UTime::ZERO, &mut Random::new([seed; 32]))
}

fn send(pair: &mut Pair, tid: u64, data: impl Into<DataSegment>) {
    let data = data.into();
    let conn = pair.sides[1].peer(pair.now, EntityName::mon(0), &addr(0));
    let message = MessageFrame { kind: 42, tid, front: Bytes::from_static(TEXT), data, ..Default::default() };
    pair.sides[1].send(pair.now, conn, message);
}

#[test]
fn messages_arrive_in_both_modes_however_they_are_cut() {
    let ours = key(1);
    for mode in [MODE_CRC, MODE_SECURE] {
        for chunk in [0, 1, 7, 97, 4000] {
            let mut pair = Pair::with_keys([&ours, &ours], mode);
            pair.chunk = chunk;
            for (tid, len) in (1..).zip([0, 1, 15, 16, 17, 70_000]) {
                send(&mut pair, tid, Bytes::from(vec![7; len]));
            }
            pair.run(Duration::from_secs(5));
            assert_eq!(pair.seen[0].tids, [1, 2, 3, 4, 5, 6], "mode {mode}, {chunk} bytes at a time");
            let is_readable = pair.seen[0].wire.windows(TEXT.len()).any(|bytes| bytes == TEXT);
            assert_eq!(is_readable, mode == MODE_CRC);
        }
    }
}

#[test]
fn data_in_several_buffers_arrives_as_one_in_both_modes() {
    let ours = key(1);
    let parts = [(1, 13), (2, 70_001), (3, 0), (4, 5)].map(|(byte, len)| Bytes::from(vec![byte; len]));
    for mode in [MODE_CRC, MODE_SECURE] {
        let mut pair = Pair::with_keys([&ours, &ours], mode);
        send(&mut pair, 1, DataSegment::join(parts.clone(), &KnownCrcs::NONE));
        pair.run(Duration::from_secs(5));
        assert!(pair.seen[0].data == parts.concat(), "mode {mode}");
    }
}

#[test]
fn a_peer_with_another_key_is_refused_and_learns_it() {
    let mut pair = Pair::with_keys([&key(1), &key(2)], MODE_SECURE);
    send(&mut pair, 1, Bytes::new());
    pair.run(Duration::from_secs(5));
    assert!(pair.seen[0].tids.is_empty());
    assert!(pair.seen[1].denied.iter().all(|result| *result == -13) && !pair.seen[1].denied.is_empty());
    assert!(pair.seen[1].denied.len() < 10, "it tries again, but not without a pause");
}

#[test]
fn a_changed_byte_ends_an_encrypted_connection() {
    let ours = key(1);
    let mut pair = Pair::with_keys([&ours, &ours], MODE_SECURE);
    send(&mut pair, 1, Bytes::new());
    pair.run(Duration::from_secs(1));
    pair.damage = true;
    send(&mut pair, 2, Bytes::new());
    pair.run(Duration::from_secs(1));
    assert_eq!(pair.seen[0].tids, [1]);
    assert!(pair.seen[0].dropped.iter().any(|why| why.to_string().contains("decrypted")), "{:?}", pair.seen[0].dropped);
}

#[test]
fn a_peer_that_has_no_ticket_accepts_the_connection_of_one_that_has() {
    let mut pair = Pair::new(lossless);
    let client = Client::new(Entity::new(EntityType::Osd, "0"), key(1), &[EntityType::Osd]);
    pair.sides[0].set_protection(Protection::with(Choices::only(METHOD_CEPHX), Choices::only(MODE_CRC)));
    pair.sides[0].set_credentials(pair.now, Credentials::Client(client.into()));
    pair.send(0, 1);
    pair.run(Duration::from_secs(5));
    assert!(pair.seen[1].tids.is_empty(), "it cannot connect without a ticket");
    pair.sides[0].set_protection(Protection::default());
    pair.send(1, 2);
    pair.run(Duration::from_secs(5));
    assert_eq!((&pair.seen[0].tids, &pair.seen[1].tids), (&vec![2], &vec![1]));
}
