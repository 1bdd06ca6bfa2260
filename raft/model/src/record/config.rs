//! A version of the cluster configuration. The newest version is the active one.

use serde::{Deserialize, Serialize};

use crate::Millis;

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
