//! Commands that change the cluster configuration.

use serde::{Deserialize, Serialize};

use crate::limit::LimitConfig;
use crate::{ConfigVersion, Millis, TrunkIdentity};

/// Activates a new configuration version atomically, together with the settings from it that apply
/// needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConfig {
    /// The new version. Its number must be the current one plus one.
    pub config: ConfigVersion,
    /// The limits and emergency numbers of the new version.
    pub limits: LimitConfig,
    /// The trunks of the new version, in document order, for recognizing renamed ones.
    pub trunks: Vec<TrunkIdentity>,
    /// The CDR retention of the new version in milliseconds, or 0 to keep CDRs forever.
    pub cdr_keep_ms: u64,
    /// Whether to apply the command only if the current version is still unconfirmed.
    pub if_unconfirmed: bool,
    /// The proposer's cluster clock. The grace period of a shorter retention starts then.
    pub at: Millis,
}

/// Confirms a configuration version, so that it is not rolled back automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmConfig {
    /// The version to confirm, which must be the newest.
    pub version: u64,
    /// The proposer's time.
    pub at: Millis,
}
