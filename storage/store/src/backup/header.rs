//! The header of a backup, which is never encrypted.

use bytes::Bytes;
use holdline_model::{CdrRange, ClockReading, ClusterId, GroupId, NodeId};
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
    /// The CDRs that the backup lacks: the cluster had lost them, or the node was still fetching
    /// them. A restore records them as lost.
    pub lost_cdrs: Vec<CdrRange>,
    /// The applied marker, as encoded by the Raft layer.
    pub applied: Bytes,
    /// How the remaining frames are encrypted, or `None` if they are plaintext.
    pub encryption: Option<BackupEncryption>,
}

/// Information about a backup that is not part of the replicated tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMetadata {
    /// The cluster name.
    pub cluster: String,
    /// The node's applied index, read just before the backup's view was taken.
    pub applied_index: u64,
    /// The time at which the view was taken.
    pub at: ClockReading,
    /// The node that produced the backup.
    pub node: NodeId,
    /// That node's Holdline version.
    pub version: String,
    /// The estimated size of the backup, in bytes.
    pub estimated_bytes: u64,
}

/// The encryption parameters of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupEncryption {
    pub key: KeyId,
    /// The prefix of every frame's nonce, chosen at random for each backup.
    pub nonce: [u8; 16],
}
