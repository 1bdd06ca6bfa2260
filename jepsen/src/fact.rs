//! The `value` types of history entries, written by the runner and read by the checkers.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::history::History;

/// The [`Run::world`] of a run whose nodes are sites.
pub const SITES: &str = "sites";

/// `run`: the parameters of the run. It is the first entry of every history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The name of the system under test: `holdline` or `kamailio`.
    pub system: String,
    pub workloads: Vec<String>,
    /// The fault schedule, with one name per injection.
    pub planned: Vec<String>,
    /// The call phases that every fault must hit.
    pub phases: Vec<String>,
    pub seed: u64,
    /// The command that repeats the run.
    pub command: String,
    /// The commit that was tested.
    pub commit: String,
    /// Start time (RFC 3339).
    pub started: String,
    /// `lan` (network namespaces), [`SITES`] or `loopback`.
    pub world: String,
    /// The callers' SIP transport, such as `udp`.
    pub transport: String,
    /// The number of nodes.
    pub nodes: u64,
    /// Faults that were unavailable on this machine, each with the reason.
    pub skipped: Vec<String>,
    /// Checkers that must not be idle.
    pub checkers: Vec<String>,
    /// The deliberately injected bug, if any.
    pub mutant: Option<String>,
}

/// `config-write`, `config-read`: an operation on the cluster configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFact {
    /// The node that receives the request.
    pub via: u64,
    /// Uniquely identifies the document; 0 is the initial configuration.
    pub mark: u64,
    /// The version precondition of a write.
    pub expected: Option<u64>,
    /// The version that was written or read.
    pub version: u64,
    /// For a read: the marks found in the active trunk, limit and retention.
    pub parts: Vec<u64>,
    /// For a write: the active version, just afterwards, on each node that the response reported as
    /// up to date.
    pub acting: Vec<u64>,
}

/// `inject`: the nemesis starts a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inject {
    /// The fault's sequence number in the run.
    pub id: u64,
    /// The fault's name.
    pub fault: String,
    /// The targeted nodes.
    pub targets: Vec<u64>,
    /// The leader at the time of injection.
    pub leader: Option<u64>,
}

/// `effect`: whether a fault took effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// The id from [`Inject`].
    pub id: u64,
    pub took_effect: bool,
    /// The observation that supports `took_effect`.
    pub evidence: String,
}

/// `heal`, `healed`: the nemesis starts or finishes healing a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heal {
    /// The id from [`Inject`].
    pub id: u64,
}

/// `converged`: whether the cluster recovered fully within the time limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Converged {
    /// The id of the preceding fault; `None` at the end of the run.
    pub after: Option<u64>,
    pub ok: bool,
    /// Time spent waiting.
    pub ms: u64,
    /// The condition that was still unmet; empty on success.
    pub missing: String,
}

/// `aborted`: the harness could not complete the run, so the history is incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted {
    /// The step that failed, and why.
    pub error: String,
}

impl Aborted {
    /// Returns the entry of a history, if its run was aborted.
    #[must_use]
    pub fn of(history: &History) -> Option<Self> {
        history.facts("aborted").next().map(|(_, aborted)| aborted)
    }
}

/// `slots`: slot ownership as reported by one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    pub node: u64,
    /// Slot, owner, epoch.
    pub slots: Vec<(u64, u64, u64)>,
}

/// `acting`: a sample of a node's lease and slot metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acting {
    pub node: u64,
    /// Whether the node holds its lease.
    pub lease: bool,
    /// The number of slots that the node serves.
    pub slots: u64,
    /// When the request was sent, in nanoseconds since the start of the run.
    pub requested_at: u64,
}

/// `health`: a node's verdict on the cluster's health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthClaim {
    pub node: u64,
    /// Whether the verdict was green, or had only reasons that do not concern the nodes.
    pub green: bool,
    pub failure_tolerance: u64,
    /// When the request was sent, in nanoseconds since the start of the run.
    pub requested_at: u64,
}

/// `out`: for the whole of an interval, a node could not have replaced a failed one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub node: u64,
    /// What was wrong with the node.
    pub why: String,
    /// The start of the interval, in nanoseconds since the start of the run.
    pub from: u64,
    /// The end of the interval. The outage may have lasted longer.
    pub until: u64,
    /// How long the cluster may take to notice.
    pub detection_ms: u64,
}

/// `resources`: the resource usage of a node's process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    pub node: u64,
    /// `before` or `after`.
    pub when: String,
    /// Resident set size.
    pub rss_kib: u64,
    /// Open file descriptors.
    pub fds: u64,
    /// The number of calls that the node lists.
    pub calls: u64,
}

/// `usage`: the resources of a node and its child processes, after a round of a soak.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub node: u64,
    /// The node's process, which a restart replaces.
    pub pid: u32,
    pub rss_kib: u64,
    pub fds: u64,
    pub threads: u64,
    /// The size of the newest snapshot, or 0 if there is none.
    pub snapshot_kib: u64,
}

/// `final`: a node's state at the end of the run, which must be equal on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Final {
    pub node: u64,
    /// The applied log index.
    pub applied: u64,
    pub active_calls: u64,
    /// Active calls and tombstones.
    pub call_records: u64,
    /// Slot, owner, epoch.
    pub slots: Vec<(u64, u64, u64)>,
    /// The ids of all CDRs, in order.
    pub cdrs: Vec<String>,
    /// A hash of the contents of all CDRs.
    pub digest: String,
    /// Nodes that are drained.
    pub drained: Vec<u64>,
}

/// `replicas`: the result of a replica check at the end of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicas {
    /// Whether a check that began after the last fault found all members equal.
    pub agreed: bool,
    /// The differences that the cluster reported, or why it made no comparison.
    pub detail: String,
}

/// `cdr-page`: a page received by the CDR consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrPageFact {
    /// The node that served the page.
    pub node: u64,
    /// The cursor in the request.
    pub after: Option<String>,
    /// The CDR ids in the response.
    pub ids: Vec<String>,
}

/// `call`: a call attempt. Invocation and completion carry the same value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallFact {
    /// The called number, which identifies the call in all ledgers.
    pub number: String,
    /// The call's phase when the fault is injected, or `background`.
    pub phase: String,
    /// The node whose SIP address is called.
    pub via: u64,
    /// `answered` or `canceled`.
    pub expect: String,
    /// The id of the fault that the call was placed for.
    pub fault_id: Option<u64>,
}

/// `api-call`: a `POST /v1/calls` with its retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiCallFact {
    /// The party that is called first. It is also the idempotency key.
    pub number: String,
    /// The party that is dialed after the answer.
    pub party: String,
    /// The call id in the 201.
    pub id: Option<String>,
}

/// `inbound-call`: the caller calls a number that belongs to the application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboundCallFact {
    pub number: String,
    /// The party that the application dials.
    pub party: String,
}

/// `menu`: the caller calls an application, and sends it digits by INFO.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MenuFact {
    pub number: String,
    /// The keys in the order in which they are sent. No two are equal.
    pub keys: String,
}

/// `rescue`: the server of a call was killed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescueFact {
    pub number: String,
    /// The call's dialogs at the other server before the caller hung up, and long after that.
    pub connected: usize,
    pub left_open: usize,
    /// Whether the caller had received a BYE.
    pub is_hung_up: bool,
}

/// The tenants of the `recordings` workload.
pub const CONFERRING_TENANTS: [&str; 2] = ["red", "blue"];

/// The tenant whose calls use the smaller features in the workload `all`.
pub const FEATURE_TENANT: &str = "features";

/// `participant`: an answered call to a conference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParticipantFact {
    pub tenant: String,
    /// The time of its answer, and the time at which it hung up.
    pub from_ms: u64,
    pub until_ms: u64,
    /// Whether the switch had ended or lost it by then.
    pub was_disconnected: bool,
    /// The packets that it received with its tenant's tone, and with that of the other tenant.
    pub own_packets: u64,
    pub foreign_packets: u64,
}

/// `listed`: a conference or a recording that the API has listed to a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedFact {
    pub tenant: String,
    pub owner: String,
    pub id: String,
    pub is_conference: bool,
    /// The participants, or the recorded call.
    pub calls: Vec<String>,
    pub is_over: bool,
    /// Whether it is a completed recording with audio.
    pub has_audio: bool,
    /// Whether all calls have ended.
    pub is_final: bool,
}

/// `access`: a tenant's request for a conference or a recording.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessFact {
    pub tenant: String,
    pub owner: String,
    /// The method and the path.
    pub request: String,
    /// `None` if there was no response.
    pub status: Option<u16>,
}

/// `fetch`: a request that the application has received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchFact {
    /// The `webhook-id`.
    pub id: String,
    pub path: String,
    pub body: String,
}

/// A way in which events are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Channel {
    Webhook,
    Callback,
    Stream,
}

/// `event`: one delivery of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventFact {
    pub channel: Channel,
    /// The `webhook-id` without its time, or the `id` in the stream.
    pub id: String,
    pub body: String,
    /// Whether the receiver responded with 2xx.
    pub accepted: bool,
}

/// `limit`: a rate limit was set on a class of calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// The prefix of the class's called numbers.
    pub prefix: String,
    /// The limit in CPS.
    pub rate: u64,
    /// The token bucket's capacity, in calls.
    pub burst: u64,
}

/// `sink-ahead`: before a fault, a sink's destination has CDRs that its cursor has not passed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkAhead {
    /// The [`Inject::id`] of the fault that follows.
    pub fault: u64,
    pub sink: String,
    pub cursor: String,
    /// The newest CDR in the destination.
    pub stored: String,
}

/// `sink-content`: the CDRs in a sink's destination at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkContent {
    pub sink: String,
    /// Whether a repeat is an error.
    pub exactly_once: bool,
    /// The sink's filter.
    pub answered_only: bool,
    pub ids: Vec<String>,
}

/// `media-leg`: the audio address that one party of an answered call was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaLeg {
    /// The called number.
    pub number: String,
    /// An IP address and the port for RTP. RTCP uses the next port.
    pub address: String,
    /// When the caller received the 200, in nanoseconds since the start of the run.
    pub from: u64,
    /// The last time at which the call was certainly active.
    pub until: u64,
}

/// `media-sockets`: the state of all relays while the cluster is converged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaSockets {
    /// Whether all calls have ended.
    pub is_final: bool,
    /// The RTP addresses of the calls that were active throughout the sample.
    pub active: Vec<String>,
    pub relays: Vec<RelaySockets>,
}

/// The state of one node's relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelaySockets {
    pub node: u64,
    /// The IP address that the node holds in a converged cluster.
    pub holds: String,
    /// The local addresses of the relay's UDP sockets.
    pub bound: Vec<String>,
    /// The value of `holdline_media_sessions`, or `None` if the node does not export it.
    pub sessions: Option<u64>,
}

impl MediaSockets {
    /// Describes each socket that is missing, at the wrong node, or left over.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for RelaySockets { node, holds, bound, sessions } in &self.relays {
            let is_held = |address: &str| {
                address
                    .parse::<SocketAddr>()
                    .is_ok_and(|address| address.ip().to_string() == *holds)
            };
            for address in
                self.active.iter().filter(|address| is_held(address) && !bound.contains(address))
            {
                problems.push(format!("node {node} has not bound {address} of an active call"));
            }
            for address in bound.iter().filter(|address| self.is_final || !is_held(address)) {
                let why =
                    if self.is_final { "all calls have ended" } else { "it is not the holder" };
                problems.push(format!("node {node} has bound {address}, but {why}"));
            }
            if self.is_final && *sessions != Some(0) {
                problems.push(format!("node {node} reports {sessions:?} sessions at the end"));
            }
        }
        let is_relayed = |address: &str| {
            self.relays.iter().any(|relay| address.starts_with(&format!("{}:", relay.holds)))
        };
        let direct = self.active.iter().filter(|address| !is_relayed(address));
        problems.extend(direct.map(|address| format!("{address} is not an address of a relay")));
        problems
    }
}

/// `prepaid`: a tenant was made prepaid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepaid {
    pub tenant: String,
    /// The highest price of one billing increment.
    pub increment: String,
}

/// `top-up`: a payment by a client. `ledger`: one that the cluster lists at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopUpFact {
    /// The idempotency key.
    pub key: String,
    pub amount: String,
}

/// `hostile`: the run has a hostile customer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostileRun {
    pub tenant: String,
    /// The trunk of the carrier that keeps a ledger.
    pub carrier: String,
    /// Every barred number contains one of these sequences of digits.
    pub barred: Vec<String>,
    /// The digits of the caller ID that the customer does not own.
    pub foreign: String,
}

/// A feature that the hostile customer abuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trick {
    /// The caller has no tag and a Contact at the carrier, and the callee sends a re-INVITE.
    TaglessCaller,
    /// The same with the roles exchanged.
    TaglessCallee,
    /// The phone registers a Contact at the carrier, and is called.
    RegisterAtCarrier,
    /// A T.38 stream is aimed at the carrier's SIP port, and the other party sends SIP through it.
    FaxAtCarrier,
    /// The same with an audio stream.
    RtpAtCarrier,
    /// The callee responds with 302.
    Redirect,
    /// A script dials ten premium numbers at once.
    ParallelDial,
    /// A script redirects to itself, or dials again and again.
    ScriptLoop,
    /// The API places the call, and its status callback fails or hangs.
    FailingCallback,
    /// The offer gives a static payload type another name.
    OddRtpmap,
    /// The caller does not acknowledge the answer.
    NoAck,
    /// A CANCEL races with the answer.
    CancelRace,
    /// A BYE in the early dialog races with the answer.
    ByeRace,
    /// The caller waits for the media timeout.
    Silence,
    /// Each of the customer's parties transfers the other end.
    Refer,
    /// The caller sends re-INVITEs as fast as it can.
    ReinviteStorm,
    /// The number is one of the customer's, and is forwarded to a premium or barred number.
    NumberForward,
    /// The number is barred, and is dialed in one of seven spellings.
    Barred,
    /// The number is that of a satellite phone, which no barring names, but the customer may not call.
    Satellite,
    /// The caller ID belongs to another party.
    ForeignCallerId,
    /// The Call-ID and the display name have several kilobytes.
    HugeHeaders,
    /// The phone calls instead of the PBX.
    FromPhone,
}

impl Trick {
    pub const ALL: [Self; 22] = [
        Self::TaglessCaller,
        Self::TaglessCallee,
        Self::RegisterAtCarrier,
        Self::FaxAtCarrier,
        Self::RtpAtCarrier,
        Self::Redirect,
        Self::ParallelDial,
        Self::ScriptLoop,
        Self::FailingCallback,
        Self::OddRtpmap,
        Self::NoAck,
        Self::CancelRace,
        Self::ByeRace,
        Self::Silence,
        Self::Refer,
        Self::ReinviteStorm,
        Self::NumberForward,
        Self::Barred,
        Self::Satellite,
        Self::ForeignCallerId,
        Self::HugeHeaders,
        Self::FromPhone,
    ];
}

/// `attempt`: a call of the hostile customer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptFact {
    /// Counts from 1. Each number that the attempt dials ends in these five digits.
    pub sequence: u64,
    /// The tricks that were planned.
    pub tricks: Vec<Trick>,
    /// The number that was dialed first.
    pub number: String,
    /// The final response to the INVITE or to the API request.
    pub status: Option<u16>,
}

impl AttemptFact {
    /// Returns the [`Self::sequence`] of the attempt that has dialed a number.
    #[must_use]
    pub fn sequence_of(number: &str) -> Option<u64> {
        number.get(number.len().checked_sub(5)?..)?.parse().ok()
    }
}

/// `trick`: an attempt has come far enough to perform a trick.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrickFact {
    pub sequence: u64,
    pub trick: Trick,
}

/// `charge`: one 2xx in the carrier's ledger. Times are milliseconds since the start of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargeFact {
    pub call_id: String,
    /// The called number, as the carrier received it.
    pub number: String,
    /// The From of the INVITE, and its asserted identities.
    pub identities: Vec<String>,
    /// The address from which the INVITE came.
    pub source: String,
    pub answered_ms: u64,
    /// When the first BYE was sent or received.
    pub ended_ms: Option<u64>,
    pub is_ended_by_carrier: bool,
    pub cents: u64,
}

/// `intrusion`: a datagram that reached the carrier's SIP port, and belongs to no call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intrusion {
    pub source: String,
    /// Its beginning, with escapes.
    pub text: String,
}

/// `notified`: the webhook that the hostile customer shares has received another tenant's event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notified {
    /// The call id.
    pub call: String,
    /// The event's type.
    pub kind: String,
}

/// `write`, `read`: an operation on a register, which is a node's drain flag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterFact {
    /// The node whose drain flag this is.
    pub key: u64,
    /// The value written or read; `None` in the invocation of a read.
    pub value: Option<bool>,
    /// The log index of a write, or the applied index that a read observed.
    pub index: Option<u64>,
    /// The node that receives the request.
    pub via: u64,
}

/// `restore`: all disks were destroyed and the cluster was restored from a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreFact {
    /// When the backup started, in nanoseconds since the start of the run.
    pub saving: u64,
    /// When the restored cluster had converged.
    pub restored: u64,
}

/// `answered`: a call whose caller received 200.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnsweredFact {
    /// The called number.
    pub number: String,
    /// When the INVITE was sent, in nanoseconds since the start of the run.
    pub placed: u64,
    /// When the 200 was received.
    pub answered: u64,
}

/// `billed`: a CDR received by the billing system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BilledFact {
    /// The CDR id.
    pub id: String,
    /// The call id.
    pub call: String,
    /// The called number.
    pub number: String,
    /// Whether this is the first CDR received for the call.
    pub is_new: bool,
}

/// What the nemesis has done to a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SiteState {
    /// Nothing, or the cluster has converged since.
    Healthy,
    /// It has lost power.
    Off,
    /// It reaches neither the other sites nor the user agents.
    Unreachable,
    /// It reaches the user agents, but no other site.
    Isolated,
    /// It reaches all but one of the other sites.
    PathDown,
    /// It is running, but two other sites fail in quick succession, each with the leader.
    Leaderless,
    /// Its network works again.
    Reconnected,
    /// Its node is stopping or starting.
    Restarting,
}

/// `site`: a site enters a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteChange {
    pub node: u64,
    pub state: SiteState,
}

/// `ping`: a site responded to an out-of-dialog OPTIONS request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ping {
    pub node: u64,
    pub status: u16,
}

/// `ready`: a sample of a node's readiness endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    pub node: u64,
    pub is_ready: bool,
}

/// `failover`: a caller gave up on one site and called another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// The number of the first attempt.
    pub first: String,
    /// The number of the new attempt.
    pub number: String,
}

/// `cdr-seen`: the first time that a healthy site listed the CDRs of these calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrsSeen {
    pub numbers: Vec<String>,
}

/// `foreign`: the number of packets that sites sent from an address outside their subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Foreign {
    pub packets: u64,
}

impl Run {
    /// Returns the `run` entry of a history.
    #[must_use]
    pub fn of(history: &History) -> Option<Self> {
        history.facts("run").map(|(_, run)| run).next()
    }
}

/// `disturbance`: what happened to the cluster from just before a fault that must be harmless until
/// a few seconds after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disturbance {
    /// The id from [`Inject`].
    pub id: u64,
    /// How often the nodes logged the loss of their lease.
    pub leases_lost: u64,
    /// The increase of the slots' epochs.
    pub slots_moved: u64,
    /// The increase of the Raft term.
    pub elections: u64,
    /// The connections of user agents that the nodes closed or reset.
    pub connections_closed: u64,
}

/// `overrun`: a stall or cut lasted too long to be harmless, so it has no [`Disturbance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overrun {
    /// The id from [`Inject`].
    pub id: u64,
    pub ms: u64,
}

/// `overloaded`: a sample in which a node's overload control limits new calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overloaded {
    pub node: u64,
}

/// `audio`: the audio of one call. Times are nanoseconds since the start of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AudioFact {
    /// The called number.
    pub number: String,
    /// When both parties began to send.
    pub from: u64,
    /// When they stopped.
    pub until: u64,
    /// The start and end of each gap of 100 ms or more, in either direction.
    pub gaps: Vec<(u64, u64)>,
}
