//! The nodes page: PoPs, slot ownership, drains, round-trip times and recent slot moves.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api as api;
use holdline_api::{ClusterHealthView, NodeView, PopLossOutcome, PopLossView, PopsView, SlotView};
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::text::{counted, dash, grouped};
use crate::widget::{Tone, badge, card, notice, render, table, timestamp};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let (health, pops, slots) = tokio::join!(
        user.read(api::cluster_health()),
        user.read(api::list_pops()),
        user.read(api::list_slots()),
    );
    let all = slots.as_ref().map_or(&[][..], |it| &it.items);
    render(&health, |health| {
        let mut seen = BTreeSet::new();
        let pop_names = health.members.iter().map(|node| &node.pop).filter(|pop| seen.insert(*pop));
        html! {
            (card("PoPs and nodes", "status", &html! {
                div.pops { @for pop in pop_names { div.pop {
                    h3 { "PoP " (pop) }
                    div.nodes { @for it in health.members.iter().filter(|it| it.pop == *pop) {
                        (node(user, it, all, health.failure_tolerance))
                    } }
                } } }
                p.legend {
                    span { i.slot {} "on its preferred owner" }
                    span { i.slot.taken-over {} "taken over" }
                    span { i.slot.away {} "on another node" }
                }
            }))
            (card("If a PoP is lost now", "status", &losses(&health.pop_losses)))
            div.columns {
                (card("Round-trip times", "pop list", &render(&pops, |it| round_trips(it, &health.members))))
                (card("Slot moves", "", &render(&slots, |it| moves(user, &it.items))))
            }
        }
    })
}

pub(super) fn summary(health: &ClusterHealthView) -> Markup {
    table(
        "Node|PoP|State|>Slots|>Calls",
        "No members.",
        &html! { @for node in &health.members { tr {
            th { a href="#/nodes" { "Node " (node.id) } }
            td { (node.pop) }
            td { (state(node)) }
            td.num { (node.slots_owned) }
            td.num { (grouped(node.calls as u64)) }
        } } },
    )
}

fn state(node: &NodeView) -> Markup {
    let (tone, word) = match (node.alive, node.draining, node.slots_owned + node.calls_at_address) {
        (false, ..) if node.impairment.is_some() => (Tone::Bad, "impaired"),
        (false, ..) => (Tone::Bad, "down"),
        (true, true, 0) => (Tone::Warn, "drained"),
        (true, true, _) => (Tone::Warn, "draining"),
        (true, false, _) => (Tone::Good, "up"),
    };
    html! {
        (badge(tone, word))
        @if node.leader { " " span.tag { "leader" } }
        @if !node.voter { " " span.tag { "learner" } }
    }
}

fn node(
    user: &ConsoleUser,
    node: &NodeView,
    slots: &[SlotView],
    failure_tolerance: usize,
) -> Markup {
    let action = if node.draining { ConsoleAction::Undrain } else { ConsoleAction::Drain };
    let preferred = slots.iter().filter(|it| it.preferred_owner == node.id);
    let taken_over = slots.iter().filter(|it| it.owner == node.id && it.preferred_owner != node.id);
    let moved = preferred.clone().filter(|it| it.owner != node.id).count();
    html! { article.node.down[!node.alive] id={ "node-" (node.id) } {
        header { h4 { "Node " (node.id) } (state(node)) (action(node.id).button(user)) }
        dl.details {
            dt { "Owns" } dd { (counted(node.slots_owned, "slot")) ", " (counted(node.calls, "call")) }
            dt { "SIP" } dd { @for address in &node.sip { (address) " " } }
            dt { "Version" } dd { (dash(node.version.as_ref())) }
            @if let Some(at) = &node.started_at { dt { "Started" } dd { (timestamp(at, user.now())) } }
            dt { "Replication lag" } dd { (dash(node.lag)) }
            dt { "CDRs" } dd { (dash(node.has_all_cdrs.map(|all| if all { "complete" } else { "incomplete" }))) }
        }
        div.slots role="img" aria-label={ (taken_over.clone().count()) " slots taken over, " (moved) " on other nodes" } {
            @for slot in preferred.chain(taken_over) {
                i.slot.taken-over[slot.preferred_owner != node.id].away[slot.owner != node.id]
                    title={ "Slot " (slot.slot) ": preferred owner " (slot.preferred_owner) ", owner " (slot.owner) } {}
            }
        }
        @if node.draining && node.alive { label {
            @if node.slots_owned > 0 { (counted(node.slots_owned, "slot")) " still to move" }
            @else if node.voter && failure_tolerance == 0 { b { "Do not stop it: the failure tolerance is 0." } }
            @else { "It owns no slots and can be stopped." }
            progress value=(moved) max=(moved + node.slots_owned) {}
        } }
    } }
}

fn losses(losses: &[PopLossView]) -> Markup {
    let outcome = |loss: &PopLossView| match loss.outcome {
        PopLossOutcome::Outage => badge(Tone::Bad, "outage"),
        PopLossOutcome::AlreadyDown => badge(Tone::Bad, "down"),
        PopLossOutcome::DialogsMove => badge(Tone::Good, "calls move"),
        PopLossOutcome::AddressesMove => badge(Tone::Good, "addresses move"),
        PopLossOutcome::NoCalls => badge(Tone::Good, "no calls"),
    };
    html! {
        (table("PoP|Outcome|Effect", "No members.", &html! { @for loss in losses { tr {
            th { (loss.pop) }
            td { (outcome(loss)) }
            td { (loss.summary) }
        } } }))
        @for note in PopLossView::notes_of(losses) { p.muted { (note) } }
    }
}

fn round_trips(pops: &PopsView, nodes: &[NodeView]) -> Markup {
    let columns = nodes.iter().fold("From".to_owned(), |all, it| format!("{all}|>to {}", it.id));
    let between = |from: &NodeView, to: &NodeView| {
        let found = pops.round_trips.iter().find(|it| (it.from, it.to) == (from.id, to.id));
        let found = found.filter(|_| from.alive && to.alive);
        dash(found.map(|it| format!("{:.1} ms", it.round_trip_us as f64 / 1e3)))
    };
    html! {
        (table(&columns, "No members.", &html! { @for from in nodes { tr {
            th { "Node " (from.id) " " span.muted { (from.pop) } }
            @for to in nodes { td.num { (between(from, to)) } }
        } } }))
        @for warning in &pops.warnings { (notice(Tone::Warn, warning, "")) }
    }
}

/// Renders recent slot moves. Moves between the same nodes within one second share a row.
fn moves(user: &ConsoleUser, slots: &[SlotView]) -> Markup {
    let mut moves = BTreeMap::new();
    for (old, new) in slots.iter().flat_map(|it| it.history.iter().zip(it.history.iter().skip(1))) {
        let key = (new.since.get(..19), old.node, new.node, &new.reason);
        moves.entry(key).or_insert((&new.since, 0_usize)).1 += 1;
    }
    moves.retain(|(_, from, to, _), _| from != to);
    table(
        "Time|Nodes|Reason|>Slots",
        "No slot has moved.",
        &html! {
            @for ((_, from, to, reason), (at, count)) in moves.into_iter().rev().take(8) { tr {
                td { (timestamp(at, user.now())) }
                td { (from) " → " (to) }
                td { (reason.replace('_', " ")) }
                td.num { (count) }
            } }
        },
    )
}
