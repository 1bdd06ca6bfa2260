//! Format versions of the Raft log, the replicated tables and the messages between nodes.
//!
//! A change to a stored or transmitted type needs a format that no release has (see "Change a
//! format" in `CONTRIBUTING.md`), which a cluster adopts by a rolling upgrade:
//!
//! 1. Each node advertises the newest format that it supports, in gossip and in every RPC.
//! 2. When every member supports a newer format, `holdline upgrade finalize` commits `SetFormat`.
//! 3. From that log entry on, nodes may write the new versions of records. Every record starts with
//!    its version, so records written earlier remain readable.
//! 4. A binary that does not support the cluster's format rejects the data directory and its
//!    backups, and the other nodes reject its RPCs.
//!
//! A feature that needs a new format compares the cluster's format with it once, where the feature
//! is requested, and is unavailable until then.
//!
//! [`Format::TEST`] stands in for the format of a future release.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

/// A format version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Format(pub u8);

static SUPPORTS_TEST_FORMAT: AtomicBool = AtomicBool::new(false);

impl Format {
    /// The oldest format that this binary supports, and that of a node without state.
    pub const OLDEST: Self = Self(1);
    /// The format of version 0.2.0.
    pub const V2: Self = Self(2);
    /// A test-only format that changes the layout of user records. It is supported only after
    /// [`Self::enable_test_format`].
    pub const TEST: Self = Self(3);

    /// Returns the newest format that this binary supports.
    #[must_use]
    pub fn newest() -> Self {
        if SUPPORTS_TEST_FORMAT.load(Ordering::Relaxed) { Self::TEST } else { Self::V2 }
    }

    /// Makes this process support [`Self::TEST`].
    ///
    /// The only caller is the `main` of `holdline-next`, a binary of the cluster tests that stands
    /// in for a future release. No option or environment variable of `holdline` leads here.
    pub fn enable_test_format() {
        SUPPORTS_TEST_FORMAT.store(true, Ordering::Relaxed);
    }

    /// Returns the format with this number, if this binary supports it.
    #[must_use]
    pub fn known(number: u32) -> Option<Self> {
        let format = u8::try_from(number).ok().map(Self)?;
        (Self::OLDEST..=Self::newest()).contains(&format).then_some(format)
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::OLDEST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
