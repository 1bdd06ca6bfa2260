//! The parts of the command line that work on this host's files, stores and processes, with the
//! node's own code. The commands in `command` dispatch to them, and are otherwise clients of the API.
//!
//! Invariant: outside this directory, only the few files that `.ci/purity` lists name a Holdline
//! crate other than `holdline_api`.

pub(crate) mod ca;
mod child;
pub(crate) mod config_file;
pub(crate) mod config_import;
pub(crate) mod deck_file;
pub(crate) mod dev;
pub(crate) mod exit_monitor;
pub(crate) mod init;
pub(crate) mod key_file;
pub(crate) mod limit_file;
pub(crate) mod limit_simulate;
pub(crate) mod media_relay;
pub(crate) mod node;
pub(crate) mod overlays;
mod simulate;
pub(crate) mod snapshot;

use holdline_config::ConfigError;
pub(crate) use holdline_server::NodeRunner;
use holdline_trust::authority::AuthorityError;

use crate::error::{CliError, USAGE};

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        Self::Command { exit_code: USAGE, error: error.into() }
    }
}

impl From<AuthorityError> for CliError {
    fn from(error: AuthorityError) -> Self {
        Self::failed(error)
    }
}
