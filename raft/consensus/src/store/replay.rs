//! Applies log entries outside Raft, for checkers that inspect a log.

use std::collections::BTreeSet;
use std::io;

use holdline_apply::apply_proposal;
use holdline_model::{Command, NodeId, Reply};
use holdline_storage::{StateReader, StateStore};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;

use crate::store::decode;
use crate::store::mark::{from_bytes, to_bytes};
use crate::types::{LogEntry, StoredMembership};

/// A private copy of the state, to which entries are applied in order.
#[derive(Debug)]
pub struct Replay {
    state: StateStore,
}

/// The result of applying one entry.
#[derive(Clone, Debug)]
pub struct ReplayedEntry {
    pub index: u64,
    /// The commands that were applied, each with its reply.
    pub commands: Vec<(Command, Reply)>,
    /// The commands that had expired and were not applied.
    pub expired: Vec<Command>,
    /// The voters of a membership entry. A joint membership has two sets.
    pub voters: Option<Vec<BTreeSet<NodeId>>>,
}

impl Replay {
    /// Starts from `state`.
    #[must_use]
    pub const fn new(state: StateStore) -> Self {
        Self { state }
    }

    /// Returns a reader of the state.
    #[must_use]
    pub fn reader(&self) -> StateReader {
        self.state.reader()
    }

    /// Applies an encoded log entry in the same way as the state machine, and writes a checkpoint.
    ///
    /// # Errors
    /// The entry cannot be decoded, or the state cannot be written.
    pub fn apply(&mut self, entry: &[u8]) -> io::Result<ReplayedEntry> {
        let entry: LogEntry = from_bytes(entry)?;
        let id = entry.log_id();
        let mut batch = self.state.batch();
        let mut commands = Vec::new();
        let mut expired = Vec::new();
        let mut voters = None;
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(entries) => {
                let proposal = decode::proposal(id.index, &entries)?;
                let replies = apply_proposal(&mut batch, id.index, &proposal, &mut Vec::new());
                let proposed = proposal.commands.into_iter().map(|(_, command)| command);
                match replies.map_err(io::Error::other)? {
                    Some(replies) => commands.extend(proposed.zip(replies)),
                    None => expired.extend(proposed),
                }
            }
            EntryPayload::Membership(membership) => {
                voters = Some(membership.get_joint_config().clone());
                let stored = StoredMembership::new(Some(id), membership);
                batch.put_membership(&to_bytes(&stored)?);
            }
        }
        batch.commit(&to_bytes(&id)?).map_err(io::Error::other)?;
        self.state.flush().map_err(io::Error::other)?;
        Ok(ReplayedEntry { index: id.index, commands, expired, voters })
    }
}

/// Returns the voters of an encoded log entry, or `None` unless it decodes as a membership. A joint
/// membership has two sets.
#[must_use]
pub fn entry_voters(entry: &[u8]) -> Option<Vec<BTreeSet<NodeId>>> {
    let entry: LogEntry = from_bytes(entry).ok()?;
    let EntryPayload::Membership(membership) = entry.payload else { return None };
    Some(membership.get_joint_config().clone())
}

impl ReplayedEntry {
    /// Returns the commands that were not rejected, including duplicates.
    pub fn accepted(&self) -> impl Iterator<Item = &(Command, Reply)> {
        self.commands.iter().filter(|(_, reply)| !matches!(reply, Reply::Rejected(_)))
    }
}
