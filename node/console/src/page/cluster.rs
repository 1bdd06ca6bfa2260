//! Sites and nodes: the slots that each owns, drains, round trips, and the last moves of slots.

use std::collections::{BTreeMap, BTreeSet};

use holdline_admin::view::{ClusterHealthView, NodeView, PageView, PopsView, SlotView};
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::Visitor;
use crate::text::{counted, dash, grouped};
use crate::widget::{Tone, badge, card, moment, notice, shown, table};

pub(super) async fn page(visitor: &Visitor) -> Markup {
    let (health, pops, slots) = tokio::join!(
        visitor.read::<ClusterHealthView>("/v1/cluster/health"),
        visitor.read::<PopsView>("/v1/pops"),
        visitor.read::<PageView<SlotView>>("/v1/slots"),
    );
    let all = slots.as_ref().map_or(&[][..], |it| &it.items);
    shown(&health, |health| {
        let mut seen = BTreeSet::new();
        let sites = health.members.iter().map(|node| &node.pop).filter(|site| seen.insert(*site));
        html! {
            (card("Sites and nodes", "status", &html! {
                div.sites { @for site in sites { div.site {
                    h3 { "Site " (site) }
                    div.nodes { @for it in health.members.iter().filter(|it| it.pop == *site) {
                        (node(visitor, it, all, health.failure_tolerance))
                    } }
                } } }
                p.legend {
                    span { i.slot {} "slot at home" }
                    span { i.slot.guest {} "taken over" }
                    span { i.slot.away {} "with another node" }
                }
            }))
            div.columns {
                (card("Round trips", "pop list", &shown(&pops, |it| round_trips(it, &health.members))))
                (card("Moves of slots", "", &shown(&slots, |it| moves(visitor, &it.items))))
            }
        }
    })
}

pub(super) fn summary(health: &ClusterHealthView) -> Markup {
    table(
        "Node|Site|State|>Slots|>Calls",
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
    let (tone, word) = match (node.alive, node.draining, node.slots_owned) {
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

fn node(visitor: &Visitor, node: &NodeView, slots: &[SlotView], failure_tolerance: usize) -> Markup {
    let action = if node.draining { ConsoleAction::Undrain } else { ConsoleAction::Drain };
    let home = slots.iter().filter(|it| it.preferred_owner == node.id);
    let guests = slots.iter().filter(|it| it.owner == node.id && it.preferred_owner != node.id);
    let moved = home.clone().filter(|it| it.owner != node.id).count();
    html! { article.node.down[!node.alive] id={ "node-" (node.id) } {
        header { h4 { "Node " (node.id) } (state(node)) (action(node.id).button(visitor)) }
        dl.facts {
            dt { "Owns" } dd { (counted(node.slots_owned, "slot")) ", " (counted(node.calls, "call")) }
            dt { "SIP" } dd { @for address in &node.sip { (address) " " } }
            dt { "Version" } dd { (dash(node.version.as_ref())) }
            @if let Some(at) = &node.started_at { dt { "Started" } dd { (moment(at, visitor.now())) } }
            dt { "Log lag" } dd { (dash(node.lag)) }
        }
        div.slots role="img" aria-label={ (guests.clone().count()) " slots taken over, " (moved) " with other nodes" } {
            @for slot in home.chain(guests) {
                i.slot.guest[slot.preferred_owner != node.id].away[slot.owner != node.id]
                    title={ "Slot " (slot.slot) ": home " (slot.preferred_owner) ", owner " (slot.owner) } {}
            }
        }
        @if node.draining && node.alive { label {
            @if node.slots_owned > 0 { (counted(node.slots_owned, "slot")) " still to move" }
            @else if node.voter && failure_tolerance == 0 { b { "Do not stop it: the majority needs its vote." } }
            @else { "It owns nothing, and can be stopped." }
            progress value=(moved) max=(moved + node.slots_owned) {}
        } }
    } }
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
        @for warnings in &pops.warnings { (notice(Tone::Warn, warnings, "")) }
    }
}

/// Slots that went the same way in one second are one row.
fn moves(visitor: &Visitor, slots: &[SlotView]) -> Markup {
    let mut moves = BTreeMap::new();
    for (old, new) in slots.iter().flat_map(|it| it.history.iter().zip(it.history.iter().skip(1))) {
        let key = (new.since.get(..19), old.node, new.node, &new.reason);
        moves.entry(key).or_insert((&new.since, 0_usize)).1 += 1;
    }
    moves.retain(|(_, from, to, _), _| from != to);
    table(
        "When|Nodes|Why|>Slots",
        "No slot has moved.",
        &html! {
            @for ((_, from, to, reason), (at, count)) in moves.into_iter().rev().take(8) { tr {
                td { (moment(at, visitor.now())) }
                td { (from) " → " (to) }
                td { (reason.replace('_', " ")) }
                td.num { (count) }
            } }
        },
    )
}
