//! The keys of a store without `[storage.encryption]`, which derive from the cluster key.
//!
//! The first start with a rotated key in the node file re-encrypts the store. From then on it also covers the
//! records whose secrets are encrypted with the cluster's original key, so no earlier key opens anything in it.
//!
//! Invariant: `KEY_ID` names a new key only when no value needs another.

use std::fs;
use std::path::Path;

use holdline_config::ClusterKey;
use holdline_storage::encryption::{EncryptionKey, Keyring};
use holdline_storage::{DataDirError, NumberFile};
use holdline_trust::ClusterKeyring;

use crate::NodeError;
use crate::keys::store_key;

/// The keys that open a data directory.
#[derive(Debug)]
pub(crate) struct DefaultKeys<'a> {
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
    pub(crate) fn of(directory: &'a Path, configured: ClusterKey) -> Result<Self, NodeError> {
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
                return Err(NodeError::ClusterKey { path: directory.into() });
            }
            None => (configured, None),
        };
        Ok(Self { directory, current, previous, is_recorded: used == Some(current) })
    }

    pub(crate) fn keyring(&self, nonce: [u8; 16]) -> Keyring {
        if self.current == original(self.current) {
            return Keyring::for_calls(store_key(&self.current), nonce);
        }
        // A quarantined store has no `KEY_ID`, and may be older than any rotation.
        let keys = [Some(self.current), self.previous, Some(original(self.current))];
        let keys: Vec<EncryptionKey> = keys.iter().flatten().map(store_key).collect();
        Keyring::for_secrets(&keys, nonce)
    }

    pub(crate) const fn needs_reencryption(&self) -> bool {
        self.previous.is_some()
    }

    /// Records that the store needs only the current key.
    pub(crate) fn record(&self) -> Result<(), DataDirError> {
        if self.is_recorded {
            return Ok(());
        }
        let written = NumberFile::new(self.directory, KEY_ID).write(id(&self.current));
        written.map_err(|cause| DataDirError::Io { path: self.directory.into(), cause })
    }
}

const fn original(key: ClusterKey) -> ClusterKey {
    ClusterKey::first(*key.bytes())
}

fn id(key: &ClusterKey) -> u64 {
    u32::from_be_bytes(store_key(key).id().0).into()
}

/// The file with the ID of the store's key.
const KEY_ID: &str = "KEY_ID";
