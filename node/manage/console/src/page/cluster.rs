//! The nodes page: PoPs, slot ownership, drains, load, round-trip times and recent slot moves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdline_api as api;
use holdline_api::time::{self, Timestamp};
use holdline_api::{
    Cell, ClusterHealthView, Grid, LoadPointView, Millis, NodeLoadParams, NodeLoadView, NodeView,
    OwnerReason, PopLossView, PopsView, SlotView, View,
};
use maud::{Html, html};

use super::chart::{self, Bar};
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::list::{self, List};
use crate::text::{counted, dash};
use crate::widget::{Tone, card, notice, render, timestamp};

/// How many rows of slot moves are shown.
const MAX_MOVES: usize = 8;

/// The period of the graphs of load, which is the default of the API.
const LOAD_MINUTES: u64 = 60;

pub(super) async fn page(user: &ConsoleUser) -> Html {
    let (health, pops, slots, load) = tokio::join!(
        user.read(api::cluster_health()),
        user.read(api::list_pops()),
        user.read(api::list_slots()),
        user.read(api::show_node_load(&NodeLoadParams::default())),
    );
    let all = slots.as_ref().map_or(&[][..], |page| &page.items);
    render(&health, |health| {
        let mut seen = BTreeSet::new();
        let pop_names = health.members.iter().map(|node| &node.pop).filter(|pop| seen.insert(*pop));
        html! {
            (card("PoPs and nodes", "status", &html! {
                div.pops { @for pop in pop_names { div.pop {
                    h3 { "PoP " (pop) }
                    div.nodes { @for member in health.members.iter().filter(|member| member.pop == *pop) {
                        (node(user, member, all, health.failure_tolerance))
                    } }
                } } }
                @if let Some(summary) = health.replicas.as_ref().and_then(api::ReplicasView::summary) {
                    p.muted { "Replica checks: " (summary) "." }
                }
                p.legend {
                    span { i.slot {} "on its preferred owner" }
                    span { i.slot.taken-over {} "taken over" }
                    span { i.slot.away {} "on another node" }
                }
            }))
            div #load .graphs { (render(&load, |load| load_graphs(load, user.now()))) }
            @if !health.pop_losses.is_empty() {
                (card("If a PoP is lost now", "status", &losses(user, &health.pop_losses)))
            }
            div.columns {
                (card("Round-trip times", "pop list", &render(&pops, |pops| round_trips(user, pops, &health.members))))
                (card("Slot moves", "", &render(&slots, |page| moves(user, &page.items))))
            }
        }
    })
}

pub(super) fn summary(user: &ConsoleUser, health: &ClusterHealthView) -> Html {
    let grid = Grid::new(&health.members).only(&["Node", "PoP", "State", "Slots", "Calls"]);
    List::with_columns(&health.members, grid, user.now())
        .link("Node", |_| "#/nodes".to_owned())
        .cell("State", |node, _| state(user, node))
        .render_or("No members.")
}

fn state(user: &ConsoleUser, node: &NodeView) -> Html {
    html! {
        (list::cell(&node.state(), user.now()))
        @if node.leader && (node.draining || !node.alive) { " " span.tag { "leader" } }
        @if !node.voter { " " span.tag { "learner" } }
    }
}

fn node(user: &ConsoleUser, node: &NodeView, slots: &[SlotView], failure_tolerance: usize) -> Html {
    let action = if node.draining { ConsoleAction::Undrain } else { ConsoleAction::Drain };
    let preferred = slots.iter().filter(|slot| slot.preferred_owner == node.id);
    let taken_over =
        slots.iter().filter(|slot| slot.owner == node.id && slot.preferred_owner != node.id);
    let moved = preferred.clone().filter(|slot| slot.owner != node.id).count();
    html! { article.node.down[!node.alive] id={ "node-" (node.id) } {
        header { h4 { "Node " (node.id) } (state(user, node)) (action(node.id).button(user)) }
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

/// Renders two graphs for each node. Those of calls share one scale, so that they can be compared.
fn load_graphs(load: &NodeLoadView, now: Millis) -> Html {
    let points = load.nodes.iter().flat_map(|node| &node.series);
    let most_calls = points.map(|point| point.calls as f64).fold(chart::FEW_CALLS, f64::max);
    html! { @for node in &load.nodes {
        @let cpu = minutes(&node.series, now, |point| point.cpu_percent.map(f64::from));
        @let calls = minutes(&node.series, now, |point| Some(point.calls as f64));
        div id={ "load-" (node.node) } { (card(&format!("Load of node {} in the last hour", node.node), "", &html! {
            p.legend { "CPU usage" }
            (chart::bars(&cpu, "%", 100.0))
            p.legend { "Concurrent calls" }
            (chart::bars(&calls, "calls", most_calls))
        })) }
    } }
}

/// Returns one bar for each minute of the period. Those in which the node was down have no value.
fn minutes(
    series: &[LoadPointView],
    now: Millis,
    value: impl Fn(&LoadPointView) -> Option<f64>,
) -> Vec<Bar> {
    let last = now.0 / 60_000;
    let bar = |minute: u64| {
        let at = time::format(Millis(minute * 60_000));
        let point = series.iter().find(|point| point.at.get(..16) == at.get(..16));
        let label = at.get(11..16).unwrap_or_default().to_owned();
        Bar { label, value: point.and_then(&value), url: None }
    };
    (last.saturating_sub(LOAD_MINUTES - 1)..=last).map(bar).collect()
}

fn losses(user: &ConsoleUser, losses: &[PopLossView]) -> Html {
    html! {
        (List::new(losses, user.now()).render_or("No members."))
        @for note in PopLossView::notes_of(losses) { p.muted { (note) } }
    }
}

fn round_trips(user: &ConsoleUser, pops: &PopsView, nodes: &[NodeView]) -> Html {
    let between = |from: &NodeView, to: &NodeView| {
        let found = pops.round_trips.iter().find(|trip| trip.from == from.id && trip.to == to.id);
        let found = found.filter(|_| from.alive && to.alive);
        found.map_or(Cell::Empty, |trip| Cell::Duration(Duration::from_micros(trip.round_trip_us)))
    };
    let mut grid = Grid { columns: vec!["From".to_owned()], rows: Vec::new() };
    for node in nodes {
        grid.columns.push(format!("To {}", node.id));
        let mut row = vec![Cell::Text(format!("Node {} ({})", node.id, node.pop))];
        row.extend(nodes.iter().map(|to| between(node, to)));
        grid.rows.push(row);
    }
    html! {
        (list::grid(&grid, user.now(), "No members."))
        @for warning in &pops.warnings { (notice(Tone::Warn, warning, "")) }
    }
}

/// The slots that moved between the same nodes, for the same reason, within one second.
#[derive(View)]
struct MoveRow<'a> {
    #[view(column = "Time")]
    at: &'a Timestamp,
    #[view(column = "Nodes")]
    nodes: String,
    #[view(column = "Reason")]
    reason: OwnerReason,
    #[view(column = "Slots")]
    slots: usize,
}

fn moves(user: &ConsoleUser, slots: &[SlotView]) -> Html {
    let mut moves = BTreeMap::new();
    let changes =
        slots.iter().flat_map(|slot| slot.history.iter().zip(slot.history.iter().skip(1)));
    for (old, new) in changes.filter(|(old, new)| old.node != new.node) {
        let key = (new.since.get(..19), old.node, new.node, new.reason.as_str());
        let row = moves.entry(key).or_insert_with(|| MoveRow {
            at: &new.since,
            nodes: format!("{} → {}", old.node, new.node),
            reason: new.reason,
            slots: 0,
        });
        row.slots += 1;
    }
    let newest: Vec<_> = moves.into_values().rev().take(MAX_MOVES).collect();
    List::new(&newest, user.now()).render_or("No slot has moved.")
}
