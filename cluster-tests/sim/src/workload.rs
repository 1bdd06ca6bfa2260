//! The call workload: a mix of scenarios at a steady average rate.

use std::net::SocketAddr;

use holdline_cluster_tests::ua::{
    CalleeScript, CallerPlan, InDialog, Last, Order, PlannedRequest, UaMethod, UaRole, When,
};

use crate::rng::SimRng;

/// The call scenarios, each with the number prefix that selects the callee's script.
const KINDS: [(&str, &str); 9] = [
    ("10", "answered immediately, hung up by the caller"),
    ("11", "rings, then answered; the INVITE is duplicated at another node"),
    ("12", "rejected as busy"),
    ("13", "rings, then canceled"),
    ("14", "early media, then answered"),
    ("15", "hung up by the callee"),
    ("16", "rings until the no-answer timeout"),
    ("17", "late offer"),
    ("20", "fails at the first trunk, answered at the second"),
];

/// The further scenarios of a run between sites. All other parties accept a re-INVITE. A relayed call
/// would end for lack of audio, so only direct ones have these.
const MOVE_KINDS: [(&str, &str); 2] = [
    ("18", "answered; the caller rejects a re-INVITE, and hangs up"),
    (IGNORES_MOVES, "answered; the callee ignores a re-INVITE, and may hang up first"),
];

/// The prefix of the numbers whose callee ignores a re-INVITE.
pub const IGNORES_MOVES: &str = "19";

/// The prefixes of two calls on a LAN that become idle, which takes 3 s of silence. The caller of the
/// first then sends a re-INVITE, and the second reaches the maximum duration. Both are free.
const REINVITES: &str = "108";
pub const EXPIRES: &str = "109";

/// The prefixes of a call to the application, and of the party that it dials. Both are free.
pub const MENU: &str = "107";
pub const MENU_PARTY: &str = "106";

const LATE_REINVITE: PlannedRequest = PlannedRequest {
    after_ms: 4_500,
    method: UaMethod::Invite,
    has_offer: true,
    digit: None,
    cancel: When::OnTrigger,
    headers: &[],
};

/// The SRTP keys of the caller and of the callees, if calls are relayed.
const CALLER_KEY: &str = "dGhlIG1hc3RlciBrZXkgb2YgZXZlcnkgY2FsbGVy";
const CALLEE_KEY: &str = "dGhlIG1hc3RlciBrZXkgb2YgZXZlcnkgY2FsbGVl";

/// Returns the final status that a call gets without faults.
#[must_use]
pub fn status(number: &str) -> u16 {
    match number.get(..2) {
        Some("12") => 486,
        Some("13") => 487,
        Some("16") => 408,
        _ => 200,
    }
}

/// Returns the party of a call that does not accept a re-INVITE.
#[must_use]
pub fn unmovable(number: &str) -> Option<UaRole> {
    match number.get(..2) {
        Some("18") => Some(UaRole::Caller),
        Some(IGNORES_MOVES) => Some(UaRole::Callee),
        _ => None,
    }
}

/// Generates calls.
#[derive(Debug)]
pub struct Workload {
    rng: SimRng,
    sip_addresses: Vec<SocketAddr>,
    placed: u64,
    next_ms: u64,
    every_ms: u64,
    has_sites: bool,
    is_relayed: bool,
}

impl Workload {
    /// Creates a workload that calls one of the nodes' SIP addresses every `every_ms` milliseconds
    /// on average. Between sites, calls last longer, so that they have to move.
    #[must_use]
    pub fn new(
        rng: SimRng,
        sip_addresses: Vec<SocketAddr>,
        every_ms: u64,
        has_sites: bool,
        is_relayed: bool,
    ) -> Self {
        Self { rng, sip_addresses, placed: 0, next_ms: 0, every_ms, has_sites, is_relayed }
    }

    /// Sends more than half of the calls to one address.
    pub fn favor(&mut self, address: SocketAddr) {
        self.sip_addresses.extend(vec![address; self.sip_addresses.len()]);
    }

    /// Returns the next call if it is due.
    pub fn due(&mut self, now_ms: u64) -> Option<Order> {
        if now_ms < self.next_ms {
            return None;
        }
        self.next_ms = now_ms + self.rng.between(1, self.every_ms * 2);
        let has_unmovable = self.has_sites && !self.is_relayed;
        let kinds = [&KINDS[..], if has_unmovable { &MOVE_KINDS } else { &[] }].concat();
        let kind = self.rng.pick(&kinds).map_or("10", |(prefix, _)| prefix);
        // Only one call expires, and early, so that the run does not have to wait for it.
        self.call(match self.placed {
            0 if !self.has_sites => EXPIRES,
            placed if !self.has_sites && placed % 12 == 1 => REINVITES,
            placed if !self.has_sites && self.is_relayed && placed % 7 == 2 => MENU,
            _ => kind,
        })
    }

    /// Returns a call that is answered immediately and hung up by the caller, with its number.
    pub fn plain(&mut self) -> Option<(String, Order)> {
        let order = self.call("10")?;
        let Order::Place(plan) = &order else { return None };
        Some((plan.number.clone(), order))
    }

    /// Returns the number of calls placed.
    #[must_use]
    pub const fn placed(&self) -> u64 {
        self.placed
    }

    fn call(&mut self, kind: &str) -> Option<Order> {
        self.placed += 1;
        let to = self.rng.pick(&self.sip_addresses)?;
        let number = format!("{kind}{:06}", self.placed);
        let talk = match self.rng.below(4) {
            0 => self.rng.between(0, 300),
            2 | 3 if self.has_sites => self.rng.between(9_000, 17_000),
            3 => self.rng.between(3_000, 9_000),
            _ => self.rng.between(300, 3_000),
        };
        let mut plan = CallerPlan::hold(number, to).hang_up_after_ms(talk);
        plan.in_dialog = self.has_sites.then_some(InDialog::ACCEPTS);
        if self.is_relayed {
            plan.audio_port += 2 * (self.placed % 10_000) as u16;
            // A callee's late offer requires SRTP.
            plan.sdes_key = (self.placed.is_multiple_of(2) || kind == "17").then_some(CALLER_KEY);
        }
        match kind {
            "13" => plan.cancel = When::ms(self.rng.between(0, 1_500)),
            REINVITES => {
                plan.in_dialog = Some(InDialog { requests: &[LATE_REINVITE], ..InDialog::ACCEPTS });
                plan.hang_up = When::ms(LATE_REINVITE.after_ms + talk / 2);
            }
            MENU => {
                plan.in_dialog = Some(InDialog::ACCEPTS);
                plan.hang_up = When::OnTrigger;
            }
            "15" | EXPIRES => plan.hang_up = When::OnTrigger,
            "17" => plan.late_offer = true,
            "18" => plan.in_dialog = Some(InDialog { status: 488, ..InDialog::ACCEPTS }),
            // The INVITE also reaches the next node. Between sites, that would excuse the call
            // whenever either node has an incident.
            "11" if !self.has_sites => {
                let mut from_here =
                    self.sip_addresses.iter().cycle().skip_while(|address| **address != to);
                plan.duplicate_to = from_here.nth(1).copied();
            }
            _ => {}
        }
        Some(Order::Place(plan))
    }
}

/// Returns the scripts of the callee and of the failover trunk.
#[must_use]
pub fn scripts(rng: &mut SimRng, has_sites: bool, is_relayed: bool) -> [Vec<Order>; 2] {
    let answer = CalleeScript::answer_after_ms;
    let early = CalleeScript { early_media: true, ..answer(rng.between(100, 800)) };
    let talk = rng.between(100, if has_sites { 12_000 } else { 3_000 });
    let hangs_up = CalleeScript { hang_up: When::ms(talk), ..answer(100) };
    let fails_over =
        CalleeScript { last: Last::Reject(503, When::AT_ONCE), ..CalleeScript::reject(503) };
    let all = [
        ("10", answer(0)),
        (REINVITES, answer(0)),
        (MENU_PARTY, hangs_up),
        ("11", answer(rng.between(200, 1_500))),
        ("12", CalleeScript::reject(486)),
        ("13", CalleeScript::ring_only()),
        ("14", early),
        ("15", hangs_up),
        ("16", CalleeScript::ring_only()),
        ("17", answer(rng.between(0, 200))),
        ("18", answer(0)),
        (IGNORES_MOVES, hangs_up),
        ("20", fails_over),
    ];
    let sdes_key = is_relayed.then_some(CALLEE_KEY);
    let order = |(prefix, script): (&str, CalleeScript)| {
        let accepts = has_sites || [REINVITES, MENU_PARTY].contains(&prefix);
        let in_dialog = accepts.then_some(InDialog::ACCEPTS);
        Order::Script(prefix.to_owned(), CalleeScript { in_dialog, sdes_key, ..script })
    };
    [all.map(order).into(), vec![order(("", answer(0)))]]
}
