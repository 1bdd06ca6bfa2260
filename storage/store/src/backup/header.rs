//! The header of a backup, which is never encrypted.

use bytes::Bytes;
use holdline_model::{CdrId, CdrRange, ClockReading, ClusterId, GroupId, Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::encryption::KeyId;

/// The first frame of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHeader {
    /// The cluster's storage format when the backup was taken.
    pub format: u32,
    pub cluster: ClusterId,
    pub group: GroupId,
    /// Descriptive information for operators.
    pub metadata: BackupMetadata,
    /// The CDRs that the cluster retained. A restore awaits them, whichever backups contain them.
    pub cdrs: CdrRange,
    /// The part of `cdrs` that this backup is responsible for, or `None` if it has only the state.
    /// It is empty if there is no new CDR.
    pub history: Option<CdrRange>,
    /// The parts of `history` that the node had not fetched or loaded yet.
    pub missing: Vec<CdrRange>,
    /// The parts of `history` that the cluster had lost.
    pub lost: Vec<CdrRange>,
    /// The applied marker, as encoded by the Raft layer.
    pub applied: Bytes,
    /// How the remaining frames are encrypted, or `None` if they are plaintext.
    pub encryption: Option<BackupEncryption>,
}

impl BackupHeader {
    /// Returns the ranges whose CDRs are in the backup, in order.
    #[must_use]
    pub fn contained(&self) -> Vec<CdrRange> {
        let history = CdrRange::ALL.clip(self.history.as_slice());
        CdrRange::subtract(&history, self.missing.iter().chain(&self.lost).copied())
    }

    /// Returns the ID at which the next incremental backup starts, or `None` if this one has only
    /// the state. The next one makes up for what is missing in this one, and repeats what may not
    /// have been committed.
    #[must_use]
    pub fn continued_at(&self) -> Option<CdrId> {
        let history = self.history?;
        let end = self.missing.first().map_or(history.to, |missing| missing.from);
        Some(end.min(self.committed_end()))
    }

    /// Returns the end of the CDRs that are known to be committed. If the cluster has continued, it
    /// may have other CDRs under the later IDs of this backup.
    #[must_use]
    pub fn committed_end(&self) -> CdrId {
        let unconfirmed = self.metadata.unconfirmed_from.map(|index| CdrId { index, position: 0 });
        unconfirmed.map_or(self.cdrs.to, |first| first.min(self.cdrs.to))
    }
}

/// Information about a backup that is not part of the replicated tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMetadata {
    /// The cluster name.
    pub cluster: String,
    /// The node's applied index, read just before the backup's view was taken.
    pub applied_index: u64,
    /// The first included log entry that a stopped node had not recorded as committed, if any.
    pub unconfirmed_from: Option<u64>,
    /// The time of the state. A restore bills the active calls up to it.
    pub at: ClockReading,
    /// The node that produced the backup.
    pub node: NodeId,
    /// That node's Holdline version.
    pub version: String,
    /// The estimated size of the backup, in bytes.
    pub estimated_bytes: u64,
}

impl BackupMetadata {
    /// Returns the time of a state that may be stale, from the node's `clock` and the time of its last
    /// log entry, which is 0 if it is unknown.
    ///
    /// The clock also runs without a quorum, when no call is served. While calls are served, there is
    /// an entry every second.
    #[must_use]
    pub fn stale_time(clock: ClockReading, last_entry: Millis) -> ClockReading {
        if last_entry > Millis(0) { ClockReading { now: last_entry, ..clock } } else { clock }
    }
}

/// The encryption parameters of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupEncryption {
    pub key: KeyId,
    /// The prefix of every frame's nonce, chosen at random for each backup.
    pub nonce: [u8; 16],
}
