//! The ways in which a call can be harmed, the allowances for them, and their counts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use holdline_peer::Anomaly;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// The caller did not get the final response that the scenario leads to.
    Failed,
    /// The caller waited more than 4 s for a first response.
    SlowResponse,
    /// The switch ended a connected call, although the scenario did not order that.
    Dropped,
    /// A callee answered, and was not connected to its caller.
    CalleeHungUp,
    RungTwice,
    /// A party stayed in a call for more than 4 s after it was over, or for ever.
    Stranded,
    /// A callee's answer got no ACK.
    NoAck,
    /// An established call did not leave a lost address in time.
    NotMoved,
    /// Audio stopped for longer than promised.
    Silent,
    /// The billed duration is more than 1 s above the talk time.
    Overbilled,
    /// The billed duration is more than 1 s below the talk time.
    Underbilled,
    BilledTwice,
    /// The CDR is missing, or contradicts what the parties saw.
    WrongCdr,
    /// A party saw a protocol violation, or one of its transactions timed out.
    Protocol,
}

/// Why a harm does not fail a run. Each is stated in `jepsen/README.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Allowance {
    /// A BYE went to an address that a fault had put out of service. The call lasts until a
    /// retransmission arrives or a re-INVITE gets 481, but that time is not billed.
    ByeLost,
    /// The switch has dated the end of a call back to the start of a gap in its service.
    EndEstimated,
    /// The money ran out during a takeover or while commits were slow, and the rest of the call is free.
    MoneyRanOut,
    /// The call spanned a restart of all nodes whose duration their clocks did not show.
    OutageUntimed,
    /// The only ACK was dropped, and the call ended before the 200 was retransmitted.
    AckLost,
    /// There was no quorum, a node was impaired, packets were lost at random, or a takeover was slow.
    Outage,
    /// A new call got 503 because the cluster was overloaded.
    Overload,
    /// A fault delayed a call until its ring timeout.
    RingTimeout,
    /// A healthy site waited for the election that followed the loss of another.
    Election,
    /// A new call went to a site that was down, isolated or draining, and was not admitted in time.
    SiteDown,
    /// A site failed during the setup of a call whose caller gave up or used a connection.
    SetupLost,
    /// A callee that was ringing at a lost address was dialed again.
    Redialed,
    /// A callee's answer went to a lost address, and it was hung up on.
    AnswerLost,
    /// The same, but the successor did not know the callee's dialog and could not end it.
    UnknownCallee,
    /// A party did not accept the move, so its BYE went to the old address.
    Unmoved,
    /// A second site failed before the cluster had recovered from the first.
    TwoLosses,
    /// A transaction timed out or continued from another address, because its site failed.
    Interrupted,
    /// A successor canceled an INVITE that its predecessor had not sent after all.
    StrayCancel,
    /// A copy of an INVITE got 503 instead of 482 during a fault.
    CopyRejected,
    /// The network delivered a BYE ahead of the re-INVITE that was sent just before it.
    Reordered,
    /// A party's re-INVITE crossed the BYE that ended its call, and got 481 (RFC 5407 section 3.2.2).
    Crossed,
}

impl Allowance {
    /// Returns how many of a run's calls may need this allowance.
    ///
    /// One that follows from a race can affect only the calls that were in a certain state at a certain
    /// moment. The others can affect every call, and are bounded by their deadlines instead.
    pub(crate) fn ceiling(self, calls: usize) -> usize {
        use Allowance::{AckLost, CopyRejected, Crossed, MoneyRanOut, Reordered, StrayCancel};
        let is_race = matches!(
            self,
            AckLost | CopyRejected | Crossed | MoneyRanOut | Reordered | StrayCancel
        );
        if is_race { (calls / 10).max(5) } else { calls }
    }
}

/// One harm to one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub number: String,
    pub harm: Harm,
    pub detail: String,
    /// What the party saw, for [`Harm::Protocol`].
    pub anomaly: Option<Anomaly>,
    pub allowance: Option<Allowance>,
}

impl Finding {
    #[must_use]
    pub fn new(number: &str, harm: Harm, detail: String, allowance: Option<Allowance>) -> Self {
        Self { number: number.to_owned(), harm, detail, anomaly: None, allowance }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "call {}: {:?}: {}", self.number, self.harm, self.detail)
    }
}

/// The result of checking a history.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub calls: usize,
    /// The number of established calls that had to leave a lost address, and did so in time.
    pub moved: usize,
    /// All harms, whether or not they have an allowance.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Returns the harms that fail the run.
    pub fn harms(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.allowance.is_none())
    }

    /// Returns the number of calls with such a harm.
    #[must_use]
    pub fn harmed(&self) -> usize {
        self.harms().map(|finding| &finding.number).collect::<BTreeSet<_>>().len()
    }

    /// Returns the number of calls with each kind of harm that fails the run.
    #[must_use]
    pub fn by_harm(&self) -> BTreeMap<Harm, usize> {
        self.count(|finding| finding.allowance.is_none().then_some(finding.harm))
    }

    /// Returns the number of calls that needed each allowance.
    #[must_use]
    pub fn by_allowance(&self) -> BTreeMap<Allowance, usize> {
        self.count(|finding| finding.allowance)
    }

    /// Adds the report of other calls.
    pub fn merge(&mut self, other: &Self) {
        self.calls += other.calls;
        self.moved += other.moved;
        self.findings.extend_from_slice(&other.findings);
    }

    fn count<K: Ord>(&self, key: impl Fn(&Finding) -> Option<K>) -> BTreeMap<K, usize> {
        let keys =
            self.findings.iter().filter_map(|finding| Some((key(finding)?, &finding.number)));
        let mut counts = BTreeMap::new();
        for (key, _) in keys.collect::<BTreeSet<_>>() {
            *counts.entry(key).or_default() += 1;
        }
        counts
    }
}

/// Writes `49 calls, 39 harmed (Dropped 39), allowances: none`.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} calls, ", self.calls)?;
        if self.moved > 0 {
            write!(f, "{} left a lost address, ", self.moved)?;
        }
        write!(f, "{} harmed", self.harmed())?;
        if let Some(harms) = list(&self.by_harm()) {
            write!(f, " ({harms})")?;
        }
        write!(f, ", allowances: {}", list(&self.by_allowance()).as_deref().unwrap_or("none"))
    }
}

fn list(counts: &BTreeMap<impl fmt::Debug, usize>) -> Option<String> {
    let items: Vec<String> = counts.iter().map(|(key, count)| format!("{key:?} {count}")).collect();
    (!items.is_empty()).then(|| items.join(", "))
}
