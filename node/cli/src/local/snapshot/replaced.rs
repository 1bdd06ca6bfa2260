//! Opens the store that a restore replaces, which knows what was revoked or erased after the backup.

use std::path::PathBuf;

use holdline_config::{ClusterKey, Config};
use holdline_model::ClusterId;
use holdline_storage::StateReader;

use super::offline::replay;

/// Returns where the guide moves the old data directory.
pub(super) fn path(config: &Config) -> PathBuf {
    config.node.data_dir.components().as_path().with_added_extension("old")
}

/// Returns the state of that store, if it continues the backup of `cluster` at `index`, or else why not.
pub(super) fn open(
    config: &Config,
    key: ClusterKey,
    cluster: Option<ClusterId>,
    index: u64,
) -> Result<StateReader, String> {
    let mut config = config.clone();
    config.node.data_dir = path(&config);
    config.cluster.key = key;
    if !config.node.data_dir.join("db").exists() {
        return Err("has no store".to_owned());
    }
    let replayed = replay(&config, None).map_err(|error| format!("is unusable ({error})"))?;
    if replayed.state.cluster().map(|record| record.cluster) != cluster {
        Err("belongs to another cluster".to_owned())
    } else if replayed.index < index {
        Err("is older than the backup".to_owned())
    } else {
        Ok(replayed.state)
    }
}
