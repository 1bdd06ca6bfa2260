//! The page of one customer.
//!
//! Invariant: every request names the tenant and has a limit, so the page takes the same time
//! however many customers there are. A part that the user may not read is left out.

use futures::FutureExt as _;
use holdline_api as api;
use holdline_api::{
    AlertQuery, BalanceView, Grid, Money, Name, NumberQuery, PagingQuery, Placement, StatsParams,
    StatsStep, TenantDetailView, TenantView, TrunkQuery, TrunkView, UserQuery,
};
use maud::{Html, html};

use super::trends::Trends;
use super::{PAGE_ROWS, calls, chart, numbers, trunks};
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::{self, List};
use crate::resource::{Kind, Resource, key_text, label};
use crate::search::CallSearch;
use crate::text::{dash, given, grouped, quoted, with_options, with_query};
use crate::widget::{Tone, card, heading, money, notice, render, tile, timestamp, usage};

/// The number of numbers, calls and top-ups that are shown.
const ROWS: usize = 10;

pub(super) async fn page(user: &ConsoleUser, name: &str) -> Html {
    let of_tenant =
        TrunkQuery { tenant: given(name), limit: Some(PAGE_ROWS), ..Default::default() };
    // A tenant's token may have about a dozen requests in progress, for all its open pages.
    let (detail, trunks, (alerts, top_ups), (registrations, numbers), calls, graphs) = tokio::join!(
        user.read(api::get_tenant(name)).boxed(),
        user.part(api::list_trunks(&of_tenant)).boxed(),
        async { (alerts(user, name).await, top_ups(user, name).await) }.boxed(),
        async { (registrations(user, name).await, assigned_numbers(user, name).await) }.boxed(),
        recent_calls(user, name).boxed(),
        graphs(user, name).boxed(),
    );
    render(&detail, |detail| {
        let tenant = &detail.tenant;
        html! {
            (heading(&format!("Customer {name}"), &buttons(user, tenant)))
            @if let Some(about) = tenant.description() { p #about .muted { (about) } }
            div #notices .stack { (notices(tenant)) (alerts) }
            @if let Some(account) = &tenant.balance { div #money { (amounts(account)) } }
            dl #usage .tiles {
                (tile("Active calls", grouped(tenant.calls.into()), tenant.channels.map_or("no limit".to_owned(), |limit| format!("limit {limit}"))))
                (tile("CPS limit", dash(tenant.cps), if tenant.cps.is_some() { "new calls per second" } else { "no limit" }))
                (tile("Users", grouped(detail.user_count), format!("{} suspended", tenant.suspended_users)))
                (tile("Numbers", grouped(detail.number_count), ""))
            }
            div #parts .columns {
                div.stack {
                    @if let Some(trunks) = &trunks { div #trunks {
                        @let list = render(trunks, |page| trunk_list(user, tenant, &page.items));
                        (card("Trunks", &with_options("trunk list", &[("tenant", name)]), &list))
                    } }
                    (numbers)
                }
                div.stack {
                    div #settings { (card("Settings and limits", &format!("tenant show {}", quoted(name)), &settings(detail))) }
                    (services(user, detail))
                }
            }
            (registrations)
            (calls)
            (graphs)
            @if tenant.balance.is_some() { (top_ups) }
        }
    })
}

fn buttons(user: &ConsoleUser, tenant: &TenantView) -> Html {
    let name = tenant.name.as_str();
    html! {
        (list::cell(&tenant.health(), user.now()))
        @if user.identity.may(&api::list_cdrs::ENDPOINT) {
            a.button href=(with_query("#/calls", &[("tenant", name)])) { "Calls" }
        }
        (Form::Resource(Resource::Tenant).button_for(user, "Edit", name, name))
        (Form::TopUp.button(user, "Top up", name))
        @if tenant.suspension.is_some() { (ConsoleAction::ResumeTenant(name.to_owned()).button(user)) }
        @else { (Form::Suspend.button(user, "Suspend", name)) }
    }
}

/// Renders why the tenant's calls fail, or why a change to it has no effect.
fn notices(tenant: &TenantView) -> Html {
    let reached = tenant.balance.as_ref().and_then(|account| account.limit_reached);
    let available = tenant.balance.as_ref().and_then(|account| account.available);
    html! {
        @if let Some(suspension) = &tenant.suspension { div #suspended {
            (notice(Tone::Bad, &format!("new calls are rejected. Suspended {}", suspension.summary()), ""))
        } }
        @if let Some(reached) = reached { (notice(Tone::Bad, &format!("calls are rejected: {}", reached.effect()), "")) }
        @else if available == Some(Money::ZERO) {
            (notice(Tone::Bad, "no money is available, so new calls that have a price are rejected", ""))
        }
        @if tenant.channels.is_some_and(|limit| tenant.calls >= limit) {
            (notice(Tone::Bad, "new calls are rejected: the limit on concurrent calls is reached", ""))
        }
        @if let Some(error) = &tenant.error { (notice(Tone::Bad, &format!("this node cannot use the customer's settings: {error}"), "")) }
        @if tenant.has_overridden_row {
            (notice(Tone::Warn, "the cluster configuration defines this customer, and overrides its row", ""))
        }
    }
}

fn amounts(account: &BalanceView) -> Html {
    let shown = |amount: Money| money(amount, account.currency);
    let limit = |name: &str, limit: Option<Money>| match limit {
        Some(limit) => html! { (name) " " (shown(limit)) },
        None => html! { "no " (name) },
    };
    let terms = match account.prepaid {
        true => html! { "prepaid" },
        false => limit("credit limit", account.credit_limit),
    };
    let available = account.available.map_or_else(|| html! { "unlimited" }, shown);
    html! { dl.tiles.amounts {
        (tile("Balance", shown(account.balance), terms))
        (tile("Available", available, html! { (shown(account.reserved)) " reserved" }))
        (tile("Spent today", shown(account.spent_today), limit("daily limit", account.daily_limit)))
        (tile("Charged in total", shown(account.charged), html! { (shown(account.topped_up)) " topped up" }))
    } }
}

fn settings(detail: &TenantDetailView) -> Html {
    const SHOWN_ELSEWHERE: [&str; 5] =
        ["name", "description", "profile", "sell_deck", "inbound_deck"];
    let tenant = &detail.tenant;
    let keys = tenant.config.iter().filter(|(key, _)| !SHOWN_ELSEWHERE.contains(&key.as_str()));
    html! { dl.details {
        @if let Some(profile) = &tenant.profile { dt { "Profile" } dd { (profile) span.muted { " (provides what is not listed)" } } }
        dt { "Sell deck" } dd { (dash(tenant.sell_deck.as_ref())) }
        @if let Some(deck) = &tenant.inbound_deck { dt { (label("inbound_deck")) } dd { (deck) } }
        @for (key, value) in keys { dt { (label(key)) } dd { (key_text(value)) } }
        @if !tenant.domains.is_empty() { dt { "Domains" } dd { (tenant.domains.join(", ")) } }
        @if !detail.other_limits.is_empty() {
            dt { "Shared limits" } dd { @for limit in &detail.other_limits { div { (limit) } } }
        }
        @if tenant.stored_in == Placement::Document { dt { "Defined in" } dd { "the cluster configuration" } }
    } }
}

/// Renders the resources in the tenant's row, with links to their forms and to their lists.
fn services(user: &ConsoleUser, detail: &TenantDetailView) -> Html {
    let tenant = detail.tenant.name.as_str();
    let kinds = [
        (Resource::Application, "applications", "Applications", &detail.applications),
        (Resource::Webhook, "webhooks", "Webhooks", &detail.webhooks),
        (Resource::Barring, "barrings", "Barring rules", &detail.barrings),
    ];
    let readable = |resource: Resource| user.identity.may(&Kind::of(resource).listing());
    let kinds: Vec<_> = kinds.into_iter().filter(|(resource, ..)| readable(*resource)).collect();
    let link = |resource: Resource, name: &Name| {
        let url = Form::Resource(resource).url(user, &format!("{name}@{tenant}"), tenant);
        html! { div { @if let Some(url) = url { a href=(url) { (name) } } @else { (name) } } }
    };
    let list = html! {
        dl.details { @for (resource, page, title, names) in &kinds {
            dt { a href=(with_query(&format!("#/{page}"), &[("tenant", tenant)])) { (title) } }
            dd { @if names.is_empty() { "–" } @for name in *names { (link(*resource, name)) } }
        } }
        div.more.actions { @for (resource, ..) in &kinds {
            (Form::Resource(*resource).button_for(user, &Kind::of(*resource).add_title(), "", tenant))
        } }
    };
    html! { @if !kinds.is_empty() { div #services { (card("Services", "", &list)) } } }
}

fn trunk_list(user: &ConsoleUser, tenant: &TenantView, listed: &[TrunkView]) -> Html {
    const EDIT: Form = Form::Resource(Resource::Trunk);
    let grid = Grid::new(listed).only(&["Trunk", "State", "Calls"]);
    let list = List::with_columns(listed, grid, user.now())
        .id(|trunk| format!("trunk-{}", trunk.name))
        .cell("Trunk", |trunk, name| html! { (name) small { (trunk.address) } })
        .cell("State", |trunk, state| html! { (state) (trunks::causes(trunk)) })
        .cell("Calls", |trunk, calls| {
            let counted = tenant.trunks.iter().find(|known| known.name == trunk.name);
            counted.map_or_else(|| calls.clone(), |known| usage(known.calls, known.channels))
        })
        .actions(|trunk| EDIT.button_for(user, "Edit", &trunk.name, &tenant.name));
    let add = EDIT.button_for(user, "Add a trunk", "", &tenant.name);
    html! {
        (list.render_or("This customer has no trunks."))
        (footer(&add, (tenant.trunks.len() > listed.len()).then_some("trunks"), &tenant.name))
    }
}

async fn alerts(user: &ConsoleUser, tenant: &str) -> Html {
    let query = AlertQuery { tenant: given(tenant), limit: Some(PAGE_ROWS), ..Default::default() };
    let Some(alerts) = user.part(api::list_alerts(&query)).await else { return html! {} };
    render(&alerts, |page| {
        html! { @for alert in &page.items { div.stack id={ "alert-" (alert.id) } {
            (notice(Tone::Warn, &alert.cause, &alert.next_step))
            small { "Since " (timestamp(&alert.started_at, user.now())) }
        } } }
    })
}

async fn registrations(user: &ConsoleUser, tenant: &str) -> Html {
    let query = UserQuery { tenant: given(tenant), limit: Some(PAGE_ROWS), cursor: None };
    let Some(found) = user.part(api::list_registrations(&query)).await else { return html! {} };
    let list = render(&found, |page| {
        let grid = Grid::new(&page.items).only(&["User", "Source", "Expires"]);
        let users =
            html! { a.button href=(with_query("#/users", &[("tenant", tenant)])) { "Users" } };
        html! {
            (list::grid(&grid, user.now(), "No devices are registered."))
            (footer(&users, page.next.as_ref().map(|_| "registrations"), tenant))
        }
    });
    let command = with_options("registration list", &[("tenant", tenant)]);
    html! { div #registrations { (card("Registrations", &command, &list)) } }
}

async fn assigned_numbers(user: &ConsoleUser, tenant: &str) -> Html {
    let query = NumberQuery { tenant: given(tenant), limit: Some(ROWS), ..Default::default() };
    let Some(found) = user.part(api::list_numbers(&query)).await else { return html! {} };
    let list = render(&found, |page| {
        let grid = Grid::new(&page.items).only(&["Number", "Targets"]);
        let list = List::with_columns(&page.items, grid, user.now())
            .cell("Targets", |entry, _| numbers::targets(entry))
            .actions(|entry| Form::Number.button_for(user, "Edit", &entry.number, tenant));
        let add = Form::Number.button_for(user, "Assign a number", "", tenant);
        html! {
            (list.render_or("This customer has no numbers."))
            (footer(&add, page.next.as_ref().map(|_| "numbers"), tenant))
        }
    });
    let command = with_options("number list", &[("tenant", tenant)]);
    html! { div #numbers { (card("Numbers", &command, &list)) } }
}

async fn recent_calls(user: &ConsoleUser, tenant: &str) -> Html {
    if !user.identity.may(&api::list_cdrs::ENDPOINT) {
        return html! {};
    }
    let search = CallSearch { tenant: tenant.to_owned(), ..CallSearch::default() };
    let found = Box::pin(search.page(user, ROWS)).await;
    let list = render(&found, |found| {
        let newest = found.calls.get(..ROWS).unwrap_or(&found.calls);
        html! { (calls::table(user, newest, "No recent calls.")) (footer(&html! {}, Some("calls"), tenant)) }
    });
    let command = with_options("cdr list --reverse", &[("tenant", tenant)]);
    html! { div #recent { (card("Recent calls", &command, &list)) } }
}

async fn top_ups(user: &ConsoleUser, tenant: &str) -> Html {
    let query = PagingQuery { limit: Some(ROWS), cursor: None };
    let Some(found) = user.part(api::list_top_ups(tenant, &query)).await else { return html! {} };
    let list = render(&found, |page| List::new(&page.items, user.now()).render_or("None."));
    let command = format!("tenant top-ups {}", quoted(tenant));
    html! { div #top-ups { (card("Latest top-ups", &command, &list)) } }
}

async fn graphs(user: &ConsoleUser, tenant: &str) -> Html {
    let day = StatsParams {
        since: given("24h"),
        step: Some(StatsStep::Hour),
        tenant: given(tenant),
        ..StatsParams::default()
    };
    let stats = user.read(api::show_stats(&day)).await;
    let trends = Trends { tenant, trunk: "", since: "30d", step: "day" }.graphs(user).await;
    let concurrent = render(&stats, |stats| chart::concurrent_calls(&stats.total.series));
    html! { div #concurrent { (card("Concurrent calls, peak per hour", "", &concurrent)) } (trends) }
}

/// Renders the last line of a card: its button, and a link to the tenant's items on page `more`.
fn footer(button: &Html, more: Option<&str>, tenant: &str) -> Html {
    html! { div.more.actions {
        (button)
        @if let Some(page) = more { a href=(with_query(&format!("#/{page}"), &[("tenant", tenant)])) { "All " (page) } }
    } }
}
