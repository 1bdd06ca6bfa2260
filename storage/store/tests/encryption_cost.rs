//! Measures the cost of encryption at rest per value written and read.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_storage::encryption::{EncryptionKey, Keyring};
use holdline_storage::engine::{Durability, EngineBatch};
use holdline_storage::{EncryptedEngine, Engine, RocksEngine, RocksOptions, Table};
use tempfile::TempDir;

/// The workload, modeled on call records: values per batch, number of batches and bytes per value.
const VALUES: u32 = 100;
const BATCHES: u32 = 1_000;
const BYTES: usize = 500;

#[test]
#[ignore = "benchmark: run it on an idle machine"]
fn measures_the_cost_of_encryption() {
    // The first round is a warm-up.
    for round in 0..3 {
        let plaintext = write_and_read(false);
        let encrypted = write_and_read(true);
        if round > 0 {
            eprintln!("(write, read) per value: plaintext {plaintext:?}, encrypted {encrypted:?}");
        }
    }
}

/// Returns the average time to write a value and to read it.
fn write_and_read(encrypted: bool) -> (Duration, Duration) {
    let dir = TempDir::new().unwrap();
    let rocks = RocksEngine::open(&dir.path().join("db"), &RocksOptions::default()).unwrap();
    let mut engine: Arc<dyn Engine> = Arc::new(rocks);
    if encrypted {
        let keys = Keyring::open(dir.path(), &[EncryptionKey::new([7; 32])], true, [9; 72]);
        engine = Arc::new(EncryptedEngine::new(engine, Arc::new(keys.unwrap().unwrap())));
    }
    let key = |batch: u32, value: u32| (u64::from(batch) << 32 | u64::from(value)).to_be_bytes();
    let text = |n: u32| vec![u8::try_from(n % 251).unwrap(); BYTES];
    let start = now();
    for number in 0..BATCHES {
        let mut batch = EngineBatch::with_capacity(VALUES as usize);
        for value in 0..VALUES {
            batch.put(Table::Calls, key(number, value).to_vec(), text(value));
        }
        engine.write(batch, Durability::State).unwrap();
    }
    let written = start.elapsed();
    let start = now();
    for number in 0..BATCHES {
        for value in 0..VALUES {
            let found = engine.get(Table::Calls, &key(number, value)).unwrap();
            assert_eq!(found.map(|bytes| bytes.len()), Some(BYTES));
        }
    }
    let count = BATCHES * VALUES;
    (written / count, start.elapsed() / count)
}

#[expect(clippy::disallowed_methods, reason = "a benchmark needs the real clock")]
fn now() -> Instant {
    Instant::now()
}
