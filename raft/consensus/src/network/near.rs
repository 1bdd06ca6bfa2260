//! The members that are near, and take [direct calls](holdline_rpc::DirectChannel): appends and proposals go to them so.
//!
//! A member is found to be one by a direct probe that it answers, which a program of before does not. Whatever fails
//! makes it an ordinary one until the next. Far members always are: a handshake would add round trips to each failover.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdline_model::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::network::exchange::ExchangePool;
use crate::network::peers::Peers;
use crate::network::wire::{Propose, ProposeAnswer};

/// By address: they come from the membership only. A field lock.
#[derive(Debug, Default)]
pub(crate) struct NearMembers(Mutex<HashMap<SocketAddr, (ProposalStreams, Arc<Semaphore>)>>);

pub(super) type ProposalStreams = ExchangePool<Propose, ProposeAnswer>;

/// The longest round trip to a near member.
const NEAR: Duration = Duration::from_millis(5);

/// Direct calls for proposals to one member. Further writes in flight share HTTP/2: a leader that stalls is not to get a
/// handshake for each.
const PROPOSAL_CALLS: usize = 4;

impl NearMembers {
    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        self.lock().contains_key(&address)
    }

    /// Its direct calls for proposals, and the turn to use one; nothing if all are in use.
    pub(super) fn proposals(
        &self,
        address: SocketAddr,
    ) -> Option<(ProposalStreams, OwnedSemaphorePermit)> {
        let all = self.lock();
        let (streams, turns) = all.get(&address)?;
        Some((streams.clone(), Arc::clone(turns).try_acquire_owned().ok()?))
    }

    pub(crate) fn remove(&self, address: SocketAddr) {
        self.lock().remove(&address);
    }

    /// Keeps those with these addresses.
    pub(crate) fn retain(&self, is_kept: impl Fn(SocketAddr) -> bool) {
        self.lock().retain(|address, _| is_kept(*address));
    }

    pub(crate) fn count(&self) -> usize {
        self.lock().len()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<SocketAddr, (ProposalStreams, Arc<Semaphore>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A member has answered within `round_trip`: finds out whether it takes direct calls, if that is near. Cancel-safe.
pub(crate) async fn try_out(
    peers: &Peers,
    node: NodeId,
    address: SocketAddr,
    round_trip: Duration,
) {
    if round_trip > NEAR || peers.near().contains(address) {
        return;
    }
    if peers.direct(address).probe(peers.envelope(node, ())).await.is_ok() {
        let turns = Arc::new(Semaphore::new(PROPOSAL_CALLS));
        peers.near().lock().insert(address, (ExchangePool::new(), turns));
    }
}
