//! Reads uploaded prompts.

use holdline_model::Name;
use holdline_model::prompt::{PromptChunk, PromptRecord};

use crate::tables::{StateError, StateReader};

impl StateReader {
    /// Returns a prompt of exactly this tenant.
    pub fn prompt(&self, tenant: &Name, name: &Name) -> Result<Option<PromptRecord>, StateError> {
        self.keyed(&PromptRecord::key(tenant, name))
    }

    /// Returns a prompt's file, or `None` if it has been replaced or removed. It reads up to 4 MiB.
    pub fn prompt_file(&self, prompt: &PromptRecord) -> Result<Option<Vec<u8>>, StateError> {
        let mut file = Vec::with_capacity(prompt.bytes as usize);
        for index in 0..prompt.chunks() {
            let Some(PromptChunk(chunk)) = self.keyed(&prompt.chunk_key(index))? else {
                return Ok(None);
            };
            file.extend_from_slice(&chunk);
        }
        Ok(Some(file))
    }
}
