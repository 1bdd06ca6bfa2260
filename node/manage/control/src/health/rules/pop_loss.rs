//! Predicts what the loss of each PoP would do, given the members that are up now. No I/O.
//!
//! The API, `holdline status`, `holdline doctor` and the console all show this one result. Calls are
//! counted at their current owner.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use holdline_api::{PopLossOutcome, PopLossView};
use holdline_model::{NodeRecord, NodeRole, counted};

use super::quorum_of;
use crate::health::status::{ClusterStatus, MemberStatus};

/// Returns the effect of losing each PoP, ordered by name. A single site has nothing to predict.
#[must_use]
pub fn predict(cluster: &ClusterStatus) -> Vec<PopLossView> {
    let pops: BTreeSet<&str> = cluster.members.iter().map(|member| &*member.pop).collect();
    if pops.len() == 1 {
        return Vec::new();
    }
    pops.into_iter().map(|pop| of_pop(pop, &cluster.members)).collect()
}

fn of_pop(pop: &str, members: &[MemberStatus]) -> PopLossView {
    let (here, elsewhere): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| &*member.pop == pop);
    let voters = members.iter().filter(|member| member.voter).count();
    let left: Vec<_> = elsewhere.iter().filter(|member| member.voter && member.alive).collect();
    let takes_calls = |record: &&NodeRecord| record.role == NodeRole::Full && !record.draining;
    let successors: Vec<_> =
        left.iter().filter_map(|member| member.record.as_ref()).filter(takes_calls).collect();
    let mut loss = PopLossView { pop: pop.into(), voters_left: left.len(), ..Default::default() };
    let quorum = quorum_of(voters);
    let count = left.len();
    let outage = if count < quorum {
        let voters = counted(voters, "voter");
        Some(format!("{count} of {voters} would be left, and a quorum needs {quorum}"))
    } else {
        successors.is_empty().then(|| "no node that can take calls would be left".to_owned())
    };
    if let Some(why) = outage {
        let notes = vec![OUTAGE.to_owned()];
        let summary = format!("OUTAGE: {why}");
        return PopLossView { outcome: PopLossOutcome::Outage, summary, notes, ..loss };
    }
    for (member, record) in here.iter().filter_map(|member| Some((member, member.record.as_ref()?)))
    {
        if successors.iter().any(|successor| record.shares_addresses_with(successor)) {
            loss.moving_addresses.extend(&record.sip);
            loss.calls_taken_over += member.calls;
        } else {
            loss.lost_addresses.extend(&record.sip);
            loss.calls_moved += member.calls.saturating_sub(member.ringing);
            loss.calls_at_risk += member.ringing;
        }
    }
    loss.outcome = if here.iter().all(|member| !member.alive) {
        PopLossOutcome::AlreadyDown
    } else if !loss.lost_addresses.is_empty() {
        PopLossOutcome::DialogsMove
    } else if !loss.moving_addresses.is_empty() {
        PopLossOutcome::AddressesMove
    } else {
        PopLossOutcome::NoCalls
    };
    describe(loss, voters)
}

/// Adds the summary and the notes for a loss that the cluster survives.
fn describe(mut loss: PopLossView, voters: usize) -> PopLossView {
    let is_down = loss.outcome == PopLossOutcome::AlreadyDown;
    let state = if is_down { "already down; service continues" } else { "service continues" };
    let mut parts =
        vec![format!("{state} with {} of {}", loss.voters_left, counted(voters, "voter"))];
    let moving = hosts(&loss.moving_addresses);
    let lost = hosts(&loss.lost_addresses);
    if !moving.is_empty() && !is_down {
        let calls = counted(loss.calls_taken_over, "call");
        parts.push(format!("another PoP takes over {moving} and {calls}"));
        loss.notes.push(TAKEOVER.to_owned());
    }
    if !lost.is_empty() {
        parts.push(format!("no service at {lost}"));
        if !is_down {
            parts.push(format!("{} moved by re-INVITE", counted(loss.calls_moved, "call")));
            parts.push(format!("{} may fail", counted(loss.calls_at_risk, "ringing call")));
        }
        loss.notes.extend([CARRIERS, PHONES].map(str::to_owned));
    }
    if loss.outcome == PopLossOutcome::NoCalls {
        parts.push("it handles no calls".to_owned());
    }
    PopLossView { summary: parts.join("; "), ..loss }
}

/// Lists the distinct IP addresses.
fn hosts(addresses: &[SocketAddr]) -> String {
    let ips: BTreeSet<_> = addresses.iter().map(SocketAddr::ip).collect();
    ips.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

const OUTAGE: &str = "In an outage, audio continues, but no call can be set up or hung up.";
const TAKEOVER: &str = "Where an address is taken over, calls and registrations continue; \
    TCP, TLS and WebSocket peers reconnect.";
const CARRIERS: &str = "Where an address has no service, carriers must fail over to the other \
    addresses, and accept requests from them.";
const PHONES: &str = "Phones that are registered only there, behind NAT or over a connection, \
    are unreachable until they register again.";

#[cfg(test)]
mod tests {
    use holdline_model::AddressScope::{self, Cluster, Node, Pop};

    use super::*;
    use crate::health::rules::samples;

    fn layout(pops: &str, scope: AddressScope) -> ClusterStatus {
        let mut cluster = samples::in_pops(pops);
        for member in &mut cluster.members {
            member.record.as_mut().unwrap().address_scope = scope;
            (member.calls, member.ringing) =
                if member.role == NodeRole::Full { (10, 1) } else { (0, 0) };
        }
        cluster
    }

    fn outcomes(cluster: &ClusterStatus) -> Vec<PopLossOutcome> {
        predict(cluster).iter().map(|loss| loss.outcome).collect()
    }

    #[test]
    fn the_outcome_follows_from_the_votes_the_roles_and_the_address_scope() {
        use PopLossOutcome::{AddressesMove, DialogsMove, NoCalls, Outage};
        for (pops, scope, expected) in [
            ("aab", Pop, &[Outage, DialogsMove][..]),
            ("aaa", Cluster, &[]),
            ("aabb", Cluster, &[Outage, Outage]),
            ("abc", Node, &[DialogsMove; 3]),
            ("abc", Cluster, &[AddressesMove; 3]),
            ("aabbC", Pop, &[DialogsMove, DialogsMove, NoCalls]),
            ("aBC", Cluster, &[Outage, NoCalls, NoCalls]),
        ] {
            assert_eq!(outcomes(&layout(pops, scope)), expected, "{pops} {scope:?}");
        }
    }

    #[test]
    fn members_that_are_down_or_draining_are_not_counted_on() {
        use PopLossOutcome::{AlreadyDown, DialogsMove, NoCalls, Outage};
        let mut cluster = layout("abc", Pop);
        cluster.members[2].alive = false;
        assert_eq!(outcomes(&cluster), [Outage, Outage, AlreadyDown]);
        let losses = predict(&cluster);
        assert_eq!(losses[0].summary, "OUTAGE: 1 of 3 voters would be left, and a quorum needs 2");
        assert_eq!(
            losses[2].summary,
            "already down; service continues with 2 of 3 voters; no service at 127.0.0.13"
        );
        let mut cluster = layout("abC", Pop);
        cluster.members[1].record.as_mut().unwrap().draining = true;
        assert_eq!(outcomes(&cluster), [Outage, DialogsMove, NoCalls]);
    }

    #[test]
    fn calls_are_counted_by_what_happens_to_their_address() {
        let mut cluster = layout("aabbc", Pop);
        cluster.members[0].record.as_mut().unwrap().address_scope = Cluster;
        let loss = predict(&cluster).remove(0);
        assert_eq!(
            loss.summary,
            "service continues with 3 of 5 voters; another PoP takes over 127.0.0.11 and 10 calls; \
             no service at 127.0.0.12; 9 calls moved by re-INVITE; 1 ringing call may fail"
        );
        assert_eq!(loss.notes, [TAKEOVER, CARRIERS, PHONES]);
    }
}
