//! Describes a history to [`holdline_check`]: its calls, and what each fault did to the cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use holdline_api::{CdrKind, CdrView};
use holdline_check::{ANSWER, AudioGap, Call, Condition, Dialog, Incident, Scope, Site};
use holdline_cluster_tests::reconcile::bill;

use super::ms;
use crate::fact::{
    AudioFact, CONFERRING_TENANTS, CallFact, Converged, FEATURE_TENANT, Failover, Heal, HostileRun,
    InboundCallFact, Inject, Overloaded, Run, SITES, SiteChange, SiteState,
};
use crate::history::{History, pairs};
use crate::world::SHORT_CALLS_MS;

/// What each fault on one LAN does. A fault that is not listed excuses nothing.
const CONDITIONS: [(Condition, &[&str]); 15] = [
    (
        Condition::Slow,
        &["cpu-quota", "slow-disk", "delay", "fsync-delay-leader", "fsync-delay-follower"],
    ),
    (Condition::Stalled, &["stall"]),
    (Condition::Overloaded, &["overload"]),
    (Condition::Cut, &["short-cut", "long-cut"]),
    (
        Condition::Crashed,
        &[
            "kill-leader",
            "kill-follower",
            "kill-bystander",
            "kill-random",
            "kill-long",
            "clock-offsets",
            "stale-virtual-ip",
        ],
    ),
    (
        Condition::Off,
        &[
            "power-cut",
            "pause-leader",
            "pause-follower",
            "vm-pause",
            "vm-pause-leader",
            "clock-jump",
        ],
    ),
    (Condition::Unreachable, &["isolate", "drop-then-kill"]),
    (Condition::Isolated, &["partition-leader", "partition-follower", "partition-reset"]),
    // These end a node's process at some time after their injection.
    (
        Condition::Restarting,
        &[
            "drain",
            "short-drain",
            "rolling-restart",
            "wipe-in-turn",
            "clock-at-restart",
            "clock-at-restart-leader",
            "clock-rate",
            "rollback-to-snapshot",
            "rollback-to-snapshot-leader",
            "fsync-error",
            "bit-rot",
        ],
    ),
    // The times of `docs/concepts/guarantees.md`.
    (Condition::ReplacedWithin(2_000), &["sip-interface-down", "sip-interface-down-leader"]),
    (Condition::ReplacedWithin(3_500), &["fsync-hang", "fsync-hang-leader"]),
    (Condition::ReplacedWithin(7_000), &["mtu-black-hole"]),
    (
        Condition::Impaired,
        &[
            "partition-one-way-out",
            "partition-one-way-in",
            "mtu-black-hole-leader",
            "late-delivery",
            "bandwidth",
            "disk-full",
        ],
    ),
    (Condition::Lossy, &["packet-loss"]),
    (Condition::NoQuorum, &["quorum-loss", "quorum-loss-timer", "power-cut-all", "empty-majority"]),
];

/// The faults under which overload control must reject no call.
const HARMLESS: [&str; 4] = ["stall", "short-cut", "long-cut", "cpu-quota"];
/// How long a node may reject calls after a sample has shown that it is overloaded.
const OVERLOAD_MS: u64 = 1_000;
/// A node is given more time if it has gone silent twice within this period.
const FLAP_MS: u64 = 120_000;
/// How long overload control may still be active after a fault. It starts late and backs off slowly.
const CALM_MS: u64 = 3_000;
/// The faults that must not cost a site its address, even if the harness is late to heal them.
const SHORT_CUTS: [&str; 4] = ["cut-1s", "cut-2s", "cut-4s", "isolate-2s"];
const SHORT_CUT_MS: u64 = 4_000;
/// How long after the recovery the retransmission of a message that was lost before it may follow.
const AFTERMATH_MS: u64 = 1_000;

/// The calls of a run.
#[derive(Debug)]
pub struct Calls {
    pub history: holdline_check::History,
    /// The `call` operations, by number. Some workloads place further calls.
    pub facts: BTreeMap<String, CallFact>,
    /// Each node's SIP address, as the callers used it.
    pub addresses: BTreeMap<u64, IpAddr>,
}

impl Calls {
    /// Arranges a history.
    #[must_use]
    pub fn of(run: &History) -> Self {
        let dialogs = run.facts::<Dialog>("dialog").map(|(_, dialog)| dialog);
        // A hostile customer's parties keep no ledgers. The checker `ledger` examines its CDRs.
        let hostile = run.facts::<HostileRun>("hostile").next().map(|(_, hostile)| hostile.tenant);
        let cdrs = run.facts::<CdrView>("cdr").map(|(_, cdr)| cdr);
        let honest = cdrs.filter(|cdr| hostile.as_deref() != Some(cdr.tenant.as_str()));
        // Nor do the participants of conferences.
        let honest = honest.filter(|cdr| !CONFERRING_TENANTS.contains(&cdr.tenant.as_str()));
        // A rescue is a further leg of its call, at a server whose ledger the checker `rescue` has read.
        let honest = honest.filter(|cdr| cdr.kind != CdrKind::Rescue);
        // The ledgers of this tenant's parties are not recorded.
        let honest = honest.filter(|cdr| cdr.tenant.as_str() != FEATURE_TENANT);
        let bills = honest.map(|cdr| bill(&cdr));
        let mut history = holdline_check::History::new(dialogs, bills);
        let placed = pairs(run, &["call"]).into_iter();
        let placed = placed.filter_map(|pair| pair.invoke.decode::<CallFact>().ok());
        let facts: BTreeMap<_, _> = placed.map(|fact| (fact.number.clone(), fact)).collect();
        plan(run, &facts, &mut history);
        let address = |fact: &CallFact| history.calls.get(&fact.number).and_then(Call::invite);
        let addresses =
            facts.values().filter_map(|fact| Some((fact.via, address(fact)?.peer.ip())));
        let addresses: BTreeMap<u64, IpAddr> = addresses.collect();
        let incidents = on_lan(run, &addresses).into_iter().chain(at_sites(run, &addresses));
        history.incidents = incidents.chain(overloads(run)).collect();
        for (_, AudioFact { number, gaps, .. }) in run.facts("audio") {
            for (from, until) in gaps {
                let number = number.clone();
                history.gaps.push(AudioGap { number, from: ms(from), until: ms(until) });
            }
        }
        Self { history, facts, addresses }
    }

    /// Returns the incidents at a site.
    pub fn incidents_at(&self, node: u64) -> impl Iterator<Item = &Incident> {
        let address = self.addresses.get(&node).copied();
        let is_there = move |incident: &&Incident| {
            incident.site.is_some_and(|site| Some(site.address) == address)
        };
        self.history.incidents.iter().filter(is_there)
    }
}

fn plan(run: &History, facts: &BTreeMap<String, CallFact>, history: &mut holdline_check::History) {
    for (number, fact) in facts {
        let plan = &mut history.call(number).plan;
        plan.status = Some(if fact.expect == "canceled" { 487 } else { 200 });
        plan.is_fresh = fact.phase == super::FRESH;
    }
    for (_, Failover { first, number }) in run.facts("failover") {
        history.call(&number).plan.first_attempt = Some(first);
    }
    for (_, InboundCallFact { number, .. }) in run.facts("inbound-call") {
        history.call(&number).plan.is_ended_by_switch = true;
    }
    let Run { system, transport, planned, .. } = Run::of(run).unwrap_or_default();
    // This fault shortens the maximum duration of all calls.
    let has_deadline = planned.iter().any(|fault| fault == super::TIMER_FAULT);
    let lasted =
        |call: &Call| Some(call.first_bye()?.0.at.saturating_sub(call.callee()?.sent(ANSWER)?));
    let funds = super::balance::Samples::of(run);
    for call in history.calls.values_mut() {
        let has_expired = has_deadline && lasted(call).is_some_and(|ms| ms + 100 >= SHORT_CALLS_MS);
        let is_unpaid = call.bills.iter().any(|bill| bill.end_reason.is_out_of_money())
            && funds.may_have_run_out(call);
        call.plan.is_ended_by_switch |= has_expired || is_unpaid;
        call.plan.is_unbilled = system == "kamailio";
        let is_on_tcp = facts.get(&call.number).is_some_and(|fact| fact.phase == "tcp");
        call.plan.is_over_connection = transport != "udp" || is_on_tcp;
    }
}

/// Returns the time of each fault's injection, healing and recovery.
fn faults(run: &History) -> Vec<(Inject, [u64; 3])> {
    let healed = run.facts::<Heal>("healed").map(|(op, heal)| (Some(heal.id), ms(op.time)));
    let healed: BTreeMap<_, _> = healed.collect();
    let recovered =
        run.facts::<Converged>("converged").map(|(op, converged)| (converged.after, ms(op.time)));
    let recovered: BTreeMap<_, _> = recovered.collect();
    let times = |from: u64, id: u64| {
        let until = healed.get(&Some(id)).copied().unwrap_or(u64::MAX);
        [from, until, recovered.get(&Some(id)).copied().unwrap_or(until)]
    };
    let injected = run.facts::<Inject>("inject");
    injected.map(|(op, inject)| (inject.clone(), times(ms(op.time), inject.id))).collect()
}

/// The time from each fault's injection until the cluster is undisturbed again, in milliseconds.
#[derive(Debug)]
pub(super) struct FaultWindows(Vec<(u64, u64)>);

impl FaultWindows {
    pub(super) fn of(run: &History) -> Self {
        let times = faults(run).into_iter().map(|(_, times)| times);
        Self(times.map(|[from, _, until]| (from, until.saturating_add(AFTERMATH_MS))).collect())
    }

    pub(super) fn overlaps(&self, from: u64, until: u64) -> bool {
        self.0.iter().any(|&(start, end)| start <= until && from <= end)
    }
}

impl fmt::Display for FaultWindows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ms", self.0)
    }
}

fn on_lan(run: &History, addresses: &BTreeMap<u64, IpAddr>) -> Vec<Incident> {
    let has_sites = Run::of(run).is_some_and(|run| run.world == SITES);
    // This workload drains nodes during each fault, so the target may hold any address.
    let has_drains =
        Run::of(run).is_some_and(|run| run.workloads.iter().any(|workload| workload == "admin"));
    let mut incidents = Vec::new();
    // The nodes that have recently been silent, and until when.
    let mut silences: Vec<(Vec<u64>, u64)> = Vec::new();
    for (Inject { fault, targets, leader, .. }, [from, until, recovered]) in faults(run) {
        let address = match targets[..] {
            [node] if !has_drains => addresses.get(&node).copied(),
            _ => None,
        };
        let listed = CONDITIONS.iter().find(|(_, names)| names.contains(&fault.as_str()));
        let condition = match listed.map(|(condition, _)| *condition) {
            None => continue,
            Some(
                mild @ (Condition::Slow
                | Condition::Stalled
                | Condition::Overloaded
                | Condition::Cut),
            ) => mild,
            // The fault itself records what happens to each site.
            Some(_) if has_sites => continue,
            Some(Condition::Crashed) if leader.is_none_or(|node| targets.contains(&node)) => {
                Condition::LeaderCrashed
            }
            Some(silent @ (Condition::Off | Condition::Unreachable | Condition::Isolated)) => {
                silences.retain(|(_, at)| at + FLAP_MS > from);
                let flaps = silences.iter().filter(|(nodes, _)| *nodes == targets).count();
                silences.push((targets, until.min(from + FLAP_MS)));
                if flaps >= 2 { Condition::Flapping } else { silent }
            }
            Some(other) => other,
        };
        incidents.push(Incident { condition, site: None, address, from, until, recovered });
    }
    incidents
}

fn at_sites(run: &History, addresses: &BTreeMap<u64, IpAddr>) -> Vec<Incident> {
    let fault =
        run.facts::<Inject>("inject").next().map(|(_, inject)| inject.fault).unwrap_or_default();
    let longest = if SHORT_CUTS.contains(&fault.as_str()) { SHORT_CUT_MS } else { u64::MAX };
    let mut incidents: Vec<Incident> = Vec::new();
    for (op, SiteChange { node, state }) in run.facts("site") {
        let (Some(address), at) = (addresses.get(&node).copied(), ms(op.time)) else { continue };
        let is_open = |incident: &&mut Incident| {
            incident.recovered == u64::MAX
                && incident.site.is_some_and(|site| site.address == address)
        };
        if let Some(open) = incidents.iter_mut().find(is_open) {
            open.until = open.until.min(at).min(open.from.saturating_add(longest));
            if state == SiteState::Healthy {
                open.recovered = at;
            }
            continue;
        }
        let condition = match state {
            SiteState::Off => Condition::Off,
            SiteState::Unreachable if fault == "cut-1s" => Condition::Cut,
            SiteState::Unreachable => Condition::Unreachable,
            SiteState::Isolated => Condition::Isolated,
            SiteState::PathDown => Condition::PathDown,
            SiteState::Restarting => Condition::Restarting,
            // The two losses themselves show when the other sites had no leader.
            SiteState::Healthy | SiteState::Reconnected | SiteState::Leaderless => continue,
        };
        let site = Some(Site { address, scope: Scope::Fixed });
        incidents.push(Incident {
            condition,
            site,
            address: None,
            from: at,
            until: u64::MAX,
            recovered: u64::MAX,
        });
    }
    incidents
}

/// Returns the periods in which a node shed load on account of a fault that may cause that.
fn overloads(run: &History) -> Vec<Incident> {
    let mut causes = faults(run);
    causes.retain(|(inject, _)| !HARMLESS.contains(&inject.fault.as_str()));
    let samples = run.facts::<Overloaded>("overloaded").map(|(op, _)| ms(op.time));
    let is_excused = |at: &u64| {
        causes
            .iter()
            .any(|(_, [from, _, until])| (*from..=until.saturating_add(CALM_MS)).contains(at))
    };
    let incident = |from| {
        let until = from + OVERLOAD_MS;
        Incident {
            condition: Condition::Overloaded,
            site: None,
            address: None,
            from,
            until,
            recovered: until,
        }
    };
    samples.filter(is_excused).map(incident).collect()
}

#[cfg(test)]
mod tests {
    use holdline_check::example::address;

    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn every_fault_that_excuses_something_exists() {
        for name in CONDITIONS.iter().flat_map(|(_, names)| *names).chain(&HARMLESS) {
            assert!(crate::fault::by_name(name).is_some(), "{name}");
        }
    }

    #[test]
    fn only_the_cdrs_of_a_hostile_customer_are_left_out() {
        let calls = |tenant: &str| {
            let hostile = HostileRun { tenant: tenant.into(), ..HostileRun::default() };
            let run = HistoryBuilder::default().fact("hostile", &hostile).cdr("5.0", "100", 10);
            Calls::of(&run.done()).history.calls.len()
        };
        assert_eq!([calls("t"), calls("another")], [0, 1]);
    }

    #[test]
    fn only_a_node_that_has_flapped_twice_is_given_more_time() {
        let pause =
            |run: HistoryBuilder, id| run.inject(id, "pause-leader").fact("healed", &Heal { id });
        let history = (1..=3).fold(HistoryBuilder::default(), pause).done();
        let conditions: Vec<_> =
            on_lan(&history, &BTreeMap::new()).iter().map(|incident| incident.condition).collect();
        assert_eq!(conditions, [Condition::Off, Condition::Off, Condition::Flapping]);
    }

    #[test]
    fn a_fault_affects_the_address_of_another_node_only_while_nodes_are_drained() {
        let affected = |workload: &str| {
            let run = Run { workloads: vec![workload.into()], ..Run::default() };
            let run = HistoryBuilder::default().fact("run", &run).inject(1, "pause-leader").done();
            on_lan(&run, &[(1, address(1))].into())[0].address
        };
        assert_eq!([affected("calls"), affected("admin")], [Some(address(1)), None]);
    }

    #[test]
    fn overload_control_excuses_calls_only_until_shortly_after_a_fault_that_is_not_harmless() {
        let at = |fault, ms| {
            let run =
                HistoryBuilder::default().at(100).inject(1, fault).fact("healed", &Heal { id: 1 });
            overloads(&run.at(ms).fact("overloaded", &Overloaded { node: 1 }).done()).len()
        };
        assert_eq!([at("stall", 100), at("stall", 1_000)], [0, 0]);
        assert_eq!([0, 1_000, 4_000].map(|ms| at("kill-leader", ms)), [0, 1, 0]);
    }

    #[test]
    fn a_short_cut_that_is_healed_late_is_no_loss() {
        let is_loss = |fault| {
            let change = |state| SiteChange { node: 1, state };
            let run = HistoryBuilder::default().inject(1, fault);
            let run = run.fact("site", &change(SiteState::Unreachable)).at(6_000);
            let run = run.fact("site", &change(SiteState::Reconnected)).done();
            at_sites(&run, &[(1, address(1))].into())[0].is_loss()
        };
        assert_eq!([is_loss("cut-4s"), is_loss("cut-7s")], [false, true]);
    }
}
