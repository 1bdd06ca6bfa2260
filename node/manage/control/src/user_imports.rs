//! Commits an import of users: stages its chunks, and then moves them into the table.

use holdline_model::Command;
use holdline_model::user_import::{UserChunk, UserImportCommand};
use holdline_runtime::{Replica, ReplicaError};

use crate::staging::{DiscardOnDrop, Stager, commit_idempotent};

/// Commits all chunks or none. `change` must be unique, and the cluster must have format 2.
///
/// # Errors
/// After [`ReplicaError::Undecided`], the leader completes the import if it has begun to take effect.
pub async fn commit(
    replica: &Replica,
    change: u64,
    parts: Vec<UserChunk>,
) -> Result<(), ReplicaError> {
    let command = |step| Command::UserImport(Box::new(step));
    let _discard = DiscardOnDrop::new(replica, command(UserImportCommand::Discard { change }));
    let count = parts.len();
    let chunks = u32::try_from(count).unwrap_or(u32::MAX);
    let mut stager = Stager::new(replica);
    for (index, chunk) in (0..).zip(parts) {
        let stage =
            UserImportCommand::Stage { change, index, chunks, chunk, at: replica.clock.now() };
        stager.commit(index as usize, count, &command(stage)).await?;
    }
    for index in 0..chunks {
        replica.progress.set("activating", index as usize, count);
        let step = UserImportCommand::Move { change, index, at: replica.clock.now() };
        // Waiting for apply leaves it to calls between two chunks.
        let moved = commit_idempotent(replica, &command(step)).await;
        moved.map_err(|error| if index == 0 { error } else { ReplicaError::Undecided })?;
    }
    Ok(())
}
