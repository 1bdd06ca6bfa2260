//! Prompts: audio files that were uploaded to the cluster, stored as chunks of opaque bytes.
//!
//! Invariant: a stored [`PromptRecord`] has all its chunks, because the command that adds the last one
//! also stores the record. Every stored chunk belongs to a record or to an upload in the index.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::hash::Sha256Hash;
use crate::{Keyed, Keyspace, Millis, Name, limits};

/// The maximum size of a prompt, in bytes.
pub const MAX_PROMPT_BYTES: usize = 16 << 20;
/// The same in format 1.
pub const MAX_FORMAT_1_PROMPT_BYTES: usize = 4 << 20;
/// The maximum number of prompts of one tenant.
pub const MAX_TENANT_PROMPTS: usize = 256;
/// The maximum number of chunks of one tenant's prompts (64 MiB).
pub const MAX_TENANT_CHUNKS: usize = 2 << 10;
/// The maximum number of chunks of all prompts and uploads together (1 GiB).
pub const MAX_CHUNKS: usize = 32 << 10;
/// The maximum number of unfinished uploads of one tenant. A further one discards the oldest.
pub const MAX_TENANT_UPLOADS: usize = 4;
/// The maximum number of unfinished uploads.
pub const MAX_UPLOADS: usize = 64;

/// The description of a prompt, stored under [`PromptRecord::key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromptRecord {
    pub tenant: Name,
    pub name: Name,
    /// The hash of the file.
    pub hash: Sha256Hash,
    /// The size of the file.
    pub bytes: u32,
    /// The random ID of the upload, under which its chunks are stored.
    pub upload: u64,
    /// When the upload began.
    pub uploaded_at: Millis,
}

/// Up to [`limits::STAGED_BYTES`] of a file, stored under [`PromptRecord::chunk_key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromptChunk(pub Bytes);

/// What all prompts share, stored under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromptIndex {
    /// The number of chunks of all prompts, and of all uploads once they are complete.
    pub chunks: u32,
    /// The unfinished uploads, oldest first, each with the number of chunks stored so far.
    pub uploads: Vec<(PromptRecord, u16)>,
}

/// A change to the prompts. Every variant is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PromptCommand {
    /// Adds the chunk with this index, from 0. The last one adds or replaces the prompt.
    Stage {
        prompt: PromptRecord,
        index: u16,
        chunk: PromptChunk,
    },
    Remove {
        tenant: Name,
        name: Name,
    },
}

impl PromptRecord {
    /// Returns the key of a prompt. With an empty name, it precedes all prompts of the tenant.
    #[must_use]
    pub fn key(tenant: &str, name: &str) -> Vec<u8> {
        [tenant.as_bytes(), &[0], name.as_bytes()].concat()
    }

    /// Returns the key of one of its chunks.
    #[must_use]
    pub fn chunk_key(&self, index: u16) -> Vec<u8> {
        [&self.upload.to_be_bytes()[..], &index.to_be_bytes()].concat()
    }

    /// Returns the number of its chunks.
    #[must_use]
    pub fn chunks(&self) -> u16 {
        u16::try_from((self.bytes as usize).div_ceil(limits::STAGED_BYTES)).unwrap_or(u16::MAX)
    }

    /// Returns whether a text can name a prompt: letters, digits, `.`, `_` and `-`, starting with a
    /// letter or a digit.
    #[must_use]
    pub fn is_valid_name(name: &str) -> bool {
        name.len() <= limits::MAX_NAME_BYTES
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    }
}

impl Keyed for PromptRecord {
    const KEYSPACE: Keyspace = Keyspace::Prompts;
}

impl Keyed for PromptChunk {
    const KEYSPACE: Keyspace = Keyspace::PromptChunks;
}

impl Keyed for PromptIndex {
    const KEYSPACE: Keyspace = Keyspace::PromptIndex;
}
