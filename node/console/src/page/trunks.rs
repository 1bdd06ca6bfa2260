//! The trunks page: state, statistics and anomalies.

use std::cmp::Reverse;

use holdline_api as api;
use holdline_api::{
    CallStatsView, CompareParams, Grid, Millis, StatsParams, StatsView, Table as _,
    TrunkReachability, TrunkState, TrunkView, View,
};
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::{Form, Resource};
use crate::list::List;
use crate::text::{given, with_query};
use crate::widget::{Tone, card, failure, heading, notice, render};

const EDIT: Form = Form::Resource(Resource::Trunk);
const NONE: &str = "No trunks are configured.";

/// The address, the pings and the registrations are shown in small print instead of columns.
const COLUMNS: [&str; 4] = ["Trunk", "State", "Latency", "Calls"];

#[derive(View)]
struct Row<'a> {
    #[view(columns)]
    trunk: &'a TrunkView,
    #[view(columns)]
    stats: Option<&'a CallStatsView>,
}

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let is_tenant = user.identity.tenant.is_some();
    let by = if is_tenant { "trunk_in" } else { "trunk" };
    let side = if is_tenant { "from" } else { "to" };
    let hour = StatsParams { by: given(by), limit: Some(1000), ..StatsParams::default() };
    let (trunks, stats, compared) = tokio::join!(
        user.read(api::list_trunks(&api::TrunkQuery::default())),
        user.read(api::show_stats(&hour)),
        user.part(api::compare_stats(&CompareParams::default())),
    );
    let list = render(&trunks, |page| list(user, &page.items, stats.as_ref().ok()));
    html! {
        (heading("Trunks", &EDIT.button(user, "Add a trunk", "")))
        @if let Err(problem) = &stats { (failure(problem)) }
        @if let Ok(StatsView { incomplete: Some(why), .. }) = &stats { (notice(Tone::Warn, why, "")) }
        @if let Some(compared) = &compared { (render(compared, |comparison| html! {
            @for anomaly in comparison.anomalies.iter().take(8) {
                (notice(Tone::Warn, &anomaly.summary, "holdline stats compare"))
            }
        })) }
        div #trunks {
            (card(&format!("Trunks, with calls {side} them in the last hour"), &format!("stats --by {by} --since 1h"), &list))
        }
        p { a href="#/stats?by=trunk_in" { "Statistics for inbound calls" } }
    }
}

/// Renders up to eight trunks, unhealthy ones first.
pub(super) fn summary(trunks: &[TrunkView]) -> Markup {
    let mut first: Vec<_> = trunks.iter().collect();
    first.sort_by_key(|trunk| Reverse(trunk.tone()));
    first.truncate(8);
    // None of these columns shows a time.
    let list = List::with_columns(&first, Grid::new(&first).only(&COLUMNS), Millis(0))
        .link("Trunk", |trunk| stats_url(trunk))
        .cell("State", |trunk, state| html! { (state) (causes(trunk)) });
    html! {
        (list.render_or(NONE))
        @if first.len() < trunks.len() { a.more href="#/trunks" { "All " (trunks.len()) } }
    }
}

fn list(user: &ConsoleUser, trunks: &[TrunkView], stats: Option<&StatsView>) -> Markup {
    let rows: Vec<_> =
        trunks.iter().map(|trunk| Row { trunk, stats: stats_of(trunk, stats) }).collect();
    let of_stats = CallStatsView::columns().into_iter().filter(|column| !column.is_detail);
    let columns: Vec<_> = COLUMNS.into_iter().chain(of_stats.map(|column| column.name)).collect();
    List::with_columns(&rows, Grid::new(&rows).only(&columns), user.now())
        .id(|row| format!("trunk-{}", row.trunk.name))
        .cell("Trunk", |row, name| {
            html! {
                @if user.identity.tenant.is_some() { (name) }
                @else { a href=(stats_url(row.trunk)) { (name) } }
                small { (row.trunk.address) }
                small { (row.trunk.role) }
            }
        })
        .cell("State", |row, state| html! { (state) (causes(row.trunk)) })
        .actions(|row| buttons(user, row.trunk))
        .render_or(NONE)
}

fn stats_of<'a>(trunk: &TrunkView, stats: Option<&'a StatsView>) -> Option<&'a CallStatsView> {
    let row = stats?.rows.iter().find(|row| {
        [row.subject.trunk.as_ref(), row.subject.trunk_in.as_ref()].contains(&Some(&trunk.name))
    });
    row.map(|row| &row.stats)
}

/// Renders what explains a trunk's state and its color.
fn causes(trunk: &TrunkView) -> Markup {
    html! {
        @if trunk.reachability != TrunkReachability::Reachable { small { (trunk.reachability) } }
        @if let Some(why) = trunk.unusable_cause.as_ref().or(trunk.lookup_error.as_ref()) {
            small.wrap { (why) }
        }
        @for registration in &trunk.registrations { small.wrap {
            (registration.summary())
            @if let Some(why) = &registration.failure { ": " (why) }
        } }
    }
}

fn buttons(user: &ConsoleUser, trunk: &TrunkView) -> Markup {
    let action = match trunk.state == TrunkState::Disabled {
        true => ConsoleAction::EnableTrunk(trunk.name.to_string()),
        false => ConsoleAction::DisableTrunk(trunk.name.to_string()),
    };
    html! { (EDIT.button(user, "Edit", &trunk.name)) " " (action.button(user)) }
}

fn stats_url(trunk: &TrunkView) -> String {
    with_query("#/stats", &[("trunk", trunk.name.as_str())])
}
