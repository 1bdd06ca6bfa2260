//! The cluster's registration with a carrier (RFC 3261 section 10.2).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Epoch, Flow, Incarnation, Keyed, Keyspace, Millis, Name, SlotId};

/// Identifies a registration. It survives the renaming of its trunk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RegistrationId {
    /// A hash of the address of record and of the carrier's address.
    pub account: u64,
    /// The PoP that has this registration, or `None` if the cluster has only one.
    pub pop: Option<Name>,
}

impl RegistrationId {
    /// Returns the key under which the registration is stored.
    #[must_use]
    pub fn key(&self) -> Vec<u8> {
        [&self.account.to_be_bytes(), self.pop.as_deref().unwrap_or_default().as_bytes()].concat()
    }
}

/// Everything that a successor needs to continue a registration, or to remove it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkRegistration {
    pub id: RegistrationId,
    /// The name of the trunk when the last request was sent.
    pub trunk: Name,
    /// The number of committed changes.
    pub version: u64,
    /// The last REGISTER as sent. The next one has its Call-ID and the following CSeq number.
    pub request: Bytes,
    /// The flow on which it was sent.
    pub flow: Flow,
    /// The run of the node that held the flow's local address. A connection ends with that run.
    pub holder: Incarnation,
    /// The position of `request` in its exchange, in which challenges and 423 responses cause further
    /// requests. It starts at 1, and is 0 once the exchange is over.
    pub round: u8,
    /// When `request` was proposed or, once the exchange is over, when the next one starts.
    pub at: Millis,
    /// When the carrier's binding expires, if there is one.
    pub expires_at: Option<Millis>,
    /// The carrier's Min-Expires in seconds, or 0 if it has sent none.
    pub min_expires_s: u32,
    /// The number of consecutive exchanges that have failed.
    pub failures: u32,
    /// Why the last exchange failed, if it did.
    pub failure: Option<String>,
}

impl TrunkRegistration {
    /// Returns whether the carrier has a binding.
    #[must_use]
    pub fn is_registered(&self, now: Millis) -> bool {
        self.expires_at.is_some_and(|at| at > now)
    }
}

impl Keyed for TrunkRegistration {
    const KEYSPACE: Keyspace = Keyspace::TrunkRegistrations;
}

/// Stores the next version of a registration. Committed before its REGISTER is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTrunkRegistration {
    /// The slot that the registration belongs to.
    pub slot: SlotId,
    /// The epoch in which the proposer owns the slot. Apply rejects any other epoch.
    pub epoch: Epoch,
    /// The new record. Its version must be the stored one plus one.
    pub record: TrunkRegistration,
    /// Whether the record is deleted instead, because the binding has been removed.
    pub is_over: bool,
}
