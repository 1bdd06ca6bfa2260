//! The trunks page: state, statistics and anomalies.

use std::cmp::Reverse;

use holdline_api as api;
use holdline_api::{
    CallStatsView, CompareParams, Grid, Millis, ResourceQuery, StatsParams, StatsView, Table as _,
    TrunkQuery, TrunkReachability, TrunkRole, TrunkState, TrunkView, View,
};
use maud::{Html, html};

use super::PageQuery;
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::resource::Resource;
use crate::text::{given, tenant_url, with_query};
use crate::widget::{
    Tone, card, failure, filter_form, heading, next_page, notice, render, search_field, select,
    tenant_field,
};

const EDIT: Form = Form::Resource(Resource::Trunk);
const NONE: &str = "No trunks were found.";

/// The address, the pings and the registrations are shown in small print instead of columns.
const COLUMNS: [&str; 4] = ["Trunk", "State", "Latency", "Calls"];

#[derive(View)]
struct Row<'a> {
    #[view(columns)]
    trunk: &'a TrunkView,
    #[view(columns)]
    stats: Option<&'a CallStatsView>,
}

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let is_tenant = user.identity.tenant.is_some();
    let by = if is_tenant { "trunk_in" } else { "trunk" };
    let side = if is_tenant { "from" } else { "to" };
    let hour = StatsParams { by: given(by), limit: Some(1000), ..StatsParams::default() };
    let ResourceQuery { search, tenant, limit, cursor } = query.resources();
    let role = TrunkRole::ALL.into_iter().find(|role| role.as_str() == query.role);
    let wanted = TrunkQuery { search, tenant, role, stored_in: None, limit, cursor };
    let (trunks, stats, compared) = tokio::join!(
        user.read(api::list_trunks(&wanted)),
        user.read(api::show_stats(&hour)),
        user.part(api::compare_stats(&CompareParams::default())),
    );
    let mut filters = query.filters().to_vec();
    filters.push(("role", query.role.as_str()));
    let list = render(&trunks, |page| {
        html! {
            (list(user, &page.items, stats.as_ref().ok()))
            (next_page("trunks", &filters, "cursor", page.next.as_deref()))
        }
    });
    let buttons = html! {
        (Form::Carrier.button(user, "Add a carrier", ""))
        (EDIT.button_for(user, "Add a trunk", "", query.tenant.trim()))
    };
    let roles = [("", "all"), ("carrier", "carriers"), ("customer", "customers")];
    html! {
        (heading("Trunks", &buttons))
        (filter_form("trunks", &html! {
            (search_field("Name or address", &query.search))
            (tenant_field(&user.identity, &query.tenant))
            @if !is_tenant { (select("Role", "role", &query.role, &roles)) }
        }))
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
pub(super) fn summary(trunks: &[TrunkView]) -> Html {
    let mut first: Vec<_> = trunks.iter().collect();
    first.sort_by_key(|trunk| Reverse(trunk.tone()));
    first.truncate(8);
    // None of these columns shows a time.
    let list = List::with_columns(&first, Grid::new(&first).only(&COLUMNS), Millis(0))
        .link("Trunk", |trunk| stats_url(trunk))
        .cell("State", |trunk, state| html! { (state) (causes(trunk)) });
    html! {
        (list.render_or(NONE))
        @if first.len() < trunks.len() { a.more href="#/trunks" { "All trunks" } }
    }
}

fn list(user: &ConsoleUser, trunks: &[TrunkView], stats: Option<&StatsView>) -> Html {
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
                small {
                    (row.trunk.role)
                    @if row.trunk.role == TrunkRole::Customer { " " a href=(tenant_url(&row.trunk.tenant)) { (row.trunk.tenant) } }
                }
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
pub(super) fn causes(trunk: &TrunkView) -> Html {
    html! {
        @if trunk.reachability != TrunkReachability::Reachable { small { (trunk.reachability) } }
        @else if !trunk.probed { small { "not monitored" } }
        @if let Some(why) = trunk.unusable_cause.as_ref().or(trunk.lookup_error.as_ref()) {
            small.wrap { (why) }
        }
        @for registration in &trunk.registrations { small.wrap {
            (registration.summary())
            @if let Some(why) = &registration.failure { ": " (why) }
        } }
    }
}

fn buttons(user: &ConsoleUser, trunk: &TrunkView) -> Html {
    let action = match trunk.state == TrunkState::Disabled {
        true => ConsoleAction::EnableTrunk(trunk.name.to_string()),
        false => ConsoleAction::DisableTrunk(trunk.name.to_string()),
    };
    html! { (EDIT.button(user, "Edit", &trunk.name)) " " (action.button(user)) }
}

fn stats_url(trunk: &TrunkView) -> String {
    with_query("#/stats", &[("trunk", trunk.name.as_str())])
}
