//! The records that keep a late or duplicate proposal from taking effect.

use serde::{Deserialize, Serialize};

use crate::{Keyed, Keyspace, Reply};

/// A log index that never decreases. A proposal has expired if its proposer had not seen this index
/// committed when it first sent the proposal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Horizon(pub u64);

impl Keyed for Horizon {
    const KEYSPACE: Keyspace = Keyspace::Horizon;
}

/// The reply to a command, kept until the command has expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedReply(pub Reply);

impl Keyed for RememberedReply {
    const KEYSPACE: Keyspace = Keyspace::Replies;
}
