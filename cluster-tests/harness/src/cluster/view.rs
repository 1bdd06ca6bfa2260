//! The parts of admin API responses that tests inspect. Other fields are ignored.

use serde::Deserialize;

/// `GET /v1/cluster/health`.
#[derive(Clone, Debug, Deserialize)]
pub struct Health {
    /// `green`, `yellow` or `red`.
    pub status: String,
    /// `None` until the responding node belongs to a cluster.
    pub cluster_id: Option<String>,
    /// The leader known to the responding node.
    pub leader: Option<u64>,
    pub term: u64,
    /// The last log index applied by the responding node.
    pub applied_index: u64,
    /// Number of further node failures that the cluster can survive.
    pub failure_tolerance: u64,
    /// Number of active calls.
    pub calls: u64,
    pub members: Vec<MemberView>,
    /// Why the cluster is not green.
    pub reasons: Vec<HealthReason>,
}

/// One reason of a [`Health`].
#[derive(Clone, Debug, Deserialize)]
pub struct HealthReason {
    pub code: String,
    pub detail: String,
    /// Whether the problem is gone, and only its alarm has yet to clear.
    #[serde(default)]
    pub resolved: bool,
}

impl Health {
    /// Returns the first problem with the nodes themselves. Alarms that are about to clear do not
    /// count, nor do trunks, traffic and the condition of the test machine.
    #[must_use]
    pub fn unsettled(&self) -> Option<&HealthReason> {
        const UNRELATED: [&str; 9] = [
            "trunk_",
            "anomaly",
            "flood",
            "overload",
            "receiver_",
            "retention_",
            "certificate_",
            "clock_",
            "disk_space_low",
        ];
        self.reasons.iter().find(|reason| {
            // A single node never has any failure tolerance.
            let is_inherent = self.members.len() == 1 && reason.code == "quorum_at_risk";
            let is_unrelated = UNRELATED.iter().any(|prefix| reason.code.starts_with(prefix));
            !(reason.resolved || is_inherent || is_unrelated)
        })
    }

    /// Returns whether the cluster is green, or would be but for what [`Self::unsettled`] ignores.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.unsettled().is_none()
    }
}

#[derive(Clone, Debug, Deserialize)]
pub struct MemberView {
    pub id: u64,
    pub alive: bool,
    pub slots_owned: u64,
    /// Number of slots whose preferred owner it is.
    pub slots_preferred: u64,
    /// Number of active calls in its slots.
    pub calls: u64,
    pub draining: bool,
}

/// One call of `GET /v1/calls`.
#[derive(Clone, Debug, Deserialize)]
pub struct CallView {
    pub id: String,
    pub owner: Option<u64>,
    pub state: String,
    /// The called URI.
    pub to: String,
}

/// One slot of `GET /v1/slots`.
#[derive(Clone, Debug, Deserialize)]
pub struct SlotView {
    pub slot: u64,
    pub preferred_owner: u64,
    pub owner: u64,
    /// Incremented on each change of owner.
    pub epoch: u64,
}

/// One call detail record of `GET /v1/cdrs`.
#[derive(Clone, Debug, Deserialize)]
pub struct CdrView {
    /// The CDR's position in the Raft log.
    pub id: String,
    pub call: String,
    /// The ingress trunk. Empty if the record omits it.
    #[serde(default)]
    pub trunk_in: String,
    /// The called URI.
    pub to: String,
    /// Call-ID of the caller's leg.
    pub caller_call_id: String,
    /// Call-ID of the callee's leg.
    pub callee_call_id: String,
    /// `ANSWERED`, `NO ANSWER`, `BUSY`, `FAILED` or `CANCELED`.
    pub disposition: String,
    /// `caller`, `callee`, `admin`, `timer` or `switch`.
    pub hangup_by: String,
    /// The SIP status that best describes the outcome.
    pub status: u16,
    /// When the INVITE's admission was proposed (RFC 3339).
    pub started_at: String,
    /// When the call was admitted, by the clock that limits use.
    pub admitted_at: String,
    pub answered_at: Option<String>,
    pub ended_at: String,
    /// Time from answer to end.
    pub duration_ms: u64,
    /// Its owners in order.
    pub owners: Vec<OwnerView>,
    /// Number of owner changes.
    pub takeovers: u32,
}

/// An owner of a call.
#[derive(Clone, Debug, Deserialize)]
pub struct OwnerView {
    pub node: u64,
    pub epoch: u64,
    /// `formed`, `failure`, `drain`, `failback` or `restart`.
    pub reason: String,
}

impl CdrView {
    /// Returns the called number.
    #[must_use]
    pub fn number(&self) -> &str {
        number(&self.to)
    }
}

impl CallView {
    /// Returns the called number.
    #[must_use]
    pub fn number(&self) -> &str {
        number(&self.to)
    }
}

/// The user part of a SIP URI.
fn number(uri: &str) -> &str {
    let rest = uri.split_once(':').map_or(uri, |(_, rest)| rest);
    rest.split_once('@').map_or(rest, |(user, _)| user)
}

/// `GET /v1/members`.
#[derive(Clone, Debug, Deserialize)]
pub struct Members {
    pub votes: MemberVotes,
    pub warnings: Vec<String>,
    /// The highest node ID ever assigned.
    pub highest_id: u64,
    /// Current, expected and removed members.
    pub members: Vec<MemberStatus>,
}

/// Voter counts and failure tolerance.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub struct MemberVotes {
    pub voters: u32,
    pub alive: u32,
    pub quorum: u32,
    pub failure_tolerance: u32,
}

/// One of [`Members`].
#[derive(Clone, Debug, Deserialize)]
pub struct MemberStatus {
    pub id: u64,
    /// `voter`, `learner`, `expected` or `removed`.
    pub state: String,
    /// `full` or `witness`.
    pub role: String,
    /// Whether calls can fail over to this node.
    pub failover_ready: bool,
    /// Whether it waits for an operator to promote it.
    pub manual_promotion: bool,
    pub slots_owned: u64,
    pub slots_preferred: u64,
}

/// The response to a membership change.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Changed {
    /// The node that was changed, or the new leader.
    pub node: u64,
    pub before: MemberVotes,
    pub after: MemberVotes,
}

impl Members {
    /// Returns the state of a member, or `-` if it is unknown.
    #[must_use]
    pub fn state(&self, id: u64) -> &str {
        self.one(id).map_or("-", |member| member.state.as_str())
    }

    #[must_use]
    pub fn one(&self, id: u64) -> Option<&MemberStatus> {
        self.members.iter().find(|member| member.id == id)
    }
}
