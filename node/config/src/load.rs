//! The entry points that load the two kinds of configuration.

use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::LazyLock;

use holdline_model::limits::MAX_CONFIG_BYTES;
use toml::de::DeTable;

use crate::error::ConfigError;
use crate::node_file::{self, Config};
use crate::reader::{ConfigKey, Reader, Schema, describe};
use crate::secret;
use crate::shared::{self, SharedConfig};

/// Limits how much is read if the path points to the wrong file.
const MAX_FILE_BYTES: usize = 4 << 20;

pub(crate) static NODE_KEYS: LazyLock<Vec<ConfigKey>> =
    LazyLock::new(|| describe(|root| node_file::read(root, None)));

pub(crate) static CLUSTER_KEYS: LazyLock<Vec<ConfigKey>> = LazyLock::new(|| describe(shared::read));

impl Config {
    /// Reads and validates a node file. Relative paths in it are relative to its directory.
    ///
    /// # Errors
    /// The file, or a key or token file that it names, is unreadable or invalid. All errors in the
    /// file are reported at once.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        load_node_file(path, None)
    }

    /// Like [`Config::load`], but the node joins a cluster through `seed` and ignores
    /// `cluster.members`.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn load_joining(path: &Path, seed: &str) -> Result<Self, ConfigError> {
        load_node_file(path, Some(seed))
    }

    /// Validates the text of a node file. `path` names it in errors and is the base of relative
    /// paths.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn from_toml(text: &str, path: &Path) -> Result<Self, ConfigError> {
        parse_node_file(text, path, None)
    }
}

impl SharedConfig {
    /// Returns the documentation of all keys.
    #[must_use]
    pub fn keys() -> &'static [ConfigKey] {
        &CLUSTER_KEYS
    }

    /// Validates a cluster configuration and returns it with its warnings. `path` names it in
    /// errors.
    ///
    /// # Errors
    /// The text is too large or invalid. All errors are reported at once.
    pub fn from_toml(text: &str, path: &Path) -> Result<(Self, Vec<String>), ConfigError> {
        if text.len() > MAX_CONFIG_BYTES {
            return Err(ConfigError::TooLarge { path: path.to_owned(), limit: MAX_CONFIG_BYTES });
        }
        let schema =
            Schema { keys: &CLUSTER_KEYS, other_keys: &NODE_KEYS, other_name: "the node file" };
        Reader::new(text, path, schema).read(shared::read)
    }
}

/// Reads and validates a cluster configuration file. Returns its text and its warnings.
///
/// # Errors
/// The file is unreadable or invalid.
pub fn read_cluster_file(path: &Path) -> Result<(String, Vec<String>), ConfigError> {
    let (text, warning) = read_file(path)?;
    let (_, mut warnings) = SharedConfig::from_toml(&text, path)?;
    warnings.extend(warning);
    Ok((text, warnings))
}

/// Returns whether `text` is a node file rather than a cluster configuration.
#[must_use]
pub fn is_node_file(text: &str) -> bool {
    let (table, _) = DeTable::parse_recoverable(text);
    ["node", "cluster"].iter().any(|section| table.get_ref().contains_key(*section))
}

fn load_node_file(path: &Path, join: Option<&str>) -> Result<Config, ConfigError> {
    let (text, warning) = read_file(path)?;
    let mut config = parse_node_file(&text, path, join)?;
    config.warnings.extend(warning);
    Ok(config)
}

pub(crate) fn parse_node_file(
    text: &str,
    path: &Path,
    join: Option<&str>,
) -> Result<Config, ConfigError> {
    let other_name =
        "the cluster configuration (cluster.initial_config or `holdline config apply`)";
    let schema = Schema { keys: &NODE_KEYS, other_keys: &CLUSTER_KEYS, other_name };
    let (config, warnings) =
        Reader::new(text, path, schema).read(|root| node_file::read(root, join))?;
    Ok(Config { warnings, ..config })
}

/// Returns the text of a file, and a warning if it contains secrets and is world-readable.
fn read_file(path: &Path) -> Result<(String, Option<String>), ConfigError> {
    let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
    let file = std::fs::File::open(path).map_err(unreadable)?;
    let mode = file.metadata().map_err(unreadable)?.permissions().mode();
    let mut text = String::new();
    if file.take(MAX_FILE_BYTES as u64 + 1).read_to_string(&mut text).map_err(unreadable)?
        > MAX_FILE_BYTES
    {
        return Err(ConfigError::TooLarge { path: path.to_owned(), limit: MAX_FILE_BYTES });
    }
    let is_exposed = mode & secret::WORLD_ACCESS != 0 && secret::contains_secrets(&text);
    let warning = is_exposed.then(|| {
        format!("{0} contains secrets and is world-readable: run chmod 600 {0}", path.display())
    });
    Ok((text, warning))
}
