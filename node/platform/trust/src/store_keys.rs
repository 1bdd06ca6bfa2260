//! The keys of a store without `[storage.encryption]`, which derive from the cluster key.
//!
//! The first start with a rotated key in the node file re-encrypts the store. From then on it also covers the
//! records whose secrets are encrypted with the cluster's original key, so no earlier key opens anything in it.
//!
//! Invariant: `KEY_ID` names a new key only when no value needs another.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdline_config::{ClusterKey, Config};
use holdline_storage::encryption::{EncryptionKey, Keyring, KeyringError};
use holdline_storage::engine::OverlayEngine;
use holdline_storage::{DataDirError, EncryptedEngine, Engine, NumberFile, RocksEngine};

use crate::keyring::{ClusterKeyring, ClusterKeyringError};
use crate::secrets::derive_secret;

/// Why a store cannot be opened with the node's keys.
#[derive(Debug, thiserror::Error)]
pub enum StoreKeyError {
    #[error(
        "data directory {} was written with another cluster key: set cluster.key or \
         cluster.key_file to the key of this cluster",
        path.display()
    )]
    ClusterKey { path: PathBuf },
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The configured encryption keys do not match the data directory.
    #[error(transparent)]
    Keys(#[from] KeyringError),
    #[error(transparent)]
    ClusterKeys(#[from] ClusterKeyringError),
    #[error("cannot read random numbers from the operating system: {0}")]
    Random(#[from] getrandom::Error),
}

/// The keys that open a data directory.
#[derive(Debug)]
pub struct DefaultKeys<'a> {
    directory: &'a Path,
    /// The key that encrypts.
    current: ClusterKey,
    /// The key that the store has, if it is due to be re-encrypted.
    previous: Option<ClusterKey>,
    is_recorded: bool,
}

impl<'a> DefaultKeys<'a> {
    /// Chooses the keys, and changes no file.
    ///
    /// With a wrong cluster key, a node would write data that the right one cannot decrypt. Only a
    /// rotation may therefore change the key once the node has entered a cluster or was restored.
    pub fn of(directory: &'a Path, configured: ClusterKey) -> Result<Self, StoreKeyError> {
        let stored = NumberFile::new(directory, KEY_ID).read();
        let stored = stored.map_err(|cause| DataDirError::Io { path: directory.into(), cause })?;
        let has_data = directory.join("CLUSTER_ID").exists()
            || fs::read_dir(directory.join("snapshots")).is_ok_and(|mut all| all.next().is_some());
        let retired = ClusterKeyring::previous(directory)?;
        let retired = retired.filter(|key| key.has_same_root(&configured));
        // A store of format 1 has the original key, also after a rotation.
        let known = [Some(configured), retired, Some(original(configured))];
        let used = known.into_iter().flatten().find(|key| stored == Some(id(key)));
        let (current, previous) = match used {
            Some(used) if used != configured && retired.is_some_and(|key| key < configured) => {
                (configured, Some(used))
            }
            Some(used) => (used, None),
            None if has_data && stored.is_some() => {
                return Err(StoreKeyError::ClusterKey { path: directory.into() });
            }
            None => (configured, None),
        };
        Ok(Self { directory, current, previous, is_recorded: used == Some(current) })
    }

    pub fn keyring(&self, nonce: [u8; 16]) -> Keyring {
        if self.current == original(self.current) {
            return Keyring::for_calls(store_key(&self.current), nonce);
        }
        // A quarantined store has no `KEY_ID`, and may be older than any rotation.
        let keys = [Some(self.current), self.previous, Some(original(self.current))];
        let keys: Vec<EncryptionKey> = keys.iter().flatten().map(store_key).collect();
        Keyring::for_secrets(&keys, nonce)
    }

    pub const fn needs_reencryption(&self) -> bool {
        self.previous.is_some()
    }

    /// Records that the store needs only the current key.
    pub fn record(&self) -> Result<(), DataDirError> {
        if self.is_recorded {
            return Ok(());
        }
        let written = NumberFile::new(self.directory, KEY_ID).write(id(&self.current));
        written.map_err(|cause| DataDirError::Io { path: self.directory.into(), cause })
    }
}

/// Opens the database of a stopped node without changing any file. Writes to the state stay in
/// memory. The caller must hold the directory's lock.
///
/// # Errors
/// The keys do not match the directory, or the database is missing or corrupt.
pub fn open_engine_read_only(config: &Config) -> Result<Arc<dyn Engine>, StoreKeyError> {
    let directory = &config.node.data_dir;
    let mut random = [0; 72];
    let mut nonce = [0; 16];
    getrandom::fill(&mut random)?;
    getrandom::fill(&mut nonce)?;
    let keys = match Keyring::open_read_only(directory, &config.storage.keys, random)? {
        Some(keys) => keys,
        None => DefaultKeys::of(directory, config.cluster.key)?.keyring(nonce),
    };
    let rocks = RocksEngine::open_read_only(&directory.join("db"), &config.storage.rocksdb);
    let overlay = OverlayEngine::new(Arc::new(rocks.map_err(DataDirError::from)?));
    Ok(Arc::new(EncryptedEngine::new(Arc::new(overlay), Arc::new(keys))))
}

/// Returns the key of a store without `[storage.encryption]`.
#[must_use]
pub fn store_key(key: &ClusterKey) -> EncryptionKey {
    EncryptionKey::new(derive_secret(key.link(), "holdline stored sdes keys v1"))
}

const fn original(key: ClusterKey) -> ClusterKey {
    ClusterKey::first(*key.bytes())
}

fn id(key: &ClusterKey) -> u64 {
    u32::from_be_bytes(store_key(key).id().0).into()
}

/// The file with the ID of the store's key.
const KEY_ID: &str = "KEY_ID";
