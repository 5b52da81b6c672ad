//! Sessions over time: renewal, reconnecting, keys that change, clients of old releases.

use std::assert_matches;

use auth::{AuthorizerError, EntityType, GlobalIdStatus, KeyType, Refusal, TicketKeys};

use crate::cluster::{HOUR, Monitor, authorize};

#[test]
fn a_session_goes_on_for_weeks_while_all_keys_change() {
    let mut monitor = Monitor::new(KeyType::Aes);
    let mut osd = monitor.connect(monitor.client("osd.0", &[])).unwrap();
    let mut admin = monitor.connect(monitor.client("client.admin", &[EntityType::Osd])).unwrap();
    let first = admin.client.authorizer(EntityType::Osd, monitor.now, &mut monitor.random).unwrap();
    for quarter in 0..4 * 24 * 14 {
        monitor.renew(&mut osd).unwrap();
        monitor.renew(&mut admin).unwrap();
        let authorizer = admin.client.authorizer(EntityType::Osd, monitor.now, &mut monitor.random);
        let authorizer = authorizer.unwrap_or_else(|| panic!("no ticket after {quarter} quarters of an hour"));
        let keys = TicketKeys::Rotating(EntityType::Osd, osd.client.rotating_keys());
        authorize(&authorizer, keys, 0, &mut monitor.random).unwrap();
        monitor.pass(HOUR / 4, KeyType::Aes);
    }
    let keys = TicketKeys::Rotating(EntityType::Osd, osd.client.rotating_keys());
    let old = authorize(&first, keys, 0, &mut monitor.random).unwrap_err();
    assert_matches!(old, AuthorizerError::Key { is_newer: false, .. }, "{old}");
}

#[test]
fn an_osd_that_lacks_a_new_key_fetches_it() {
    let mut monitor = Monitor::new(KeyType::Aes);
    let mut osd = monitor.connect(monitor.client("osd.0", &[])).unwrap();
    monitor.renew(&mut osd).unwrap();
    // It hears nothing for hours.
    for _ in 0..5 {
        monitor.pass(HOUR, KeyType::Aes);
    }
    let admin = monitor.connect(monitor.client("client.admin", &[EntityType::Osd])).unwrap();
    let authorizer = admin.client.authorizer(EntityType::Osd, monitor.now, &mut monitor.random).unwrap();
    let keys = TicketKeys::Rotating(EntityType::Osd, osd.client.rotating_keys());
    let missing = authorize(&authorizer, keys, 0, &mut monitor.random).unwrap_err();
    assert_matches!(missing, AuthorizerError::Key { is_newer: true, .. }, "{missing}");
    osd.client.fetch_rotating_keys();
    monitor.renew(&mut osd).unwrap();
    let keys = TicketKeys::Rotating(EntityType::Osd, osd.client.rotating_keys());
    authorize(&authorizer, keys, 0, &mut monitor.random).unwrap();
}

#[test]
fn a_client_that_reconnects_proves_that_its_global_id_is_its_own() {
    for kind in KeyType::ALL {
        let mut monitor = Monitor::new(kind);
        let first = monitor.connect(monitor.client("client.admin", &[])).unwrap();
        assert_eq!(first.on_monitor.global_id_status(), GlobalIdStatus::New);
        let global_id = first.client.global_id();
        let again = monitor.connect(first.client).unwrap();
        assert_eq!(again.on_monitor.global_id_status(), GlobalIdStatus::Reclaimed);
        assert_eq!(again.client.global_id(), global_id);
        assert_eq!(again.session, again.admitted.session);
    }
}

#[test]
fn a_global_id_cannot_be_taken_over() {
    let mut monitor = Monitor::new(KeyType::Aes);
    let victim = monitor.connect(monitor.client("osd.0", &[])).unwrap();
    let mut thief = monitor.connect(monitor.client("client.admin", &[])).unwrap().client;
    // The thief says that it is the victim's, and has only its own ticket.
    let (_, challenge) = monitor.challenge(&mut thief);
    let stolen = victim.client.global_id();
    let entity = "client.admin".parse().unwrap();
    let (mut session, challenge_for_id) = auth::MonSession::start(entity, stolen, false, &mut monitor.random);
    assert_ne!(challenge, challenge_for_id);
    let proof = thief.answer(challenge_for_id, &mut monitor.random).unwrap();
    let refusal = monitor.handle(&mut session, proof, 0).unwrap_err();
    assert_matches!(refusal, Refusal::Reclaim { global_id, .. } if global_id == stolen, "{refusal}");
    assert_eq!(refusal.errno(), 13);
}

#[test]
fn session_keys_are_of_the_lower_type_that_both_sides_know() {
    // The cluster has moved to the new type, and one client has not.
    let mut monitor = Monitor::new(KeyType::Aes);
    for _ in 0..5 {
        monitor.pass(HOUR, KeyType::Aes256k);
    }
    let admin = monitor.connect(monitor.client("client.admin", &[EntityType::Osd])).unwrap();
    assert_eq!(admin.session.key.kind(), KeyType::Aes);
    let authorizer = admin.client.authorizer(EntityType::Osd, monitor.now, &mut monitor.random).unwrap();
    let keys = monitor.service_keys.of(EntityType::Osd).unwrap().clone();
    let keys = TicketKeys::Rotating(EntityType::Osd, &keys);
    let (peer, session) = authorize(&authorizer, keys, 0, &mut monitor.random).unwrap();
    assert_eq!((peer.session.key.kind(), &peer.session), (KeyType::Aes, &session));
}

#[test]
fn a_key_of_a_type_that_is_not_allowed_is_refused() {
    let mut monitor = Monitor::new(KeyType::Aes);
    monitor.policy.allowed = vec![KeyType::Aes256k];
    let refusal = monitor.connect(monitor.client("client.admin", &[])).map(drop).unwrap_err();
    assert_eq!(refusal.to_string(), "client.admin has a key of type aes, which auth_allowed_ciphers does not allow");
}

#[test]
fn who_is_deleted_gets_no_more_tickets_and_does_not_ask_all_the_time() {
    let mut monitor = Monitor::new(KeyType::Aes);
    let mut admin = monitor.connect(monitor.client("client.admin", &[EntityType::Osd])).unwrap();
    monitor.entities.0.remove(admin.client.entity());
    monitor.pass(HOUR * 3 / 4, KeyType::Aes);
    assert_eq!(monitor.renew(&mut admin), Ok(1), "the answer has no ticket");
    monitor.pass(HOUR, KeyType::Aes);
    assert!(admin.client.authorizer(EntityType::Osd, monitor.now, &mut monitor.random).is_none());
}

#[test]
fn a_ticket_that_is_not_to_be_had_does_not_keep_an_osd_from_its_keys() {
    let mut monitor = Monitor::new(KeyType::Aes);
    // There are no tickets for clients.
    let mut osd = monitor.connect(monitor.client("osd.0", &[EntityType::Client])).unwrap();
    assert_eq!(monitor.renew(&mut osd), Ok(2));
    assert!(osd.client.rotating_keys().get(1).is_some());
}
