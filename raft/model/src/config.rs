//! The versions of the cluster configuration, and the commands that activate and confirm one. The
//! newest version is the active one.

use serde::{Deserialize, Serialize};

use crate::limit::LimitConfig;
use crate::{Millis, Name, TrunkIdentity};

/// One version of the cluster configuration.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// The version number. Numbering starts at 1 and has no gaps.
    pub version: u64,
    /// The TOML text with its secrets encrypted, at most [`crate::limits::MAX_CONFIG_BYTES`].
    pub text: String,
    /// The time at which the version became active.
    pub at: Millis,
    /// The author, at most [`crate::limits::MAX_CONFIG_NOTE_BYTES`].
    pub author: String,
    /// The author's comment, at most [`crate::limits::MAX_CONFIG_NOTE_BYTES`].
    pub comment: String,
    /// The version is rolled back automatically unless it is confirmed by this time.
    pub confirm_by: Option<Millis>,
}

/// Omits the text, which may contain passwords.
impl std::fmt::Debug for ConfigVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { version, at, confirm_by, .. } = self;
        let fields = (version, at, confirm_by);
        f.debug_tuple("ConfigVersion").field(&fields).finish_non_exhaustive()
    }
}

/// Activates a new configuration version atomically, together with the settings from it that apply
/// needs. They describe the document only, with its profiles already merged into its own tenants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConfig {
    /// The new version. Its number must be the current one plus one.
    pub config: ConfigVersion,
    /// The limits and emergency numbers of the new version.
    pub limits: LimitConfig,
    /// The limits of its tenants, trunks and logins, and its fraud rules.
    pub customers: crate::limit::CustomerLimits,
    /// The tenants that the new version defines.
    pub tenants: crate::access::DefinedTenants,
    /// The spend limits of the new version, by tenant.
    pub spend_limits: std::collections::BTreeMap<Name, crate::money::account::SpendLimits>,
    /// The trunks of the new version, in document order, for recognizing renamed ones.
    pub trunks: Vec<TrunkIdentity>,
    /// The CDR retention of the new version in milliseconds, or 0 to keep CDRs forever.
    pub cdr_keep_ms: u64,
    /// The sinks of the new version, each with the place where a new one starts.
    pub sinks: Vec<(Name, crate::CursorStart)>,
    /// The webhooks of the new version.
    pub webhooks: Vec<crate::delivery::WebhookFilter>,
    /// The profiles of the new version, which apply merges into rows.
    pub profiles: std::collections::BTreeMap<Name, crate::tenant::ProfileTerms>,
    /// The currency of each deck of the new version that has one.
    pub deck_currencies: std::collections::BTreeMap<Name, crate::Currency>,
    /// The revision of the rows against which the version was validated. If set, it must be current.
    pub tenant_revision: Option<u64>,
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
