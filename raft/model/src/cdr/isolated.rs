//! What the cluster remembers of the emergency calls that a node has connected without a quorum.

use serde::{Deserialize, Serialize};

use crate::{CallId, CdrId, Keyed, Keyspace};

/// The last CDRs that a node has committed from its spool, each with the ID that the node gave it. The node
/// proposes one at a time, and again until it knows the outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsolatedCdrs(pub Vec<(CallId, CdrId)>);

impl Keyed for IsolatedCdrs {
    const KEYSPACE: Keyspace = Keyspace::IsolatedCdrs;
}

impl IsolatedCdrs {
    /// Covers the copies of a proposal that are delayed while later CDRs are committed.
    const MAX: usize = 256;

    /// Remembers a CDR. Returns whether it is new.
    pub fn insert(&mut self, call: CallId, id: CdrId) -> bool {
        if self.0.contains(&(call, id)) {
            return false;
        }
        self.0.push((call, id));
        self.0.drain(..self.0.len().saturating_sub(Self::MAX));
        true
    }
}
