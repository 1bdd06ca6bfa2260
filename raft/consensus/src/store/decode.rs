//! Decodes a log entry, and the commands of a committed one.
//!
//! An undecodable entry is fatal. Another binary may be able to decode it, so a replica that
//! skipped it would silently diverge from the others. The leader keeps malformed commands out of
//! the log (`proposal::local`).

use std::io;

use holdline_apply::Proposal;
use holdline_codec::{CodecError, decode_command, decode_message};
use holdline_model::{Command, limits};

use crate::types::{CommandBatch, LogEntry};

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot decode Raft log entry {index}: {defect}. Either a newer version of Holdline wrote it \
     (upgrade this node, see docs/how-to/upgrade.md), or this node's log is corrupt (replace the \
     node, see docs/how-to/replace-a-node.md). If every node reports it, see \
     docs/how-to/recover-from-a-crash-loop.md. The entry was not applied"
)]
struct UndecodableEntry {
    index: u64,
    defect: Defect,
}

#[derive(Debug, thiserror::Error)]
enum Defect {
    #[error(transparent)]
    Entry(CodecError),
    #[error("it holds {0} commands, and the limit is {limit}", limit = limits::MAX_BATCH_COMMANDS)]
    TooManyCommands(usize),
    #[error("command {position}: {error}")]
    Command { position: usize, error: CodecError },
}

impl Defect {
    fn at(self, index: u64) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, UndecodableEntry { index, defect: self })
    }
}

/// Decodes the entry at `index` except for its commands, or fails with [`io::ErrorKind::InvalidData`].
pub(super) fn entry(index: u64, bytes: &[u8]) -> io::Result<LogEntry> {
    decode_message(bytes).map_err(|error| Defect::Entry(error).at(index))
}

/// Decodes all commands of the entry at `index`, or fails with [`io::ErrorKind::InvalidData`].
pub(super) fn proposal(index: u64, batch: &CommandBatch) -> io::Result<Proposal> {
    if batch.commands.len() > limits::MAX_BATCH_COMMANDS {
        return Err(Defect::TooManyCommands(batch.commands.len()).at(index));
    }
    let decoded = batch.commands.iter().enumerate().map(|(position, (id, bytes))| {
        let command = decode_command::<Command>(bytes).map(|command| (*id, command));
        command.map_err(|error| Defect::Command { position, error }.at(index))
    });
    let commands = decoded.collect::<io::Result<_>>()?;
    Ok(Proposal { seen: batch.seen, horizon: batch.horizon, now: batch.now, commands })
}
