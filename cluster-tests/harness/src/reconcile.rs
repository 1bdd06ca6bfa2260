//! Compares the caller's ledger, the callee's ledger and the CDRs.
//!
//! A call is lost if either party did not receive the expected messages, whatever the switch
//! reports. The comparison uses no knowledge of the switch's internals.

use std::collections::HashMap;
use std::time::Duration;

use holdline_api::CdrView;
use tokio::time::Instant;

use crate::ua::{Anomaly, Entry, Kind, Ledger, UaMethod, UaRole, Way};

/// The expected outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// Answered, then hung up by one side.
    Answered,
    /// Canceled by the caller before it was answered.
    Canceled,
}

/// Calls that are verified together.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The called numbers.
    pub numbers: Vec<String>,
    pub expect: Expect,
    /// The node kill that happened during these calls, if any.
    pub kill: Option<Kill>,
    /// Calls for which a node sent a message that could not have been committed.
    pub spoke_too_soon: Vec<String>,
    /// Whether the switch writes call detail records.
    pub records: bool,
}

impl Batch {
    /// Creates a batch without a kill.
    #[must_use]
    pub const fn new(numbers: Vec<String>, expect: Expect) -> Self {
        Self { numbers, expect, kill: None, spoke_too_soon: Vec::new(), records: true }
    }
}

/// The timing of a node kill.
#[derive(Clone, Copy, Debug)]
pub struct Kill {
    /// Just before the signal.
    pub at: Instant,
    /// Messages received after this instant cannot be from the killed node.
    pub silent_from: Instant,
}

/// The result of verifying a batch.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    pub calls: usize,
    /// The called number and the reason for each lost call.
    pub lost: Vec<(String, Loss)>,
    /// Number of 481 responses received by either party.
    pub not_found: usize,
    /// Protocol violations by called number, including those in calls that survived.
    pub anomalies: Vec<(String, Anomaly)>,
    /// Sorted times from the kill to the successor's first response, for each call that received
    /// one.
    pub takeover: Vec<Duration>,
    pub cdrs_expected: usize,
    /// Calls that have at least one record.
    pub cdrs_found: usize,
    /// Number of CDRs beyond one per call.
    pub cdr_duplicates: usize,
    /// Number of calls for which a node sent a message that could not have been committed.
    pub spoke_too_soon: usize,
    /// The largest difference between a CDR's duration and the duration measured by the user
    /// agents.
    pub duration_error: Duration,
}

/// How a call was lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    #[error("was not placed")]
    NotPlaced,
    #[error("did not reach the callee")]
    NotReached,
    #[error("reached the callee {0} times")]
    ReachedAgain(usize),
    #[error("{side}: final response {found:?}, expected {expected}")]
    WrongStatus { side: LedgerSide, found: Option<u16>, expected: u16 },
    #[error("{0}: the call never ended")]
    NotEnded(LedgerSide),
    #[error("the callee received no ACK")]
    NoAck,
    #[error("has no CDR")]
    NoCdr,
    #[error("has a CDR with disposition {0}")]
    WrongCdr(String),
}

/// A party to a call, for error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LedgerSide {
    Caller,
    Callee,
}

impl std::fmt::Display for LedgerSide {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Caller => "caller",
            Self::Callee => "callee",
        })
    }
}

impl Verdict {
    /// Returns whether no call was lost, no anomaly occurred and every call has exactly one CDR.
    #[must_use]
    pub fn clean(&self) -> bool {
        self.lost.is_empty()
            && self.not_found == 0
            && self.anomalies.is_empty()
            && self.spoke_too_soon == 0
            && self.cdr_duplicates == 0
            && self.cdrs_found == self.cdrs_expected
    }

    /// Returns a percentile of the takeover times (nearest rank).
    #[must_use]
    pub fn takeover_percentile(&self, percent: usize) -> Option<Duration> {
        percentile(&self.takeover, percent)
    }
}

/// Returns a percentile of sorted values (nearest rank).
#[must_use]
pub fn percentile<T: Copy>(sorted: &[T], percent: usize) -> Option<T> {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied()
}

/// Compares both ledgers and the CDRs for a batch.
#[must_use]
pub fn reconcile(batch: &Batch, caller: &Ledger, callee: &Ledger, cdrs: &[CdrView]) -> Verdict {
    let mut by_number: HashMap<&str, Vec<&CdrView>> = HashMap::new();
    for cdr in cdrs {
        by_number.entry(cdr.number()).or_default().push(cdr);
    }
    let calls = batch.numbers.len();
    let spoke_too_soon = batch.spoke_too_soon.len();
    let mut verdict = Verdict { calls, cdrs_expected: calls, spoke_too_soon, ..Verdict::default() };
    for number in &batch.numbers {
        let records = by_number.get(number.as_str()).map_or(&[][..], Vec::as_slice);
        verdict.cdrs_found += usize::from(!records.is_empty());
        verdict.cdr_duplicates += records.len().saturating_sub(1);
        if let Err(loss) = verify(batch, number, caller, callee, records) {
            verdict.lost.push((number.clone(), loss));
        }
        let entries: Vec<&Entry> = caller.calls(number).chain(callee.calls(number)).collect();
        verdict.note_anomalies(number, &entries);
        if let Some(kill) = batch.kill
            && let Some(response) = entries.first().and_then(|e| e.response_after(kill.silent_from))
        {
            verdict.takeover.push(response - kill.at);
        }
        if let (Some(talk), Some(record)) = (talk(&entries), records.first()) {
            let billed = Duration::from_millis(record.duration_ms);
            verdict.duration_error = verdict.duration_error.max(talk.abs_diff(billed));
        }
    }
    verdict.takeover.sort_unstable();
    verdict
}

impl Verdict {
    fn note_anomalies(&mut self, number: &str, entries: &[&Entry]) {
        for anomaly in entries.iter().flat_map(|entry| &entry.anomalies) {
            self.not_found += usize::from(matches!(anomaly, Anomaly::DoesNotExist(_)));
            self.anomalies.push((number.to_owned(), anomaly.clone()));
        }
    }
}

fn verify(
    batch: &Batch,
    number: &str,
    caller: &Ledger,
    callee: &Ledger,
    records: &[&CdrView],
) -> Result<(), Loss> {
    let (expected, disposition) = match batch.expect {
        Expect::Answered => (200, "ANSWERED"),
        Expect::Canceled => (487, "CANCELED"),
    };
    let placed = caller.call(number).ok_or(Loss::NotPlaced)?;
    check_side(LedgerSide::Caller, placed, expected)?;
    let mut reached = callee.calls(number);
    let answered = reached.next().ok_or(Loss::NotReached)?;
    match reached.count() {
        0 => {}
        more => return Err(Loss::ReachedAgain(more + 1)),
    }
    check_side(LedgerSide::Callee, answered, expected)?;
    if answered.received(Kind::Request(UaMethod::Ack)).is_none() {
        return Err(Loss::NoAck);
    }
    if !batch.records {
        return Ok(());
    }
    let record = records.first().ok_or(Loss::NoCdr)?;
    if record.disposition == disposition {
        Ok(())
    } else {
        Err(Loss::WrongCdr(record.disposition.clone()))
    }
}

fn check_side(side: LedgerSide, entry: &Entry, expected: u16) -> Result<(), Loss> {
    let found = entry.final_status();
    if found != Some(expected) {
        return Err(Loss::WrongStatus { side, found, expected });
    }
    if entry.over { Ok(()) } else { Err(Loss::NotEnded(side)) }
}

/// Returns the talk time, from the caller's receipt of the 200 to the first BYE sent by either
/// party.
fn talk(entries: &[&Entry]) -> Option<Duration> {
    let caller = entries.iter().find(|entry| entry.role == UaRole::Caller)?;
    let answered = caller.received(Kind::Response(200, UaMethod::Invite))?;
    let bye = |entry: &&Entry| {
        let sent = |e: &&crate::ua::LedgerEvent| {
            e.way == Way::Sent && e.kind == Kind::Request(UaMethod::Bye)
        };
        entry.events.iter().find(sent).map(|event| event.at)
    };
    entries.iter().filter_map(bye).min().map(|bye| bye - answered)
}

#[cfg(test)]
mod tests;
