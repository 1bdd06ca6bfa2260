//! The result of probing a trunk.

use std::fmt;

/// Whether a trunk responds to OPTIONS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reachability {
    /// The trunk responds, or is not probed.
    #[default]
    Reachable,
    /// The trunk missed a probe. It still receives calls, and is probed more often.
    Suspect,
    /// The trunk missed too many probes. It is down until several consecutive probes succeed.
    Unreachable,
}

impl Reachability {
    /// Returns the name used in gossip, the API and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Reachable => "reachable",
            Self::Suspect => "suspect",
            Self::Unreachable => "unreachable",
        }
    }

    /// Parses a name returned by [`Self::as_str`].
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        [Self::Reachable, Self::Suspect, Self::Unreachable]
            .into_iter()
            .find(|reachability| reachability.as_str() == word)
    }
}

impl fmt::Display for Reachability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
