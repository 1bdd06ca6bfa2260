//! The limits that apply to a script's call.

use holdline_model::limit::{
    ClassConfig, ConcurrentConfig, LimitAction, LimitConfig, LimitRequest, Match, Operation,
};
use holdline_model::{Millis, NodeId};

use holdline_kit::consensus::{Consensus, one_cps_class};
use holdline_kit::money::cents;

/// The configured limit and its state when the call arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// No limit.
    Free,
    /// The concurrent call limit is reached.
    NoCalls,
    /// Another call has just spent the only token. The next is available one second later.
    NoToken,
    /// Like `NoToken`, but the call is delayed rather than rejected.
    Holds,
    /// This target's trunk is at its concurrent call limit.
    FullTarget(u8),
    /// The tenant is prepaid and has this many cents, each of which pays for one second.
    Prepaid(u8),
}

impl Limit {
    /// Returns whether the call may be rejected, which leaves neither a record nor a CDR.
    pub(crate) const fn may_reject(self) -> bool {
        matches!(self, Self::NoCalls | Self::NoToken | Self::Prepaid(0))
    }

    /// Returns the status of that rejection.
    pub(crate) const fn status(self) -> u16 {
        if matches!(self, Self::Prepaid(_)) { 402 } else { 503 }
    }

    /// Installs the limit in the replicated state.
    pub(crate) fn set(self, tables: &mut Consensus, now: Millis) {
        let config = match self {
            Self::Free => return,
            Self::Prepaid(balance) => {
                tables.set_credit_limit("acme", cents(0));
                return tables.top_up("acme", cents(balance.into()));
            }
            Self::NoCalls => {
                LimitConfig { concurrent: vec![concurrent_limit(None)], ..LimitConfig::default() }
            }
            Self::FullTarget(target) => LimitConfig {
                concurrent: vec![concurrent_limit(Some(target))],
                ..LimitConfig::default()
            },
            Self::NoToken => {
                LimitConfig { class: vec![class(LimitAction::Reject)], ..LimitConfig::default() }
            }
            Self::Holds => {
                LimitConfig { class: vec![class(LimitAction::Delay)], ..LimitConfig::default() }
            }
        };
        tables.limits.set(&config, now).expect("the test's limits are valid");
        let other = LimitRequest {
            operation: Operation::Invite,
            pop: "pop",
            tenant: "acme",
            trunk: "in-0",
            source: [10, 9, 9, 9].into(),
            caller: "other",
            called: "else",
        };
        for node in (1..=3).map(NodeId) {
            tables.limits.tick(node, now);
        }
        if matches!(self, Self::NoToken | Self::Holds) {
            tables.limits.admit_request(NodeId(3), now, &other);
        }
    }
}

fn concurrent_limit(target: Option<u8>) -> ConcurrentConfig {
    let trunk_out = target.map(|target| format!("out-{target}").into());
    let matches = Match { trunk_out: trunk_out.into_iter().collect(), ..Match::default() };
    ConcurrentConfig { name: "full".into(), matches, by: None, calls: 0, status: None }
}

fn class(action: LimitAction) -> ClassConfig {
    ClassConfig { action, max_wait_ms: 10_000, ..one_cps_class() }
}
