//! Imports of many users at once. They are staged in chunks, and then moved into the table chunk by chunk.
//!
//! Invariant: no chunk is moved before all are staged, and once one has been moved, the import cannot be
//! discarded. The leader finishes it if its proposer does not.

use serde::{Deserialize, Serialize};

use crate::{Keyed, Keyspace, Millis, UserRecord};

/// The maximum number of users in a chunk.
pub const MAX_CHUNK_USERS: usize = 512;
/// The maximum number of imports that are stored at a time.
pub const MAX_USER_IMPORTS: usize = 64;

/// A step of an import. Every variant is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserImportCommand {
    /// Adds the next of `chunks` chunks.
    Stage { change: u64, index: u32, chunks: u32, chunk: UserChunk, at: Millis },
    /// Moves the next chunk into the table.
    Move { change: u64, index: u32, at: Millis },
    /// Forgets an import that has been moved entirely, or not at all.
    Discard { change: u64 },
}

/// The state of an import, stored under its big-endian ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserImport {
    pub change: u64,
    pub chunks: u32,
    pub staged: u32,
    pub moved: u32,
    /// The number of staged users that are new.
    pub added: u64,
    pub touched_at: Millis,
}

/// Staged users, stored under [`UserChunk::key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChunk(pub Vec<ImportedUser>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedUser {
    pub record: UserRecord,
    /// Whether the user existed when the import was checked. Any other is left alone if it exists by now.
    pub replace: bool,
    /// Whether only its MD5 hashes are real.
    pub is_md5_only: bool,
}

/// Marks the domain under whose name it is stored: some of its users cannot answer a challenge for SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Md5Domain;

impl UserImport {
    /// Returns whether some of its users are in the table, but not all.
    #[must_use]
    pub const fn is_moving(&self) -> bool {
        0 < self.moved && self.moved < self.chunks
    }
}

impl UserChunk {
    #[must_use]
    pub fn key(change: u64, index: u32) -> Vec<u8> {
        [&change.to_be_bytes()[..], &index.to_be_bytes()].concat()
    }
}

impl Keyed for UserImport {
    const KEYSPACE: Keyspace = Keyspace::UserImports;
}

impl Keyed for UserChunk {
    const KEYSPACE: Keyspace = Keyspace::UserChunks;
}

impl Keyed for Md5Domain {
    const KEYSPACE: Keyspace = Keyspace::Md5Domains;
}
