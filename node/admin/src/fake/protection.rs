//! Bans and heavy hitters of the fake cluster.

use std::net::IpAddr;

use async_trait::async_trait;
use holdline_call::Allowed;
use holdline_guard::LeaseStatus;
use holdline_guard::{
    Ban, BanError, BanReason, BanScope, GateCounts, HeavyHitter, LeasedTokenCounts, MinDelays,
    OverloadState,
};
use holdline_guard::{TopDimension, TopList};
use holdline_model::{Cidr, NodeId};

use super::{Fake, START};
use crate::cluster_api::{BanRequest, ClusterApiError, ProtectionApi, ProtectionStatus};

/// A scripted rate-limit decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FakeTokens {
    Here,
    Pending,
    Spent,
}

fn counts() -> LeasedTokenCounts {
    let whole = holdline_model::limit::Tokens::whole;
    let (granted, taken, left, returned) = (whole(20), whole(11), whole(6), whole(3));
    LeasedTokenCounts { granted, taken, returned, rejected: whole(1), left }
}

/// A trusted prefix, which cannot be banned.
pub const TRUSTED: &str = "192.0.2.0/24";

#[async_trait]
impl ProtectionApi for Fake {
    fn protection(&self) -> ProtectionStatus {
        ProtectionStatus {
            node: NodeId(1),
            now: START,
            overload: OverloadState::Limited { per_second: 450 },
            load: MinDelays {
                queue_ns: 21_000_000,
                dropped: 0,
                decided: 45,
                lag_ns: 1_000_000,
                commit_ns: 4_000_000,
            },
            calls: GateCounts { admitted: 1_000, rejected: 20, emergencies: 1 },
            sources: 12,
            max_sources: 65_536,
            bans: self.banned.lock().len(),
            leases: vec![LeaseStatus { class: "phones".into(), counts: counts(), is_valid: true }],
        }
    }

    fn allow(&self, _source: IpAddr, _again: bool) -> Allowed {
        let throttled = |retry_after_ms| {
            let class = "operators".into();
            holdline_call::Throttled { class, status: 503, retry_after_ms }
        };
        let mut tokens = self.tokens.lock();
        match tokens.pop_front() {
            None | Some(FakeTokens::Here) => Allowed::Pass,
            Some(FakeTokens::Pending) => Allowed::Wait(throttled(1_000)),
            Some(FakeTokens::Spent) => Allowed::Rejected(throttled(2_400)),
        }
    }

    fn top(&self, dimension: TopDimension, limit: usize, here: bool) -> TopList {
        let keys = match dimension {
            TopDimension::Sources => ["198.51.100.7", "192.0.2.1"],
            TopDimension::Tenants => ["acme", "default"],
            TopDimension::Callers | TopDimension::Destinations => ["+4969100", "+4969200"],
        };
        let items = keys.into_iter().zip([90, 10]);
        let items =
            items.map(|(key, count)| HeavyHitter { key: key.to_owned(), count }).take(limit);
        let nodes = if here { 1 } else { 3 };
        TopList { items: items.collect(), over_ms: 42_000, total: 120, error: 1, nodes }
    }

    fn bans(&self) -> Vec<Ban> {
        let blocks = self.banned.lock();
        blocks.iter().map(|block| ban(*block, 60_000, BanScope::New)).collect()
    }

    async fn ban(&self, request: BanRequest) -> Result<Ban, ClusterApiError> {
        let BanRequest { block, for_ms, scope } = request;
        let allowed: Cidr = TRUSTED.parse().unwrap();
        if allowed.overlaps(&block) {
            return Err(BanError::Allowed { block, allowed }.into());
        }
        self.banned.lock().insert(block);
        Ok(ban(block, for_ms, scope))
    }

    async fn lift_ban(&self, block: Cidr) -> Result<(), ClusterApiError> {
        let known = self.banned.lock().remove(&block);
        if known { Ok(()) } else { Err(BanError::Unknown { block }.into()) }
    }
}

fn ban(block: Cidr, for_ms: u64, scope: BanScope) -> Ban {
    let (until, reason) = (START.plus_ms(for_ms), BanReason::Operator);
    Ban { block, until, at: START, by: NodeId(1), reason, scope, lifted: false }
}
