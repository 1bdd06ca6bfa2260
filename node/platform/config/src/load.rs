//! The entry points that load the two kinds of configuration.

use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::LazyLock;

use holdline_model::limits::MAX_CONFIG_BYTES;
use toml::de::DeTable;

use crate::environment::Environment;
use crate::error::ConfigError;
use crate::node_file::{self, Config, ConfigSource};
use crate::reader::{ConfigKey, Elsewhere, Reader, Schema, describe, place};
use crate::secret;
use crate::shared::{self, SharedConfig};

/// The file name that error messages use for a version of the cluster configuration.
pub(crate) const NAME: &str = "configuration";

/// Limits how much is read if the path points to the wrong file.
const MAX_FILE_BYTES: usize = 4 << 20;

pub(crate) static NODE_KEYS: LazyLock<Vec<ConfigKey>> =
    LazyLock::new(|| describe(|root| node_file::read(root, None)));

pub(crate) static CLUSTER_KEYS: LazyLock<Vec<ConfigKey>> = LazyLock::new(|| describe(shared::read));

impl ConfigSource {
    /// Reads the settings with which the node would start now. Blocks on the disk.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn load(&self) -> Result<Config, ConfigError> {
        let environment = Environment::of_process();
        let config = Config::load_from(self.file.as_deref(), &environment, self.join.as_deref())?;
        // A pipe can be read only once.
        let is_repeatable = self.file.as_deref().is_none_or(Path::is_file);
        Ok(Config { source: is_repeatable.then(|| self.clone()), ..config })
    }
}

impl Config {
    /// Reads and validates a node file, with the overrides in this process's environment. Relative
    /// paths are relative to the file's directory.
    ///
    /// # Errors
    /// The file, a variable, or a key or token file that they name, is unreadable or invalid. All
    /// errors are reported at once.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::load_from(Some(path), &Environment::of_process(), None)
    }

    /// Like [`Config::load`], but the file is optional. With `join`, the node joins a cluster through
    /// that address and ignores `cluster.members`.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn load_from(
        path: Option<&Path>,
        environment: &Environment,
        join: Option<&str>,
    ) -> Result<Self, ConfigError> {
        let (text, warning) = path.map(read_file).transpose()?.unwrap_or_default();
        if path.is_none() && environment.overrides(&NODE_KEYS, &text).is_empty() {
            return Err(ConfigError::NoSettings);
        }
        let mut config = parse_node_file(&text, path.unwrap_or(Path::new("")), environment, join)?;
        config.warnings.extend(warning);
        Ok(config)
    }

    /// Validates the text of a node file, and ignores the environment. `path` names it in errors and
    /// is the base of relative paths.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn from_toml(text: &str, path: &Path) -> Result<Self, ConfigError> {
        parse_node_file(text, path, &Environment::default(), None)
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
        Self::parse(text, path, None)
    }

    /// Parses a stored version, whose secrets have been decrypted. A trunk that it names but does not
    /// define is taken to be that of a row.
    ///
    /// # Errors
    /// See [`SharedConfig::from_toml`].
    pub fn from_stored(text: &str) -> Result<Self, ConfigError> {
        let is_of_row = |kind: &str, _: &str| kind == "trunk";
        Ok(Self::parse(text, Path::new(NAME), Some(&is_of_row))?.0)
    }

    /// `rows` knows the resources of the rows, if the cluster is at hand.
    pub(crate) fn parse(
        text: &str,
        path: &Path,
        rows: Option<Elsewhere<'_>>,
    ) -> Result<(Self, Vec<String>), ConfigError> {
        check_size(text, path)?;
        let schema =
            Schema { keys: &CLUSTER_KEYS, other_keys: &NODE_KEYS, other_name: "the node file" };
        let mut reader = Reader::new(text, path, schema);
        if let Some(rows) = rows {
            reader = reader.with_elsewhere(rows);
        }
        reader.read_merged(shared::profile::merge_own, shared::read)
    }
}

pub(crate) fn check_size(text: &str, path: &Path) -> Result<(), ConfigError> {
    match text.len() > MAX_CONFIG_BYTES {
        true => Err(ConfigError::DocumentTooLarge { path: path.to_owned(), bytes: text.len() }),
        false => Ok(()),
    }
}

/// Rejects a document that has only whitespace and comments.
pub(crate) fn reject_empty(text: &str, path: &Path) -> Result<(), ConfigError> {
    match DeTable::parse(text).is_ok_and(|table| table.get_ref().is_empty()) {
        true => Err(ConfigError::Empty(path.to_owned())),
        false => Ok(()),
    }
}

/// Returns whether `text` is a node file rather than a cluster configuration.
#[must_use]
pub fn is_node_file(text: &str) -> bool {
    let (table, _) = DeTable::parse_recoverable(text);
    ["node", "cluster"].iter().any(|section| table.get_ref().contains_key(*section))
}

pub(crate) fn parse_node_file(
    text: &str,
    path: &Path,
    environment: &Environment,
    join: Option<&str>,
) -> Result<Config, ConfigError> {
    let other_name =
        "the cluster configuration (cluster.initial_config or `holdline config apply`)";
    let schema = Schema { keys: &NODE_KEYS, other_keys: &CLUSTER_KEYS, other_name };
    let overrides = place(environment.overrides(&NODE_KEYS, text), text);
    let reader = Reader::new(text, path, schema).overridden_by(&overrides);
    let (config, warnings) = reader.read(|root| node_file::read(root, join))?;
    Ok(Config { warnings, ..config })
}

/// Returns the text of a file, and a warning if it contains secrets and is world-readable.
pub(crate) fn read_file(path: &Path) -> Result<(String, Option<String>), ConfigError> {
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
