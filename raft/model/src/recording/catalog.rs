//! The records that index and count manifests, and the command that changes them.
//!
//! Invariant: each manifest has both of its [`Listing`]s and is counted in its tenant's [`RecordingUsage`].
//!
//! Invariant: each place for which audio was reported is in the manifest or has a [`DeletedAudio`], until
//! that audio is gone.

use serde::{Deserialize, Serialize};

use super::{MAX_CATALOG_ENTRIES, Manifest, Place, RecordingId, Written};
use crate::{Keyed, Keyspace, Millis, Name, limits};

/// Changes manifests. The reply is [`crate::Reply::At`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordingCommand {
    pub change: RecordingChange,
    /// The proposer's cluster clock.
    pub at: Millis,
}

/// A change to at most [`super::MAX_PER_COMMAND`] records. Every variant may be repeated, and skips
/// the recordings that do not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordingChange {
    /// What a node has stored.
    Written(Vec<Written>),
    /// Stops waiting for the writers of recordings that have stopped.
    Complete(Vec<RecordingId>),
    /// Stores the text or the cause of the failure, if a complete recording awaits its transcript.
    Transcribed(RecordingId, Result<String, String>),
    /// Deletes a transcript, and keeps its recording.
    DeleteTranscript(RecordingId),
    /// Deletes those recordings that have stopped, or whose tenant was removed.
    Delete(Vec<RecordingId>),
    /// Removes tombstones whose objects are gone, unless they have changed meanwhile.
    Purged(Vec<DeletedAudio>),
    /// Sets [`RecordingUsage::quota_bytes`] of tenants that have recordings.
    SetQuotas(Vec<(Name, Option<u64>)>),
    /// Audits that a recording is about to be played to a call.
    Played(RecordingId),
}

/// An entry of the index by date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    pub id: RecordingId,
    /// See [`Manifest::generation`].
    pub generation: u32,
    /// See [`Manifest::created_at`].
    pub created_at: Millis,
}

impl Listing {
    /// Returns the prefix of the keys of one generation of a tenant, or of the index of all tenants.
    #[must_use]
    pub fn prefix(tenant: Option<(&Name, u32)>) -> Vec<u8> {
        tenant.map_or_else(
            || vec![0],
            |(tenant, generation)| {
                [&Self::tenant_prefix(tenant)[..], &generation.to_be_bytes()].concat()
            },
        )
    }

    /// Returns the prefix of the keys of all generations of a tenant.
    #[must_use]
    pub fn tenant_prefix(tenant: &Name) -> Vec<u8> {
        // The byte 0xff does not occur in UTF-8.
        [&[1], tenant.as_bytes(), &[0xff]].concat()
    }

    /// Returns a key under a prefix. Without an ID, it precedes all keys of that time.
    #[must_use]
    pub fn key(prefix: &[u8], created_at: Millis, id: Option<RecordingId>) -> Vec<u8> {
        let id = id.map(RecordingId::key).unwrap_or_default();
        [prefix, &created_at.0.to_be_bytes(), &id].concat()
    }

    /// Returns the two keys under which a manifest is listed.
    #[must_use]
    pub fn keys(manifest: &Manifest) -> [Vec<u8>; 2] {
        [None, Some((&manifest.recording.tenant, manifest.generation))]
            .map(|tenant| Self::key(&Self::prefix(tenant), manifest.created_at, Some(manifest.id)))
    }
}

/// What the recordings of one tenant occupy. It is stored under the tenant's name while any manifest
/// has that name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordingUsage {
    pub tenant: Name,
    /// Increases when the tenant is removed. Manifests of an earlier generation belong to no tenant.
    pub generation: u32,
    /// The number of manifests of all generations.
    pub manifests: u64,
    /// The sum of their [`Manifest::catalog_entries`].
    pub catalog_entries: u32,
    /// The sum of [`Manifest::counted_bytes`] of this generation.
    pub bytes: u64,
    /// The configured quota, as the leader has last committed it.
    pub quota_bytes: Option<u64>,
}

impl RecordingUsage {
    /// Returns whether no further recording is stored.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.quota_bytes.is_some_and(|quota| self.bytes >= quota)
    }
}

/// What the recordings of all tenants add to a snapshot: the sum of their
/// [`RecordingUsage::catalog_entries`], and one for each [`DeletedAudio`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogSize(pub u32);

impl CatalogSize {
    /// Returns whether a tenant may add a recording. The tenant with the most is stopped first.
    #[must_use]
    pub const fn has_capacity_for(self, usage: &RecordingUsage) -> bool {
        let held = usage.catalog_entries as usize;
        self.0 < MAX_CATALOG_ENTRIES
            && limits::is_within_share(held, self.0 as usize, MAX_CATALOG_ENTRIES as usize)
    }

    /// Returns whether an alarm is due. That is well before any tenant is stopped.
    #[must_use]
    pub const fn is_nearly_full(self) -> bool {
        self.0 >= MAX_CATALOG_ENTRIES / 4 * 3
    }
}

impl Manifest {
    /// Returns what it adds to the [`CatalogSize`]: one, and one for each KiB of its transcript.
    #[must_use]
    pub fn catalog_entries(&self) -> u32 {
        let text = self.transcript.as_ref().and_then(|outcome| outcome.as_ref().ok());
        u32::try_from(1 + text.map_or(0, String::len) / 1_024).unwrap_or(u32::MAX)
    }
}

/// A tenant whose [`RecordingUsage::is_full`], so that alerts need not visit all tenants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullTenant(pub Name);

/// A recording that has stopped, and is not yet complete or awaits its transcript.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished(pub RecordingId);

/// The tombstone of a deleted recording whose objects may still be at one place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedAudio {
    pub place: Place,
    pub id: RecordingId,
    /// Increases when a writer reports more audio, which must then be deleted too.
    pub version: u32,
}

impl DeletedAudio {
    /// Returns its storage key.
    #[must_use]
    pub fn key(&self) -> Vec<u8> {
        [&Self::prefix(&self.place)[..], &[0], &self.id.key()].concat()
    }

    /// Returns a key between those of one place and those of the next.
    #[must_use]
    pub fn key_after(place: &Place) -> Vec<u8> {
        [&Self::prefix(place)[..], &[1]].concat()
    }

    fn prefix(place: &Place) -> Vec<u8> {
        match place {
            Place::S3 => vec![0],
            Place::Directory(node) => [&[1][..], &node.0.to_be_bytes()].concat(),
        }
    }
}

impl Keyed for Manifest {
    const KEYSPACE: Keyspace = Keyspace::Manifests;
}

impl Keyed for Listing {
    const KEYSPACE: Keyspace = Keyspace::RecordingListings;
}

impl Keyed for RecordingUsage {
    const KEYSPACE: Keyspace = Keyspace::RecordingUsage;
}

impl Keyed for CatalogSize {
    const KEYSPACE: Keyspace = Keyspace::CatalogSize;
}

impl Keyed for Unfinished {
    const KEYSPACE: Keyspace = Keyspace::UnfinishedRecordings;
}

impl Keyed for DeletedAudio {
    const KEYSPACE: Keyspace = Keyspace::DeletedAudio;
}

impl Keyed for FullTenant {
    const KEYSPACE: Keyspace = Keyspace::FullTenants;
}
