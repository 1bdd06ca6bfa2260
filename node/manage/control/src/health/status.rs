//! The status of a node and of the cluster. [`crate::health::rules`] evaluates it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use holdline_api::{ListenerView, TrunkServerView, TrunkView, time};
use holdline_model::{
    CdrRange, ClusterId, Format, Listener, LostCdrs, MemberState, Millis, Name, NodeAddress,
    NodeId, NodeRecord, NodeRole, Roster,
};
use holdline_raft::{CdrCopies, FoundingProblem, Impairment};
use holdline_routing::{TrunkHealth, TrunkState};
use holdline_sip::locate::{LocatedServer, Location};
use holdline_transport::CertificateInfo;

use crate::raft_timing::{RoundTrip, TimerTuning, farthest};

/// A node's own status, available without any I/O.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalStatus {
    /// This node's id.
    pub node: NodeId,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The current Raft term.
    pub term: u64,
    /// Whether this node has applied the entry that forms the cluster.
    pub formed: bool,
    /// Whether a version of the cluster configuration is active on this node.
    pub configured: bool,
    /// What keeps this node and the other members from being one cluster.
    pub founding_problems: Vec<FoundingProblem>,
    /// The first log index since the cluster was restored from a backup; 0 if it never was.
    pub first_index: u64,
    /// Whether the node participates in Raft: it has a log, or was admitted without one.
    pub takes_part: bool,
    /// Whether the node is a voter.
    pub votes: bool,
    /// Whether the leader reports that calls can fail over to this node: it is a voter and is
    /// caught up.
    pub safe: bool,
    /// Whether the node holds its lease. Without it, it must not act for its calls.
    pub lease_held: bool,
    /// The verdict of `/readyz`, which outlasts an election.
    pub is_ready: bool,
    /// Why the node cannot serve calls, according to the leader.
    pub impairment: Option<Impairment>,
    /// The number of entries known to be committed but not yet applied here.
    pub apply_lag: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// Free space on the data directory's file system; `None` if unknown.
    pub disk_free_bytes: Option<u64>,
    /// The node is not ready with less free space than this.
    pub disk_min_free_bytes: u64,
    /// Whether the disk is so full that the node admits no calls.
    pub disk_protected: bool,
    /// Whether the last write and sync of the Raft log succeeded.
    pub log_writable: bool,
    /// The first range of CDRs that the node lacks and that a live member has or may have. It does
    /// not affect `is_ready`.
    pub cdrs_to_fetch: Option<CdrRange>,
    /// The number of slots that the node owns.
    pub slots_owned: usize,
    /// The number of owned slots whose calls are still being recovered.
    pub slots_recovering: usize,
    /// The number of slots that have yet to fail back to this node.
    pub slots_away: usize,
    /// Whether that failback waits for calls with a stream.
    pub is_failback_deferred: bool,
    /// Whether the node has announced itself, serves every slot that it owns, and listens on their
    /// addresses.
    pub sip_open: bool,
    /// Whether the host names of the trunks have been looked up once since the node started.
    pub names_looked_up: bool,
    /// The number of virtual IPs that the node should hold but could not bind.
    pub addresses_missing: usize,
    /// The number of its virtual IPs that are also in use on another host.
    pub addresses_elsewhere: usize,
    /// Whether the node is draining or drained.
    pub draining: bool,
    /// Whether the node is shutting down.
    pub stopping: bool,
}

/// The cluster's status as seen by one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The cluster's name.
    pub cluster: Name,
    /// The cluster's random ID; `None` until the reporting node belongs to a cluster.
    pub cluster_id: Option<ClusterId>,
    /// What keeps the reporting node and the other members from being one cluster.
    pub founding_problems: Vec<FoundingProblem>,
    /// The active storage and wire format.
    pub format: Format,
    /// The node that reports this status.
    pub served_by: NodeId,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The current Raft term.
    pub term: u64,
    /// The index of the last entry known to be committed.
    pub committed_index: u64,
    /// The index of the last entry applied by the reporting node.
    pub applied_index: u64,
    /// Whether the cluster has been formed.
    pub formed: bool,
    /// Whether the cluster has a configuration.
    pub configured: bool,
    /// The total number of slots.
    pub slots: usize,
    /// All members, alive or not, ordered by id.
    pub members: Vec<MemberStatus>,
    /// Which members have which CDRs.
    pub cdr_copies: CdrCopies,
    /// The ranges of CDRs that the cluster has recorded as lost.
    pub lost_cdrs: Vec<LostCdrs>,
    /// Why slot moves keep being rejected. Only the leader reports this.
    pub rejected_moves: Option<String>,
    /// Nodes that have joined, are expected, or were removed.
    pub roster: Roster,
    /// Measured round-trip times between nodes.
    pub round_trips: Vec<RoundTrip>,
    /// What the reporting node's election and lease timers are tuned for.
    pub times: TimerTuning,
    /// Recent membership changes requested through the reporting node, oldest first.
    pub changes: Vec<MemberChangeStatus>,
}

/// A requested membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberChangeStatus {
    /// When it was requested.
    pub at: Millis,
    /// A description of the change.
    pub change: String,
    /// `in progress`, `done`, or the error.
    pub outcome: String,
}

impl ClusterStatus {
    /// Replaces this node's view of which members are alive with the health verdict's.
    #[must_use]
    pub fn with_down(mut self, down: &[NodeId]) -> Self {
        self.members.iter_mut().for_each(|member| member.alive = !down.contains(&member.node));
        self
    }

    /// Returns whether the cluster is one node that never had another member. It is not expected
    /// to survive a failure.
    #[must_use]
    pub fn is_standalone(&self) -> bool {
        let [only] = self.members.as_slice() else { return false };
        let mut known = self.roster.entries.iter();
        known.all(|entry| entry.node == only.node || entry.state == MemberState::Expected)
    }

    /// Returns the longest known round trip between two voters.
    #[must_use]
    pub fn farthest(&self) -> Option<RoundTrip> {
        let votes = |node| self.members.iter().any(|member| member.node == node && member.voter);
        farthest(&self.round_trips, votes)
    }
}

/// The maximum lag, in log entries, of a follower that counts as caught up.
pub(crate) const CAUGHT_UP: u64 = 1_000;

/// One member's status as seen by the reporting node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member's id.
    pub node: NodeId,
    /// The member's PoP.
    pub pop: Name,
    /// Whether the member counts towards the quorum.
    pub voter: bool,
    /// Full node or witness.
    pub role: NodeRole,
    /// The address for inter-node RPC.
    pub rpc: NodeAddress,
    /// Whether calls can fail over to the member: it is a voter and is caught up.
    pub safe: bool,
    /// Whether the member is alive, according to the leader's heartbeats or, on other nodes, to
    /// gossip. An impaired member does not count as alive.
    pub alive: bool,
    /// Why the member cannot serve calls although it is running.
    pub impairment: Option<Impairment>,
    /// The record that the member announced at startup; `None` if it never has.
    pub record: Option<NodeRecord>,
    /// The newest format that the member supports; `None` if unknown.
    pub reads: Option<Format>,
    /// The member's replication lag in log entries; `None` if unknown.
    pub log_lag: Option<u64>,
    /// The number of slots that the member owns.
    pub slots_owned: usize,
    /// The number of slots whose preferred owner it is.
    pub slots_preferred: usize,
    /// The number of active calls that it owns.
    pub calls: usize,
    /// How many of `calls` are not answered yet.
    pub ringing: usize,
    /// While it is draining, the calls that use an address that it holds.
    pub calls_at_address: crate::CallsAtAddress,
    /// The kind of traffic from the member that does not arrive although the member is up.
    pub lost: Option<LostMessages>,
}

/// A kind of inter-node traffic that is being lost, typically because a firewall allows only one
/// protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostMessages {
    /// Gossip, over UDP.
    Gossip,
    /// RPC, over TCP.
    Rpc,
}

/// The status of a SIP listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerStatus {
    /// The transport and address.
    pub listener: Listener,
    /// The address's preferred owner.
    pub preferred_owner: NodeId,
    /// The node that currently holds the address, if any.
    pub owner: Option<NodeId>,
    /// Whether the listener is open on the reporting node.
    pub is_open_here: bool,
    /// Open connections on the reporting node; `None` for UDP, or if the listener is not open
    /// there.
    pub connections: Option<usize>,
}

/// A certificate loaded by this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificate {
    /// The file that it was loaded from.
    pub path: PathBuf,
    /// The trunk that it is presented to; `None` for the listeners' default certificate.
    pub trunk: Option<String>,
    /// The parsed contents.
    pub contents: CertificateInfo,
}

/// The error in [`TrunkStatus::resolves_to`] until the first lookup has finished.
pub(crate) const NOT_RESOLVED_YET: &str = "not resolved yet";

/// A trunk's status as seen by one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrunkStatus {
    pub name: Name,
    /// The tenant of calls that arrive from the trunk.
    pub tenant: Name,
    pub role: holdline_routing::TrunkRole,
    /// The configured destination: an IP address or a host name.
    pub address: String,
    /// The result of resolving the host name; `None` for an IP address.
    pub resolves_to: Option<Result<Arc<Location>, String>>,
    /// Whether the trunk is monitored with OPTIONS pings.
    pub is_probed: bool,
    /// The trunk's health; `None` just after startup.
    pub health: Option<TrunkHealth>,
    /// The calls that an administrator has stopped, if any.
    pub disabled: Option<holdline_model::TrunkDirection>,
    /// When an administrator stopped the calls to the trunk, if they are stopped.
    pub disabled_since: Option<Millis>,
    /// The cluster's registrations with the carrier.
    pub registrations: Vec<holdline_api::TrunkRegistrationView>,
}

impl From<&ListenerStatus> for ListenerView {
    fn from(status: &ListenerStatus) -> Self {
        Self {
            address: status.listener.addr,
            advertised: status.listener.advertised,
            contact_host: status
                .listener
                .contact_host
                .as_ref()
                .or(status.listener.via_host.as_ref())
                .map(Name::to_string),
            transport: status.listener.transport.into(),
            preferred_owner: status.preferred_owner.0,
            owner: status.owner.map(|node| node.0),
            open_here: status.is_open_here,
            connections: status.connections,
        }
    }
}

impl From<&TrunkStatus> for TrunkView {
    fn from(status: &TrunkStatus) -> Self {
        let health = status.health.as_ref();
        let current = health.map(|health| &health.state);
        let is_unresolved = matches!(status.resolves_to, Some(Err(_)));
        let state = match (status.disabled_since, current) {
            // The replicated flag is authoritative; the local health may not reflect it yet.
            (Some(_), _) => holdline_api::TrunkState::Disabled,
            (None, Some(TrunkState::Unusable(_))) => holdline_api::TrunkState::Unusable,
            // A trunk without an address receives no calls, whatever its health.
            (None, _) if is_unresolved => holdline_api::TrunkState::Down,
            (None, Some(TrunkState::Down { .. })) => holdline_api::TrunkState::Down,
            (None, Some(TrunkState::Recovering(_))) => holdline_api::TrunkState::Recovering,
            (None, Some(TrunkState::Disabled)) => holdline_api::TrunkState::Disabled,
            (None, Some(TrunkState::Up) | None) => holdline_api::TrunkState::Up,
        };
        let (down_until, unusable_cause) = match current {
            Some(TrunkState::Down { until }) => (*until, None),
            Some(TrunkState::Unusable(cause)) => (None, Some(cause.to_string())),
            Some(TrunkState::Up | TrunkState::Recovering(_) | TrunkState::Disabled) | None => {
                (None, None)
            }
        };
        Self {
            name: status.name.clone(),
            tenant: status.tenant.clone(),
            role: status.role.into(),
            address: status.address.clone(),
            resolves_to: match &status.resolves_to {
                Some(Ok(location)) => servers(location),
                Some(Err(_)) | None => Vec::new(),
            },
            lookup_error: status
                .resolves_to
                .as_ref()
                .and_then(|found| found.as_ref().err().cloned()),
            unusable_cause,
            state,
            down_until: down_until.map(time::format),
            disabled: status.disabled,
            disabled_since: status.disabled_since.map(time::format),
            probed: status.is_probed,
            prober: health.and_then(|health| health.prober).map(|node| node.0),
            reachability: health.map(|health| health.reachability).unwrap_or_default().into(),
            latency_ms: health.and_then(|health| health.latency_ms),
            calls: health.map_or(0, |health| health.calls),
            registrations: status.registrations.clone(),
        }
    }
}

fn servers(location: &Location) -> Vec<TrunkServerView> {
    let view = |priority: usize, server: &LocatedServer| TrunkServerView {
        server: server.name.clone(),
        transport: server.transport.into(),
        addresses: server.addresses.iter().map(|ip| SocketAddr::new(*ip, server.port)).collect(),
        priority,
        weight: server.weight,
    };
    let groups = location.groups.iter().zip(1_usize..);
    groups
        .flat_map(|(group, priority)| group.iter().map(move |server| view(priority, server)))
        .collect()
}

#[cfg(test)]
mod tests {
    use holdline_model::{Millis, Name};

    use super::{TrunkStatus, TrunkView};

    #[test]
    fn unresolved_trunk_is_down_unless_it_is_disabled() {
        let mut status = TrunkStatus {
            name: Name::from("carrier"),
            tenant: Name::from("default"),
            role: holdline_routing::TrunkRole::Carrier,
            address: "nope.invalid".to_owned(),
            resolves_to: Some(Err("no DNS records found".to_owned())),
            is_probed: false,
            health: None,
            disabled: None,
            disabled_since: None,
            registrations: Vec::new(),
        };
        assert_eq!(TrunkView::from(&status).state.as_str(), "down");
        status.disabled_since = Some(Millis(1_000));
        assert_eq!(TrunkView::from(&status).state.as_str(), "disabled");
    }
}
