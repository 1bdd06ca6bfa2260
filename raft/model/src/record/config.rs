//! A version of the configuration that all nodes share. The newest one is in force.

use serde::{Deserialize, Serialize};

use crate::Millis;

/// One version, as somebody wrote it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// From 1 on, without a gap.
    pub version: u64,
    /// The TOML document, with its secrets encrypted. At most [`crate::limits::MAX_CONFIG_BYTES`].
    pub text: String,
    /// When it came into force.
    pub at: Millis,
    /// Who wants it, as they say; at most [`crate::limits::MAX_CONFIG_NOTE_BYTES`].
    pub author: String,
    /// Why, as they say; as long at most.
    pub comment: String,
    /// The one before comes back unless this one is confirmed by then.
    pub confirm_by: Option<Millis>,
}

/// Without the text, which may hold passwords.
impl std::fmt::Debug for ConfigVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { version, at, confirm_by, .. } = self;
        let fields = (version, at, confirm_by);
        f.debug_tuple("ConfigVersion").field(&fields).finish_non_exhaustive()
    }
}
