//! The read-only environment of an engine: options, routing, DNS results and listeners.
//!
//! It also holds what is known about the node and its peers: the memory of calls (`capacity`), the turns of
//! each trunk (`pacer`), `overloads` of media, the `gaps` in our service, and the health of `peers`.

pub(crate) mod capacity;
pub(crate) mod gaps;
pub(crate) mod overloads;
mod pacer;
pub(crate) mod peers;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use holdline_guard::{TenantQuota, TenantQuotas};
use holdline_leg::{LargeRequests, TrunkHosts, WithoutTcp};
use holdline_model::limit::EmergencyRate;
use holdline_model::number::NumberTable;
use holdline_model::{Flow, Format, Millis, Name, Target, Transport, UtcOffset};
use holdline_routing::{
    Addresses, Certificates, Listeners, Names, NoCertificates, NoNames, Routing, Sender, Sources,
    StirKeys, Trunk, TrunkRole,
};

use crate::{CallCapacity, CallOptions};

/// The most probes per second and trunk for legs that could not be moved. Each costs a commit, and they
/// go on for as long as their calls.
const MAX_STRANDED_PROBE_RATE: NonZeroU32 = NonZeroU32::new(100).expect("it is not zero");

/// The most calls per second that a node takes from a dead trunk to the other members of its group.
const MAX_RESCUE_RATE: NonZeroU32 = NonZeroU32::new(200).expect("it is not zero");

/// What an engine must know of the node's media relay.
#[derive(Clone, Debug)]
pub struct MediaRelay {
    /// The same on all nodes.
    pub keys: Arc<holdline_sdp::MediaKeys>,
    /// The UDP ports from which calls are assigned theirs at each address.
    pub ports: std::ops::RangeInclusive<u16>,
}

/// The configuration and lookups that all calls of an engine share.
#[derive(Debug)]
pub(crate) struct Environment {
    pub(crate) options: CallOptions,
    pub(crate) routing: Arc<Routing>,
    /// The number table as of the last time that a call was routed.
    pub(crate) numbers: Arc<NumberTable>,
    pub(crate) names: Arc<dyn Names>,
    pub(crate) certificates: Arc<dyn Certificates>,
    /// `None` means that no call is signed or verified.
    pub(crate) stir: Option<Arc<dyn StirKeys>>,
    /// `None` lets any number of emergency calls bypass limits.
    pub(crate) emergency_rate: Option<Arc<dyn EmergencyRate>>,
    /// `None` means that no call is relayed.
    pub(crate) media: Option<MediaRelay>,
    /// See [`crate::Input::Overloads`].
    pub(crate) overloads: Arc<crate::Overloads>,
    pub(crate) trunks: Arc<holdline_routing::TrunksView>,
    pub(crate) listeners: Arc<Listeners>,
    pub(crate) addresses: Arc<Addresses>,
    /// See [`crate::Input::Revoked`].
    pub(crate) revocations: Arc<std::collections::BTreeMap<holdline_model::Name, u64>>,
    pub(crate) without_tcp: WithoutTcp,
    pub(crate) capacity: Arc<CallCapacity>,
    pub(crate) quotas: Arc<TenantQuotas>,
    pub(crate) utc_offset: UtcOffset,
    /// The duration of a full lease.
    pub(crate) lease: Duration,
    /// When the lease last returned.
    pub(crate) resumed_at: Millis,
    /// When that lapse began, if the engine had slots then.
    pub(crate) lapsed_at: Option<Millis>,
    pub(crate) gaps: gaps::Gaps,
    pub(crate) peers: peers::Peers,
    /// The cluster's format, which decides what may be proposed.
    pub(crate) format: Format,
}

impl Environment {
    /// Creates an environment without DNS results, certificates or listeners.
    pub(crate) fn new(options: CallOptions, routing: Arc<Routing>) -> Self {
        Self {
            options,
            routing,
            numbers: Arc::default(),
            names: Arc::new(NoNames),
            certificates: Arc::new(NoCertificates),
            stir: None,
            emergency_rate: None,
            media: None,
            overloads: Arc::default(),
            trunks: Arc::default(),
            listeners: Arc::default(),
            addresses: Arc::default(),
            revocations: Arc::default(),
            without_tcp: WithoutTcp::default(),
            capacity: Arc::default(),
            quotas: Arc::default(),
            utc_offset: UtcOffset::default(),
            lease: Duration::ZERO,
            resumed_at: Millis::default(),
            lapsed_at: None,
            gaps: gaps::Gaps::default(),
            peers: peers::Peers::default(),
            format: Format::V2,
        }
    }

    /// Returns the lookup of trunk hosts, for validating next hops.
    pub(crate) fn hosts(&self) -> TrunkHosts<'_> {
        TrunkHosts { routing: &self.routing, names: &*self.names, listeners: &self.listeners }
    }

    /// Returns whether an address belongs to a trunk or to the cluster, so that no binding may name it.
    pub(crate) fn is_reserved(&self, ip: std::net::IpAddr) -> bool {
        self.hosts().is_a_trunk(ip) || self.listeners.is_at(ip)
    }

    /// Returns the policy for requests that are too large for UDP.
    pub(crate) fn large(&self) -> LargeRequests<'_> {
        let listeners = &self.listeners;
        let without_tcp = &self.without_tcp;
        LargeRequests { is_on: self.options.large_over_tcp, listeners, without_tcp }
    }

    /// Returns the quota that a request of `tenant` from `trunk` counts toward. A carrier has none.
    pub(crate) fn quota_of(&self, tenant: &Name, trunk: &Name) -> Option<Arc<TenantQuota>> {
        (!self.is_carrier_trunk(trunk)).then(|| self.quotas.of(tenant))
    }

    pub(crate) fn is_carrier_trunk(&self, trunk: &Name) -> bool {
        trunk.as_str() != Target::USERS
            && self.routing.trunk(trunk).is_some_and(|trunk| trunk.role == TrunkRole::Carrier)
    }

    /// Returns the final responses of `trunk` after which the next target is tried.
    pub(crate) fn failover_statuses(&self, trunk: &Name) -> &[u16] {
        let trunk = self.routing.trunk(trunk);
        let own = trunk.and_then(|trunk| trunk.policy.failover_statuses.as_ref());
        own.unwrap_or(&self.options.failover_statuses)
    }

    /// Reserves the time at which a leg of `trunk` may be moved.
    pub(crate) fn reserve_relocation(&self, now: Millis, trunk: &Name) -> Millis {
        self.capacity.relocations.reserve(now, trunk, self.relocation_rate(trunk))
    }

    /// Reserves the time at which a leg of `trunk` that could not be moved may be probed.
    pub(crate) fn reserve_stranded_probe(&self, now: Millis, trunk: &Name) -> Millis {
        let rate = self.relocation_rate(trunk).min(MAX_STRANDED_PROBE_RATE);
        self.capacity.stranded_probes.reserve(now, trunk, rate)
    }

    /// Reserves the time at which a party at `trunk` may be asked whether it is still there.
    pub(crate) fn reserve_question(&self, now: Millis, trunk: &Name) -> Millis {
        self.capacity.questions.reserve(now, trunk, self.relocation_rate(trunk))
    }

    /// Reserves the time at which a call to `trunk` may be rescued.
    pub(crate) fn reserve_rescue(&self, now: Millis, trunk: &Name) -> Millis {
        self.capacity.rescues.reserve(now, trunk, self.relocation_rate(trunk).min(MAX_RESCUE_RATE))
    }

    fn relocation_rate(&self, trunk: &Name) -> NonZeroU32 {
        let own = self.routing.trunk(trunk).and_then(|trunk| trunk.policy.relocation_rate);
        own.unwrap_or(self.options.relocation_rate)
    }

    /// Returns the trunk to which traffic on `flow` belongs.
    pub(crate) fn source(&self, flow: Flow) -> Option<&Trunk> {
        self.routing.source(&self.sender(flow), &*self.names)
    }

    /// Returns the trunks to which traffic on `flow` may belong.
    pub(crate) fn sources(&self, flow: Flow) -> Sources<'_> {
        self.routing.sources(&self.sender(flow), &*self.names)
    }

    /// Describes the sender on `flow`, for matching against trunks.
    pub(crate) fn sender(&self, flow: Flow) -> Sender {
        let secure = flow.transport.is_secure();
        let certificate = if secure { self.certificates.certificate(flow) } else { None };
        let is_browser = matches!(flow.transport, Transport::Ws | Transport::Wss);
        Sender { address: flow.peer.ip(), port: Some(flow.peer.port()), certificate, is_browser }
    }

    /// Assigns a local address to each target, and drops targets that no listener can reach. It also
    /// drops those that a customer's DNS has pointed at a carrier.
    pub(crate) fn reached_from(&self, flow: Flow, targets: Vec<Target>) -> Vec<Target> {
        let reached = targets.into_iter().filter_map(|target| {
            let Flow { transport, peer, .. } = target.flow;
            let trunk = self.routing.trunk(&target.trunk);
            if trunk.is_some_and(|trunk| !self.hosts().may_call(trunk, peer)) {
                return None;
            }
            let allowed = self.routing.local_addresses(&target.trunk);
            let local = self.listeners.address_for(flow.local, transport, peer, allowed)?;
            Some(Target { flow: Flow { local, ..target.flow }.of_trunk(&target.trunk), ..target })
        });
        reached.collect()
    }
}
