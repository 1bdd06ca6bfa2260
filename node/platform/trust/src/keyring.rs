//! This node's cluster keys, in memory and on disk. A change takes effect only once it is durable.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use holdline_config::{ClusterKey, NameHash, files, read_secret};
use holdline_model::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{ClusterKeys, NodeTls, derived_ca};

/// The keyring's file in the data directory. It exists from a rotation until the node is started with the
/// new key in its configuration.
pub(crate) const KEY_FILE: &str = "cluster.key";

/// The key that the node was configured with until then, and that its store is still encrypted with.
const PREVIOUS_FILE: &str = "cluster.key.old";

/// This node's cluster keys. Clones share them.
#[derive(Clone)]
pub struct ClusterKeyring {
    shared: Arc<KeyringShared>,
}

/// The stored keyring is unusable.
#[derive(Debug, thiserror::Error)]
#[error("cannot load the cluster keyring: {0}; replace it with a copy from another node")]
pub struct ClusterKeyringError(String);

struct KeyringShared {
    path: PathBuf,
    configured: ClusterKey,
    ring: watch::Sender<ClusterKeys>,
    /// Called in order for each change, before it is published.
    listeners: Mutex<Vec<RingListener>>,
}

type RingListener = Box<dyn Fn(&ClusterKeys) + Send>;

impl ClusterKeyring {
    /// Loads the stored keyring, unless the configured key supersedes it. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the stored keyring cannot be read.
    pub fn open(directory: &Path, configured: ClusterKey) -> Result<Self, ClusterKeyringError> {
        let path = directory.join(KEY_FILE);
        let stored = if path.exists() {
            let text = read_secret(&path).map_err(ClusterKeyringError)?;
            let no_keys =
                || ClusterKeyringError(format!("{} is not a cluster keyring", path.display()));
            Some(ClusterKeys::from_text(&text).ok_or_else(no_keys)?)
        } else {
            None
        };
        let ring = ClusterKeys::resume(configured, stored);
        let is_current = ring == ClusterKeys::new(configured);
        let kept = if is_current { forget(directory) } else { keep_previous(&path, configured) };
        kept.map_err(|error| ClusterKeyringError(format!("{}: {error}", directory.display())))?;
        if !is_current && !ring.is_rotating() {
            tracing::warn!(
                event = "key.outdated",
                "the cluster key was rotated, but cluster.key_file still has the old key: \
                 replace that file with a copy of {}, and restart the node",
                path.display()
            );
        }
        export_count(&ring);
        let ring = watch::Sender::new(ring);
        let shared = KeyringShared { path, configured, ring, listeners: Mutex::default() };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns the key with which the node ran during the last rotation, until it has been started with a newer one.
    ///
    /// # Errors
    /// Fails if the key's file cannot be read.
    pub fn previous(directory: &Path) -> Result<Option<ClusterKey>, ClusterKeyringError> {
        let path = directory.join(PREVIOUS_FILE);
        let read = || ClusterKey::read(&read_secret(&path)?).map_err(|error| error.to_string());
        path.exists().then(read).transpose().map_err(ClusterKeyringError)
    }

    pub fn ring(&self) -> ClusterKeys {
        self.shared.ring.borrow().clone()
    }

    /// Returns a channel that follows the keys.
    pub fn watch(&self) -> watch::Receiver<ClusterKeys> {
        self.shared.ring.subscribe()
    }

    /// Calls `listener` with the keys now and after every change.
    pub fn subscribe(&self, listener: impl Fn(&ClusterKeys) + Send + 'static) {
        let mut listeners = self.shared.listeners.lock();
        listener(&self.shared.ring.borrow());
        listeners.push(Box::new(listener));
    }

    /// Changes the keys durably. Blocks on the disk.
    ///
    /// # Errors
    /// Fails, without changing anything, if the file cannot be written.
    pub fn change(&self, act: impl FnOnce(&mut ClusterKeys)) -> io::Result<()> {
        let listeners = self.shared.listeners.lock();
        let mut ring = self.ring();
        act(&mut ring);
        if ring == *self.shared.ring.borrow() {
            return Ok(());
        }
        keep_previous(&self.shared.path, self.shared.configured)?;
        files::replace(&self.shared.path, &ring.to_text(), 0o600)?;
        listeners.iter().for_each(|listener| listener(&ring));
        export_count(&ring);
        tracing::info!(event = "key.changed", keys = ?ring.status(), "cluster keyring changed");
        self.shared.ring.send_replace(ring);
        Ok(())
    }
}

fn keep_previous(keyring: &Path, key: ClusterKey) -> io::Result<()> {
    files::replace(&keyring.with_file_name(PREVIOUS_FILE), &key.to_text(), 0o600)
}

/// Removes all keys from a data directory.
fn forget(directory: &Path) -> io::Result<()> {
    let paths = [PREVIOUS_FILE, KEY_FILE].map(|name| directory.join(name));
    paths.iter().filter(|path| path.exists()).try_for_each(std::fs::remove_file)
}

fn export_count(ring: &ClusterKeys) {
    holdline_metrics::cluster_keys().set(ring.accepted().count() as f64);
}

impl fmt::Debug for ClusterKeyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKeyring")
            .field("ring", &*self.shared.ring.borrow())
            .finish_non_exhaustive()
    }
}

impl NodeTls {
    /// Derives new certificates from the keys. Once the old key is dropped, existing connections
    /// are closed.
    ///
    /// # Errors
    /// Fails if the certificates cannot be generated. The previous ones then remain in use.
    pub fn renew(&self, ring: &ClusterKeys, cluster: NameHash, node: NodeId) -> io::Result<()> {
        let identity = derived_ca::identity(ring, cluster, node).map_err(io::Error::other)?;
        self.tls.set(identity).map_err(io::Error::other)?;
        if !ring.is_rotating() {
            self.revocations.close_all();
        }
        Ok(())
    }
}
