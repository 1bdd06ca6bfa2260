//! Outages: periods in which the switch may have missed a BYE.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{CallRecord, Keyed, Keyspace, LegRecord, Millis, SlotId};

/// When the cluster was last known to serve its calls, and its recent outages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceHistory {
    /// The time of the last [`crate::Command::InService`].
    pub in_service_at: Millis,
    /// The most recent outages, oldest first. At most [`crate::limits::MAX_OUTAGES`].
    pub outages: Vec<Outage>,
}

impl Keyed for ServiceHistory {
    const KEYSPACE: Keyspace = Keyspace::ServiceHistory;
}

/// A period in which calls may have been hung up unnoticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The last time at which a BYE would certainly have been received.
    pub since: Millis,
    /// The time at which the slots had a live owner again.
    pub until: Millis,
    /// The slots whose owner or address was out of service, or `None` if the whole cluster was out.
    pub slots: Option<Vec<SlotId>>,
    /// The addresses that no node took over. Calls of any slot can have legs there.
    pub addresses: Vec<SocketAddr>,
}

impl Outage {
    /// Returns whether an answered call may have ended during this outage, and has not been shown
    /// to be up since.
    #[must_use]
    pub fn affects(&self, record: &CallRecord) -> bool {
        let Some(answer) = record.answer.as_ref().filter(|_| record.end.is_none()) else {
            return false;
        };
        let addresses = record.legs.iter().flat_map(LegRecord::local_addresses);
        self.covers(record.call.slot, addresses, answer.verified_at)
    }

    /// Like [`Self::affects`], for an active call whose legs have these local addresses.
    #[must_use]
    pub fn covers(
        &self,
        slot: SlotId,
        mut addresses: impl Iterator<Item = SocketAddr>,
        verified_at: Millis,
    ) -> bool {
        let is_covered = self.slots.as_ref().is_none_or(|slots| slots.contains(&slot))
            || addresses.any(|address| self.addresses.contains(&address));
        is_covered && verified_at < self.until
    }
}
