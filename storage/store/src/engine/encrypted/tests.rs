//! Tests for the encrypting engine.

use std::assert_matches;

use super::*;
use crate::encryption::EncryptionKey;
use crate::engine::MemoryEngine;

fn key(byte: u8) -> EncryptionKey {
    EncryptionKey::new([byte; 32])
}

fn engine(inner: &MemoryEngine, keys: &[u8], run: u8) -> EncryptedEngine {
    let keys: Vec<_> = keys.iter().map(|byte| key(*byte)).collect();
    EncryptedEngine::new(Arc::new(inner.clone()), Arc::new(Keyring::of(&keys, run)))
}

fn all(engine: &dyn Read, table: Table) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut all = Vec::new();
    let range = KeyRange { from: &[0], to: &[9] };
    engine
        .scan(table, range, ScanOrder::Forward, &mut |key, value| {
            all.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
        .unwrap();
    all
}

fn fill(engine: &EncryptedEngine) {
    let mut state = EngineBatch::new();
    for number in 0..20_u8 {
        let aor = format!("\0\0+49301234{number:02}@example.com");
        state.put(Table::Users, aor.into_bytes(), format!("user {number}").into_bytes());
        state.put(Table::Cdrs, vec![0, 0, number], format!("+49301234{number:02}").into_bytes());
    }
    engine.write(state, Durability::State).unwrap();
    let mut log = EngineBatch::new();
    log.put(Table::Log, vec![0, 0, 1], b"INVITE sip:+4930123400".to_vec());
    engine.write(log, Durability::Synced).unwrap();
}

#[test]
fn the_inner_engine_contains_no_plaintext() {
    let inner = MemoryEngine::new();
    fill(&engine(&inner, &[1], 1));
    for table in [Table::Users, Table::Cdrs, Table::Log] {
        let stored = all(&inner, table);
        assert!(!stored.is_empty());
        let bytes: Vec<u8> =
            stored.into_iter().flat_map(|(key, value)| [key, value].concat()).collect();
        assert!(
            !bytes.windows(6).any(|window| window == b"493012" || window == b"INVITE"),
            "{table:?}"
        );
        assert!(!bytes.windows(7).any(|window| window == b"example"), "{table:?}");
    }
}

#[test]
fn hashed_keys_support_get_scan_pagination_and_delete() {
    let inner = MemoryEngine::new();
    let encrypted = engine(&inner, &[1], 1);
    fill(&encrypted);
    let one = b"\0\0+4930123407@example.com".to_vec();
    assert_eq!(encrypted.get(Table::Users, &one).unwrap().as_deref(), Some(&b"user 7"[..]));
    assert_eq!(encrypted.get(Table::Users, b"\0\0unknown").unwrap(), None);
    let users = all(&encrypted, Table::Users);
    assert_eq!(users.len(), 20);
    assert!(users.iter().all(|(key, _)| key.starts_with(b"\0\0+49301234")));
    let mut paged = Vec::new();
    let mut from = vec![0, 0];
    loop {
        let mut page = Vec::new();
        let range = KeyRange { from: &from, to: &[0, 1] };
        let forward = ScanOrder::Forward;
        encrypted
            .scan(Table::Users, range, forward, &mut |key, value| {
                page.push((key.to_vec(), value.to_vec()));
                if page.len() == 3 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })
            .unwrap();
        let Some((last, _)) = page.last() else { break };
        from = [last.as_slice(), &[0]].concat();
        paged.extend(page);
    }
    assert_eq!(paged, users);
    let mut batch = EngineBatch::new();
    batch.delete(Table::Users, one.clone());
    encrypted.write(batch, Durability::State).unwrap();
    assert_eq!(encrypted.view().get(Table::Users, &one).unwrap(), None);
    let mut batch = EngineBatch::new();
    batch.delete_range(Table::Users, vec![0, 0], vec![0, 1]);
    encrypted.write(batch, Durability::State).unwrap();
    assert_eq!(all(&encrypted, Table::Users), []);
}

#[test]
fn a_moved_value_or_a_missing_key_fails_to_decrypt() {
    let inner = MemoryEngine::new();
    let encrypted = engine(&inner, &[1], 1);
    fill(&encrypted);
    let value = inner.get(Table::Cdrs, &[0, 0, 1]).unwrap().unwrap();
    let mut batch = EngineBatch::new();
    batch.put(Table::Cdrs, vec![0, 0, 2], value);
    inner.write(batch, Durability::State).unwrap();
    let moved = encrypted.get(Table::Cdrs, &[0, 0, 2]);
    assert_matches!(moved, Err(EngineError::Corrupt { .. }));
    assert!(encrypted.get(Table::Cdrs, &[0, 0, 1]).is_ok());
    let other = engine(&inner, &[2], 1);
    let text = format!("{:?}", other.get(Table::Cdrs, &[0, 0, 1]).unwrap_err());
    assert!(text.contains(&key(1).id().to_string()), "{text}");
}

#[test]
fn old_keys_decrypt_and_their_values_are_reencrypted() {
    let inner = MemoryEngine::new();
    fill(&engine(&inner, &[1], 1));
    let both = engine(&inner, &[2, 1], 2);
    let before = (all(&both, Table::Users), all(&both, Table::Cdrs));
    assert_eq!((before.0.len(), before.1.len()), (20, 20));
    let mut at = ReencryptionProgress::default();
    while !at.done {
        both.reencrypt(&mut at, 7).unwrap();
    }
    assert_eq!(at.reencrypted, 41);
    let new = engine(&inner, &[2], 3);
    assert_eq!((all(&new, Table::Users), all(&new, Table::Cdrs)), before);
    assert!(new.get(Table::Log, &[0, 0, 1]).unwrap().is_some());
    let mut at = ReencryptionProgress::default();
    while !at.done {
        new.reencrypt(&mut at, 100).unwrap();
    }
    assert_eq!(at.reencrypted, 0, "no value may still use the old key");
}

/// The inner engine's checksums cannot detect a value that was copied to another key.
#[test]
fn an_authentication_failure_is_reported_once_and_stops_writes() {
    let inner = MemoryEngine::new();
    fill(&engine(&inner, &[1], 1));
    let mut stolen = Vec::new();
    let range = KeyRange { from: &[0], to: &END };
    let _done = inner.scan(Table::Users, range, ScanOrder::Forward, &mut |key, value| {
        stolen.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    });
    let mut forged = EngineBatch::new();
    forged.put(Table::Users, stolen[0].0.clone(), stolen[1].1.clone());
    inner.write(forged, Durability::State).unwrap();
    let reports = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let sink = Arc::clone(&reports);
    let on_corruption = move |what: &str| sink.lock().push(what.to_owned());
    let encrypted = engine(&inner, &[1], 2).on_corruption(Box::new(on_corruption));
    for _ in 0..2 {
        let range = KeyRange { from: &[0], to: &[9] };
        let walk = &mut |_: &[u8], _: &[u8]| ControlFlow::Continue(());
        let found = encrypted.scan(Table::Users, range, ScanOrder::Forward, walk);
        assert_matches!(found, Err(EngineError::Corrupt { .. }));
    }
    let reports = reports.lock().clone();
    assert_eq!(reports.len(), 1);
    assert!(reports[0].ends_with("in table users"), "{reports:?}");
    let written = encrypted.write(EngineBatch::new(), Durability::State);
    assert_matches!(written, Err(EngineError::Failed { .. }));
}

#[test]
fn a_missing_key_is_not_reported_as_corruption() {
    let inner = MemoryEngine::new();
    fill(&engine(&inner, &[1], 1));
    let on_corruption = |what: &str| panic!("unexpected corruption report: {what}");
    let encrypted = engine(&inner, &[2], 2).on_corruption(Box::new(on_corruption));
    let walk = &mut |_: &[u8], _: &[u8]| ControlFlow::Continue(());
    let range = KeyRange { from: &[0], to: &[9] };
    assert!(encrypted.scan(Table::Users, range, ScanOrder::Forward, walk).is_err());
    encrypted.write(EngineBatch::new(), Durability::State).unwrap();
}

const SDES: &[u8] = b"\x01v=0\r\na=crypto:1 AES_CM_128_HMAC_SHA1_80 inline:SECRET\r\n";

fn sdes_engine(inner: &MemoryEngine, byte: u8, run: u8) -> EncryptedEngine {
    let keys = Keyring::for_calls(key(byte), [run; 16]);
    EncryptedEngine::new(Arc::new(inner.clone()), Arc::new(keys))
}

fn put_one(engine: &EncryptedEngine, table: Table, value: &[u8]) {
    let durability = if table.is_state() { Durability::State } else { Durability::Synced };
    let mut batch = EngineBatch::new();
    batch.put(table, vec![1], value.to_vec());
    engine.write(batch, durability).unwrap();
}

#[test]
fn by_default_only_the_log_and_the_calls_are_encrypted() {
    let inner = MemoryEngine::new();
    let writer = sdes_engine(&inner, 1, 1);
    let restarted = sdes_engine(&inner, 1, 2);
    fill(&writer);
    put_one(&writer, Table::Calls, b"a call");
    for table in Table::ALL {
        let is_plain = all(&inner, table) == all(&restarted, table);
        assert_eq!(is_plain, !matches!(table, Table::Log | Table::Calls), "{table:?}");
    }
    assert_eq!(writer.index_key(), inner.index_key());
    for table in [Table::Log, Table::Calls] {
        for value in [SDES.to_vec(), b"Digits=SECRET".to_vec()] {
            put_one(&writer, table, &value);
            let stored = inner.get(table, &[1]).unwrap().unwrap();
            assert!(!stored.windows(6).any(|window| window == b"SECRET"), "{table:?}");
            assert_eq!(restarted.get(table, &[1]).unwrap().unwrap(), value);
            assert_eq!(all(restarted.view().as_ref(), table).pop().unwrap().1, value);
        }
    }
    assert!(sdes_engine(&inner, 2, 3).get(Table::Calls, &[1]).is_err());
}

#[test]
fn writing_an_encrypted_sdes_key_back_does_not_decrypt_it() {
    let inner = MemoryEngine::new();
    let engine = sdes_engine(&inner, 1, 1);
    put_one(&engine, Table::Calls, SDES);
    let stolen = inner.get(Table::Calls, &[1]).unwrap().unwrap();
    put_one(&engine, Table::Calls, &stolen);
    assert_eq!(engine.get(Table::Calls, &[1]).unwrap(), Some(stolen));
}

#[test]
fn after_a_rotation_the_original_key_opens_nothing() {
    let inner = MemoryEngine::new();
    let tables = [Table::Log, Table::Calls, Table::Meta];
    tables.iter().for_each(|table| put_one(&sdes_engine(&inner, 1, 1), *table, SDES));
    let open = |keys: &[_], run| {
        EncryptedEngine::new(
            Arc::new(inner.clone()),
            Arc::new(Keyring::for_secrets(keys, [run; 16])),
        )
    };
    assert_eq!(open(&[key(2), key(1)], 2).reencrypt_all().unwrap(), 3);
    for table in tables {
        assert_eq!(open(&[key(2)], 3).get(table, &[1]).unwrap().unwrap(), SDES);
        assert!(open(&[key(1)], 4).get(table, &[1]).is_err(), "{table:?}");
    }
}
