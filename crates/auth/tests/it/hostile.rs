//! Peers that lie, repeat, cut and change what they send.

use std::assert_matches;

use auth::caps;
use auth::{
    Acceptor, Answer, AuthorizerError, Client, ClientError, CryptoKey, EntityType, Hello, KeyType, Keyring, Random,
    Refusal, TicketKeys,
};
use bytes::Bytes;
use types::UTime;

use crate::cluster::{Monitor, authorize};

/// All ways to cut `good`, and to change one of its bytes.
fn damaged(good: &Bytes) -> impl Iterator<Item = Bytes> {
    let cuts = (0..good.len()).map(|len| good.slice(..len));
    let changes = (0..good.len()).flat_map(move |at| {
        [0x01, 0x80, 0xff].map(|bits| {
            let mut bytes = good.to_vec();
            bytes[at] ^= bits;
            Bytes::from(bytes)
        })
    });
    cuts.chain(changes)
}

#[test]
fn a_wrong_key_is_refused_by_both_sides() {
    let mut monitor = Monitor::new(KeyType::Aes);
    for kind in KeyType::ALL {
        let key = CryptoKey::generate(kind, UTime::ZERO, &mut monitor.random);
        let client = Client::new("client.admin".parse().unwrap(), key, &[]);
        let refusal = monitor.connect(client).map(drop).unwrap_err();
        assert_eq!(refusal, Refusal::WrongKey("client.admin".parse().unwrap()));
    }
    // A false monitor has no better luck with a client.
    let mut client = monitor.client("client.admin", &[]);
    let mut false_monitor = Monitor::new(KeyType::Aes);
    let key = CryptoKey::generate(KeyType::Aes, UTime::ZERO, &mut monitor.random);
    false_monitor.entities.0.get_mut(client.entity()).unwrap().key = key.clone();
    let (mut session, challenge) = false_monitor.challenge(&mut client);
    let mut accomplice = Client::new(client.entity().clone(), key, &[]);
    let proof = accomplice.answer(challenge, &mut monitor.random).unwrap();
    let (payload, _) = false_monitor.handle(&mut session, proof, 0).unwrap();
    assert_matches!(client.finish(1, payload, monitor.now), Err(ClientError::Key(_)));
}

#[test]
fn who_is_not_known_is_refused_like_a_wrong_key() {
    let mut monitor = Monitor::new(KeyType::Aes);
    let key = CryptoKey::generate(KeyType::Aes, UTime::ZERO, &mut monitor.random);
    let client = Client::new("client.nobody".parse().unwrap(), key, &[]);
    assert_eq!(monitor.connect(client).map(drop).unwrap_err().errno(), 13);
}

#[test]
fn a_recorded_authorizer_is_of_no_use() {
    let mut monitor = Monitor::new(KeyType::Aes);
    let admin = monitor.connect(monitor.client("client.admin", &[EntityType::Osd])).unwrap();
    let keys = monitor.service_keys.of(EntityType::Osd).unwrap().clone();
    let keys = TicketKeys::Rotating(EntityType::Osd, &keys);
    let random = &mut monitor.random;
    let authorizer = admin.client.authorizer(EntityType::Osd, monitor.now, random).unwrap();
    let mut acceptor = Acceptor::default();
    let Ok(Answer::More(challenge)) = acceptor.handle(authorizer.request(random), keys, 0, random) else { panic!() };
    let second = authorizer.answer(&challenge, random).unwrap();
    assert_matches!(acceptor.handle(second.clone(), keys, 0, random), Ok(Answer::Done { .. }));

    // Another connection has another challenge.
    let mut acceptor = Acceptor::default();
    assert_matches!(acceptor.handle(second.clone(), keys, 0, random), Ok(Answer::More(_)));
    let refused = acceptor.handle(second, keys, 0, random).unwrap_err();
    assert_eq!(refused, AuthorizerError::Challenge("client.admin".parse().unwrap()));
}

#[test]
fn a_ticket_opens_one_service_of_one_cluster() {
    let mut monitor = Monitor::new(KeyType::Aes);
    let admin = monitor.connect(monitor.client("client.admin", &[EntityType::Osd])).unwrap();
    let authorizer = admin.client.authorizer(EntityType::Osd, monitor.now, &mut monitor.random).unwrap();
    let mgr_keys = monitor.service_keys.of(EntityType::Mgr).unwrap().clone();
    let keys = TicketKeys::Rotating(EntityType::Mgr, &mgr_keys);
    let wrong = authorize(&authorizer, keys, 0, &mut monitor.random).unwrap_err();
    assert_eq!(wrong.to_string(), "the ticket is for osd, and we are mgr");

    let mut other = Monitor::new(KeyType::Aes);
    other.service_keys = Default::default();
    other.random = Random::new([8; 32]);
    other.pass(Default::default(), KeyType::Aes);
    let keys = TicketKeys::Rotating(EntityType::Osd, other.service_keys.of(EntityType::Osd).unwrap());
    let foreign = authorize(&authorizer, keys, 0, &mut monitor.random).unwrap_err();
    assert_eq!(foreign, AuthorizerError::Ticket);
}

#[test]
fn nobody_gets_tickets_or_keys_before_he_has_proved_who_he_is() {
    let mut monitor = Monitor::new(KeyType::Aes);
    for request in [0x0200u16, 0x0400] {
        let (mut session, _) = monitor.challenge(&mut monitor.client("osd.0", &[]));
        let refusal = monitor.handle(&mut session, denc::to_bytes(&request, 0), 0).unwrap_err();
        assert_eq!(refusal, Refusal::Early("osd.0".parse().unwrap()));
    }
}

#[test]
fn damaged_handshakes_never_panic_and_never_succeed() {
    for kind in KeyType::ALL {
        let mut monitor = Monitor::new(kind);
        let mut client = monitor.client("client.admin", &[EntityType::Osd]);
        for hello in damaged(&client.hello(monitor.now)) {
            let _ = denc::from_bytes::<Hello>(hello);
        }
        let (session, challenge) = monitor.challenge(&mut client);
        for challenge in damaged(&challenge) {
            let _ = client.clone().answer(challenge, &mut monitor.random);
        }
        let proof = client.answer(challenge, &mut monitor.random).unwrap();
        for proof in damaged(&proof) {
            // Some bytes do not matter: the version, and which tickets are wanted.
            let _ = monitor.handle(&mut session.clone(), proof, 0);
        }
        let (payload, _) = monitor.handle(&mut session.clone(), proof, 0).unwrap();
        let right = client.clone().finish(1, payload.clone(), monitor.now).unwrap();
        for payload in damaged(&payload) {
            // What is changed in parts that only others can open is found by them.
            if let Ok(session) = client.clone().finish(1, payload, monitor.now) {
                assert_eq!(session.key, right.key);
            }
        }

        client.finish(session.global_id(), payload, monitor.now).unwrap();
        let keys = monitor.service_keys.of(EntityType::Osd).unwrap().clone();
        let keys = TicketKeys::Rotating(EntityType::Osd, &keys);
        let random = &mut monitor.random;
        let authorizer = client.authorizer(EntityType::Osd, monitor.now, random).unwrap();
        for request in damaged(&authorizer.request(random)) {
            let _ = Acceptor::default().handle(request, keys, 0, random);
        }
        let mut acceptor = Acceptor::default();
        let Ok(Answer::More(challenge)) = acceptor.handle(authorizer.request(random), keys, 0, random) else {
            panic!()
        };
        for challenge in damaged(&challenge) {
            let _ = authorizer.answer(&challenge, random);
        }
        let second = authorizer.answer(&challenge, random).unwrap();
        let Ok(Answer::Done { payload, .. }) = acceptor.handle(second, keys, 0, random) else { panic!() };
        for payload in damaged(&payload) {
            let _ = authorizer.finish(&payload);
        }
    }
}

#[test]
fn damaged_keyrings_and_capabilities_never_panic() {
    let text =
        "# ours\n[client.a]\n\tkey = AQAKAAFrNlk6DhAAlGeAf+r8yEfgxzXpp36qIA==\n\tcaps osd = \"allow rw tag rbd *=x\"\n";
    for damaged in damaged(&Bytes::from(text)) {
        let damaged = String::from_utf8_lossy(&damaged);
        if let Err(error) = Keyring::parse(&damaged) {
            assert!(!error.to_string().contains("AQAK"), "{error}");
        }
        for service in ["mon", "osd", "mgr", "mds"] {
            let _ = caps::check(service, &damaged);
        }
    }
    let pieces = ["allow", " ", "=", "\"", "'", "ü", ",", "pool", "r", "with", "class", "tag", "*", "profile"];
    for service in ["mon", "osd", "mgr", "mds"] {
        for n in 0..pieces.len().pow(4) {
            let text: String = (0..4).map(|i| pieces[n / pieces.len().pow(i) % pieces.len()]).collect();
            let _ = caps::check(service, &text);
        }
    }
}
