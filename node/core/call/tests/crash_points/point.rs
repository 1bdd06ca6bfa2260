//! One point of the sweep, which holds all inputs of a run. A failing run prints the point's text
//! form, which replays it exactly.

use holdline_peer::Flavor;

use super::script::{Script, script};

pub(crate) const FLAVORS: [Flavor; 3] = [Flavor::Rfc, Flavor::Proxied, Flavor::Sipp];

/// The environment variable that selects the point for the `replay` test.
pub(crate) const REPLAY: &str = "HOLDLINE_CRASH_POINT";

/// A fault injected into the owner. Counts start when it becomes the owner, and an input is a
/// message, tick or injection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The owner crashes on receiving its k-th input, before it proposes anything.
    BeforeInput(usize),
    /// The owner crashes after its k-th proposal commits, before it receives the result.
    BeforeDecision(usize),
    /// The owner crashes right after its k-th send, and its remaining outputs are lost.
    AfterSend(usize),
    /// The owner's k-th datagram is lost, and the owner crashes before it can retransmit.
    LostSend(usize),
    /// The owner's slots are moved at its k-th input, and it is notified later.
    Handover(usize),
    /// The owner loses its lease at its k-th input and regains it before any takeover.
    Suspended(usize),
    /// The owner loses its lease and address at its k-th input and returns after another node has
    /// taken over.
    CutOff(usize),
    /// The owner's k-th proposal commits, but its outcome is reported as unknown.
    UnknownCommitted(usize),
    /// The owner's k-th proposal is lost, and its outcome is reported as unknown.
    UnknownLost(usize),
}

/// The fate of proposals in flight when the owner crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InFlight {
    /// They commit after the crash.
    Kept,
    /// They are lost.
    Lost,
}

/// A bug injected to test the checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    None,
    /// Proposals are reported as committed before they are, which releases outputs early.
    SendsEarly,
    /// The new owner receives no finished calls.
    DropsTombstones,
    /// The new owner receives no calls.
    ForgetsCalls,
    /// The new owner generates different branches.
    NewBranches,
    /// The new owner sends an INVITE with a different header value.
    NewBytes,
    /// The new owner replaces each 200 by a 500.
    Rejects,
    /// The new owner sends no ACK.
    NoAcks,
    /// Apply does not check epochs.
    NoFence,
    /// The CDR is written twice.
    DuplicateCdr,
    /// The new owner does not learn that an address is lost.
    KeepsAddress,
}

/// All inputs of a run.
#[derive(Clone, Debug)]
pub(crate) struct Point {
    pub(crate) script: &'static Script,
    pub(crate) flavor: Flavor,
    /// One fault per successive owner.
    pub(crate) faults: Vec<Fault>,
    pub(crate) in_flight: InFlight,
    /// Delay from proposal to apply.
    pub(crate) commit_ms: u64,
    /// Delay from an owner's crash to the transfer of its slots.
    pub(crate) takeover_ms: u64,
    /// Further delay until the owner's address counts as lost, because nothing proves its death.
    pub(crate) silent_ms: u64,
    /// Datagrams lost per 1,000. Half as many are duplicated. Loss and jitter apply only with a
    /// nonzero seed.
    pub(crate) loss: u64,
    pub(crate) seed: u64,
    pub(crate) mutant: Mutant,
    /// If set, all messages that the peers are retransmitting reach each successor right after its
    /// takeover, in the permutation with this number.
    pub(crate) order: Option<usize>,
}

impl Point {
    pub(crate) fn new(script: &'static Script, flavor: Flavor) -> Self {
        Self {
            script,
            flavor,
            faults: Vec::new(),
            in_flight: InFlight::Lost,
            commit_ms: 3,
            takeover_ms: 600,
            silent_ms: 0,
            loss: 0,
            seed: 0,
            mutant: Mutant::None,
            order: None,
        }
    }

    /// Returns the same point without faults, loss or mutant.
    pub(crate) fn baseline(&self) -> Self {
        Self { faults: Vec::new(), loss: 0, seed: 0, mutant: Mutant::None, ..self.clone() }
    }

    /// Returns the text form.
    pub(crate) fn text(&self) -> String {
        let faults: Vec<String> = self.faults.iter().map(|fault| fault_text(*fault)).collect();
        format!(
            "{},{:?},{},{:?},{},{},{},{},{},{:?}{}",
            self.script.name,
            self.flavor,
            if faults.is_empty() { "None".to_owned() } else { faults.join("+") },
            self.in_flight,
            self.commit_ms,
            self.takeover_ms,
            self.silent_ms,
            self.loss,
            self.seed,
            self.mutant,
            self.order.map_or(String::new(), |order| format!(",{order}"))
        )
    }

    /// Parses the text form.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(',');
        let mut next = || parts.next();
        let script = script(next()?);
        let flavor_text = next()?;
        let flavor = FLAVORS.into_iter().find(|f| format!("{f:?}") == flavor_text)?;
        let faults = match next()? {
            "None" => Vec::new(),
            faults => faults.split('+').map(parse_fault).collect::<Option<Vec<Fault>>>()?,
        };
        let in_flight = if next()? == "Kept" { InFlight::Kept } else { InFlight::Lost };
        let commit_ms = next()?.parse().ok()?;
        let takeover_ms = next()?.parse().ok()?;
        let silent_ms = next()?.parse().ok()?;
        let loss = next()?.parse().ok()?;
        let seed = next()?.parse().ok()?;
        let mutant_text = next()?;
        let mutant = MUTANTS.into_iter().find(|m| format!("{m:?}") == mutant_text)?;
        let order = next().map(str::parse).transpose().ok()?;
        Some(Self {
            script,
            flavor,
            faults,
            in_flight,
            commit_ms,
            takeover_ms,
            silent_ms,
            loss,
            seed,
            mutant,
            order,
        })
    }

    /// Returns the command that replays this point.
    pub(crate) fn replay(&self) -> String {
        format!("{REPLAY}='{}' cargo test --test crash_points replay -- --nocapture", self.text())
    }
}

const MUTANTS: [Mutant; 11] = [
    Mutant::None,
    Mutant::SendsEarly,
    Mutant::DropsTombstones,
    Mutant::ForgetsCalls,
    Mutant::NewBranches,
    Mutant::NewBytes,
    Mutant::Rejects,
    Mutant::NoAcks,
    Mutant::NoFence,
    Mutant::DuplicateCdr,
    Mutant::KeepsAddress,
];

fn fault_text(fault: Fault) -> String {
    format!("{fault:?}").replace('(', ":").replace(')', "")
}

fn parse_fault(text: &str) -> Option<Fault> {
    use Fault::*;
    let k = text.split_once(':')?.1.parse().ok()?;
    let crashes = [BeforeInput(k), BeforeDecision(k), AfterSend(k), LostSend(k)];
    let others = [Handover(k), Suspended(k), CutOff(k), UnknownCommitted(k), UnknownLost(k)];
    crashes.into_iter().chain(others).find(|fault| fault_text(*fault) == text)
}
