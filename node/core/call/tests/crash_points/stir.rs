//! Signed calls. As with ECDSA, no two signatures are equal, so the check of retransmissions catches
//! an owner that signs again.

use std::sync::atomic::{AtomicU64, Ordering};

use holdline_model::{Cause, Millis, NodeId};
use holdline_peer::UaRole;
use holdline_routing::{NumberSet, Rules, Signed, StirKeys, TrunkPolicy, TrunkStir, VerifyTimes};

use super::world::World;

/// The key of one node.
#[derive(Debug)]
pub(crate) struct Keys(AtomicU64);

impl Keys {
    pub(crate) const fn of(node: NodeId) -> Self {
        Self(AtomicU64::new(node.0 << 32))
    }
}

impl StirKeys for Keys {
    fn certificate_url(&self, _: Millis) -> Option<&str> {
        Some("https://certs.example/a.pem")
    }

    fn sign(&self, _: &[u8]) -> Option<Vec<u8>> {
        Some(self.0.fetch_add(1, Ordering::Relaxed).to_be_bytes().into())
    }

    fn verify_times(&self) -> Option<VerifyTimes> {
        None
    }

    fn verify(&self, _: Millis, _: &Signed<'_>) -> Option<Result<(), Cause>> {
        None
    }
}

/// Makes a trunk sign, and gives the caller a number to sign for.
pub(crate) fn signing(policy: TrunkPolicy) -> TrunkPolicy {
    let outbound = Rules {
        caller_ids: Some(NumberSet::default()),
        default_caller_id: Some("+4930555".to_owned()),
        ..Rules::default()
    };
    TrunkPolicy { stir: TrunkStir { sign: true, ..TrunkStir::default() }, outbound, ..policy }
}

/// Checks that every INVITE to a callee was signed.
pub(crate) fn violations(world: &World) -> impl Iterator<Item = String> {
    let callees = world.parties.iter().filter(|party| party.role == UaRole::Callee);
    let unsigned = callees
        .filter_map(|callee| callee.invite())
        .filter(|invite| invite.request.get("Identity").is_empty());
    unsigned.map(|_| "a callee received an unsigned INVITE".to_owned())
}
