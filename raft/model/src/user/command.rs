//! The commands that change users and their bindings.

use crate::{Aor, Binding, Epoch, Millis, SlotId, UserRecord};
use serde::{Deserialize, Serialize};

/// Adds or replaces a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutUser {
    pub record: UserRecord,
    /// Whether an existing user may be replaced. If not, the command is rejected when the user
    /// exists.
    pub replace: bool,
}

/// Removes a user and their bindings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveUser {
    /// The user's address of record.
    pub aor: Aor,
    /// The proposer's time.
    pub at: Millis,
}

/// A REGISTER that changes bindings. Only the owner of the AOR's slot proposes it. The changes are
/// applied atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// The address of record.
    pub aor: Aor,
    /// The slot that the address of record belongs to.
    pub slot: SlotId,
    /// The epoch in which the proposer owns the slot. Apply rejects any other epoch.
    pub epoch: Epoch,
    /// The proposer's time.
    pub at: Millis,
    /// A hash that identifies the request, so that a duplicate has no effect.
    pub request: u128,
    /// The request's Call-ID.
    pub call_id: String,
    /// The request's CSeq number.
    pub cseq: u32,
    /// The changes in order, at most [`crate::limits::MAX_BINDINGS_PER_AOR`].
    pub changes: Vec<BindingChange>,
    /// The limits from the proposer's configuration.
    pub bounds: RegisterBounds,
}

/// A change to the bindings of an address of record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BindingChange {
    /// Adds or replaces a binding.
    Put(Box<Binding>),
    Remove {
        key: String,
    },
    /// Removes all bindings of the address of record.
    RemoveAll,
}

/// Limits on the number of bindings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBounds {
    /// The maximum per address of record, unless the user record overrides it.
    pub per_aor: u16,
    /// Whether a binding above that limit replaces the least recently changed one. Otherwise it is
    /// rejected.
    pub replace_oldest: bool,
    /// The maximum for the whole cluster.
    pub total: u64,
}

/// Removes bindings at an administrator's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveBindings {
    /// The address of record.
    pub aor: Aor,
    /// The [`Binding::key`] of the binding to remove, or `None` for all.
    pub key: Option<String>,
    /// The proposer's time.
    pub at: Millis,
}

/// Removes expired bindings from at most [`crate::limits::SWEEP_LIMIT`] addresses of record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepBindings {
    /// Bindings that expire at or before this time are removed.
    pub up_to: Millis,
}
