//! Opens a node's store. A corrupt store is quarantined, and the node continues with an empty one
//! and fetches the state from the other nodes.
//!
//! Corruption can be detected at open, on a read or write, or by `scrub`. It is then recorded in
//! the data directory and the database stops accepting writes, which stops the node. The next start
//! quarantines the store.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use holdline_config::Config;
use holdline_control::{reencrypt, scrub};
use holdline_model::GroupId;
use holdline_raft::Storage;
use holdline_storage::encryption::Keyring;
use holdline_storage::engine::OnCorruption;
use holdline_storage::{
    DataDir, DataDirError, EncryptedEngine, Engine, EngineError, LogError, LogOptions, LogStore,
    RocksEngine, SnapshotStore, Space, StateStore, SyncMark, mark_corrupt,
};
use holdline_trust::store_keys::DefaultKeys;
use tracing::{error, info, warn};

use crate::NodeError;

/// Opens or creates the store in the data directory.
pub(crate) fn open(config: &Config, group: GroupId) -> Result<(DataDir, Storage), NodeError> {
    let data_dir = DataDir::open(&config.node.data_dir, &config.identity())?;
    // Opening the store writes to a disk that may have filled up. The disk guard recreates the
    // reserve when there is space.
    let released = data_dir.space().release_reserve_at(config.storage.watermarks.reserve_bytes);
    released.map_err(|cause| DataDirError::Io { path: data_dir.path().to_owned(), cause })?;
    if let Some(what) = data_dir.corruption()? {
        quarantine(&data_dir, config, &what)?;
    }
    let logs = write_ahead_logs(&data_dir.db_path());
    let opened = open_without_recovery(&data_dir, config, group).or_else(|failed| {
        let Some(what) = corruption(&failed, &logs) else { return Err(failed) };
        holdline_metrics::storage_errors_total("corrupt_store").increment(1);
        record_corruption(data_dir.path(), &what)?;
        quarantine(&data_dir, config, &what)?;
        open_without_recovery(&data_dir, config, group)
    })?;
    Ok((data_dir, opened))
}

fn open_without_recovery(
    data_dir: &DataDir,
    config: &Config,
    group: GroupId,
) -> Result<Storage, NodeError> {
    let (engine, keys) = open_engine(data_dir.path(), config)?;
    let snapshots = SnapshotStore::open_encrypted(&data_dir.snapshots_path(), Some(keys))?;
    let state = StateStore::open(Arc::clone(&engine), group, &snapshots)?;
    let path = data_dir.path().join("SYNCED");
    let mark = SyncMark::open(&path).map_err(|cause| DataDirError::Io { path, cause })?;
    let log = LogStore::open_marked(Arc::clone(&engine), group, LogOptions::default(), mark)?;
    if let Some(every) = config.storage.scrub_interval {
        scrub::start(&engine, group, every);
    }
    Ok(Storage {
        log,
        state,
        snapshots,
        lease: data_dir.lease(),
        cluster_id: data_dir.cluster_id(),
    })
}

/// A storage engine and its keys.
pub type OpenedEngine = (Arc<dyn Engine>, Arc<Keyring>);

/// Opens or creates the database in a data directory. All of it is encrypted if storage keys are
/// configured, and otherwise only the values that contain secrets.
pub fn open_engine(directory: &Path, config: &Config) -> Result<OpenedEngine, NodeError> {
    let db = directory.join("db");
    let mut random = [0; 72];
    let mut nonce = [0; 16];
    getrandom::fill(&mut random)?;
    getrandom::fill(&mut nonce)?;
    let keys = Keyring::open(directory, &config.storage.keys, !db.exists(), random)?;
    let (keys, default) = match keys {
        Some(keys) => (Arc::new(keys), None),
        None => {
            let default = DefaultKeys::of(directory, config.cluster.key)?;
            (Arc::new(default.keyring(nonce)), Some(default))
        }
    };
    let rocks = RocksEngine::open(&db, &config.storage.rocksdb).map_err(DataDirError::from)?;
    let (space, least) = (Space::of(directory), config.storage.watermarks.release_bytes());
    let rocks = rocks.on_corruption(corruption_handler(directory)).before_write(move |bytes| {
        if least > 0 {
            // The write may succeed even if this fails.
            let _released = space.release_reserve_at(least.saturating_add(bytes));
        }
    });
    let encrypted = EncryptedEngine::new(Arc::new(rocks), Arc::clone(&keys));
    let encrypted = Arc::new(encrypted.on_corruption(corruption_handler(directory)));
    if let Some(default) = default {
        if default.needs_reencryption() {
            SnapshotStore::reencrypt(&directory.join("snapshots"), &keys)?;
            let values = encrypted.reencrypt_all().map_err(DataDirError::from)?;
            info!(
                event = "storage.reencrypted",
                values, "the old cluster key no longer opens the store"
            );
        }
        default.record()?;
    } else if keys.len() > 1 {
        SnapshotStore::reencrypt(&directory.join("snapshots"), &keys)?;
        reencrypt::start(&encrypted);
    }
    Ok((encrypted, keys))
}

/// Describes the corruption, if that is why the store failed to open.
fn corruption(failed: &NodeError, logs: &str) -> Option<String> {
    match failed {
        NodeError::DataDir(DataDirError::Engine(EngineError::Corrupt { cause, .. })) => {
            Some(cause.to_string())
        }
        NodeError::Log(lost @ LogError::Lost { .. }) => Some(format!("{lost} ({logs})")),
        _ => None,
    }
}

/// Lists the write-ahead log files for error messages. Call it before opening the database, which
/// replaces them.
fn write_ahead_logs(db: &Path) -> String {
    let Ok(entries) = fs::read_dir(db) else { return String::new() };
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut logs: Vec<_> = names.filter(|name| name.ends_with(".log")).collect();
    logs.sort_unstable();
    logs.join(", ")
}

/// Quarantines a corrupt store. Fails if no other node can have a copy.
fn quarantine(data_dir: &DataDir, config: &Config, what: &str) -> Result<(), NodeError> {
    let cluster = &config.cluster;
    if cluster.members.len() < 2 && cluster.join.is_empty() {
        return Err(NodeError::Corrupt { path: data_dir.path().to_owned(), what: what.to_owned() });
    }
    let path = data_dir.quarantine()?;
    error!(
        event = "storage.quarantined",
        damage = what,
        path = %path.display(),
        "the store is corrupt and was quarantined; this node rejoins as a learner and \
         fetches the state from the other nodes: check the disk, and keep the quarantined \
         directory while any CDRs are lost or unavailable, because it may have the only copy \
         (docs/how-to/recover-from-data-loss.md)"
    );
    Ok(())
}

/// Returns the callback that records corruption detected while the node runs.
fn corruption_handler(directory: &Path) -> OnCorruption {
    let directory = directory.to_owned();
    Box::new(move |what| {
        error!(
            event = "storage.damaged",
            damage = what,
            "the store is corrupt; writes have stopped and this node will exit"
        );
        if let Err(error) = record_corruption(&directory, what) {
            warn!(
                event = "storage.damage_marker_failed", %error,
                "cannot record the corruption; it will be detected again after a restart"
            );
        }
    })
}

fn record_corruption(directory: &Path, what: &str) -> Result<(), NodeError> {
    mark_corrupt(directory, what)
        .map_err(|cause| NodeError::Write { path: directory.to_owned(), cause })
}
