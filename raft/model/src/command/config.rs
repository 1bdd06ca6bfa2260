//! Commands about the configuration that all nodes share.

use serde::{Deserialize, Serialize};

use crate::limit::LimitConfig;
use crate::{ConfigVersion, Millis};

/// A new version, with what it says that apply has to know. All of it comes into force, or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConfig {
    /// One above the present one.
    pub config: ConfigVersion,
    /// Its limits and emergency numbers.
    pub limits: LimitConfig,
    /// How long it keeps call detail records; 0: for ever.
    pub cdr_keep_ms: u64,
    /// Only if the present version still waits for its confirmation.
    pub if_unconfirmed: bool,
}

/// A version that would be taken back stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmConfig {
    /// Which; the newest.
    pub version: u64,
    /// The proposer's time.
    pub at: Millis,
}
