//! `[storage]`: disk usage, integrity checks and encryption at rest.

use std::time::Duration;

use holdline_storage::RocksOptions;
use holdline_storage::encryption::EncryptionKey;

use crate::error::{InvalidValue, invalid};
use crate::reader::{Table, keys, ty};
use crate::secret::read_secret_file;

const MAX_BYTES: u64 = 1 << 50;

/// The `[storage]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageConfig {
    /// The node is not ready while its file system has less free space than this.
    pub min_free_bytes: u64,
    pub watermarks: Watermarks,
    /// The interval between integrity checks of all stored data. `None` disables them.
    pub scrub_interval: Option<Duration>,
    /// The encryption keys. The first encrypts and all can decrypt. Empty means no encryption.
    pub keys: Vec<EncryptionKey>,
    /// The size limit for trace files. 0 disables them.
    pub trace_bytes: u64,
    pub rocksdb: RocksOptions,
}

/// The thresholds that protect the node from a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermarks {
    /// The disk usage at which the node logs a warning.
    pub warn_percent: u64,
    /// The disk usage at which the node rejects new calls. 100 disables this.
    pub reject_percent: u64,
    /// The space reserved so that active calls can end.
    pub reserve_bytes: u64,
}

impl Watermarks {
    /// Returns the disk usage at which writes that can wait are paused, so that they do not make the
    /// node reject calls.
    #[must_use]
    pub const fn pause_percent(&self) -> u64 {
        self.reject_percent.saturating_sub(2)
    }

    /// Returns the free space, in bytes, at which the reserve is released.
    #[must_use]
    pub const fn release_bytes(&self) -> u64 {
        self.reserve_bytes / 2
    }
}

pub(super) fn read(table: &Table<'_>) -> Option<StorageConfig> {
    keys! { table:
        /// `/readyz` fails while the file system has less free space than this. The default leaves
        /// space for the write-ahead log and one compaction.
        min_free_bytes: ty::int(0..=MAX_BYTES), or(512 << 20);
        /// The disk usage at which the node starts to warn.
        warn_percent: ty::int(1..=100), or(80);
        /// The disk usage at which new calls are rejected with 503. 100 disables this.
        reject_percent: ty::int(1..=100), or(90);
        /// Disk space that is reserved so that active calls can still end when the disk is full.
        reserve_bytes: ty::int(0..=MAX_BYTES), or(64 << 20);
        /// The size of the ring buffer for call traces. The default holds about a million calls. 0
        /// stores no traces on this node.
        trace_bytes: ty::int(1 << 20..=MAX_BYTES).or_zero(), or(1 << 30);
        /// The interval at which all stored data is read and verified. 0 disables scrubbing.
        scrub_interval_s: ty::seconds(0..=365 * 86_400), or(Duration::from_hours(7 * 24));
        /// Encrypts the data directory. Enable it only on a new, empty directory, and set exactly
        /// one of the two keys.
        encryption: ty::table(read_encryption), or_default();
        /// The memory of RocksDB.
        rocksdb: ty::table(read_rocksdb), or_default();
    }
    Some(StorageConfig {
        min_free_bytes,
        watermarks: Watermarks { warn_percent, reject_percent, reserve_bytes },
        scrub_interval: Some(scrub_interval_s).filter(|interval| !interval.is_zero()),
        keys: encryption,
        trace_bytes,
        rocksdb,
    })
}

fn read_encryption(table: &Table<'_>) -> Option<Vec<EncryptionKey>> {
    keys! { table:
        /// Files with one 32-byte key per line. The first key encrypts, and all keys can decrypt.
        /// Generate a key with `openssl rand -hex 32`.
        key_files: ty::list(ty::file(|path| parse_keys(read_secret_file(path)?.split_whitespace()))).non_empty();
        /// The name of an environment variable that holds the keys, separated by commas.
        key_env: ty::text("string", keys_from_environment);
    }
    table.exactly_one("key_files", "key_env");
    key_files.map(|files| files.concat()).or(key_env)
}

fn keys_from_environment(name: &str) -> Result<Vec<EncryptionKey>, InvalidValue> {
    let unset = |_| {
        invalid(format!("the environment variable {name} is not set"), "set it, or use key_files")
    };
    parse_keys(std::env::var(name).map_err(unset)?.split(','))
}

fn parse_keys<'a>(keys: impl Iterator<Item = &'a str>) -> Result<Vec<EncryptionKey>, InvalidValue> {
    keys.map(str::parse::<EncryptionKey>).collect::<Result<_, _>>().map_err(|error| {
        invalid(format!("invalid key: {error}"), "generate one with: openssl rand -hex 32")
    })
}

fn read_rocksdb(table: &Table<'_>) -> Option<RocksOptions> {
    let mut options = RocksOptions::default();
    keys! { table:
        /// The size of the block cache.
        block_cache_bytes: ty::int(0..=MAX_BYTES) => options.block_cache_bytes;
        /// The total size of all memtables, and that of the write-ahead log, at which they are
        /// flushed.
        write_buffer_bytes: ty::int(1 << 20..=MAX_BYTES) => options.write_buffer_bytes;
    }
    Some(RocksOptions { table_write_buffer_bytes: options.write_buffer_bytes / 4, ..options })
}
