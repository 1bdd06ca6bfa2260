//! The list of tenants, and the page of one tenant.

use holdline_api as api;
use holdline_api::{BalanceView, Grid, Money, PagingQuery, TenantDetailView, TenantView};
use maud::{Markup, html};

use super::trends::Trends;
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::{Form, Resource, key_text};
use crate::list::{self, List};
use crate::text::{amount, dash, grouped, quoted, tenant_url, with_query};
use crate::widget::{Tone, card, heading, notice, render, tile};

const TOP_UPS: usize = 10;
const COLUMNS: [&str; 7] =
    ["Tenant", "State", "Calls", "CPS limit", "Balance", "Spent today", "Sell deck"];
const EDIT: Form = Form::Resource(Resource::Tenant);

pub(super) async fn list(user: &ConsoleUser) -> Markup {
    let list = render(
        &user.read(api::list_tenants(&api::TenantListQuery::default())).await,
        |page| {
            List::with_columns(&page.items, Grid::wide(&page.items).only(&COLUMNS), user.now())
            .id(|tenant| format!("tenant-{}", tenant.name))
            .link("Tenant", |tenant| tenant_url(&tenant.name))
            .cell("Tenant", |tenant, link| {
                html! { (link) @if let Some(about) = tenant.description() { small.wrap { (about) } } }
            })
            .cell("Calls", |tenant, calls| usage(calls, tenant.channels))
            .actions(|tenant| EDIT.button(user, "Edit", &tenant.name))
            .render_or("There are no tenants yet.")
        },
    );
    html! {
        (heading("Tenants", &EDIT.button(user, "Add a tenant", "")))
        (card("All tenants", "tenant list", &list))
    }
}

pub(super) async fn page(user: &ConsoleUser, name: &str) -> Markup {
    let trends = Trends { tenant: name, trunk: "", since: "30d", step: "day" };
    let recent = PagingQuery { limit: Some(TOP_UPS), cursor: None };
    let (detail, payments, graphs) = tokio::join!(
        user.read(api::get_tenant(name)),
        user.part(api::list_top_ups(name, &recent)),
        trends.graphs(user),
    );
    render(&detail, |detail| {
        let tenant = &detail.tenant;
        let buttons = html! {
            (list::cell(&tenant.health(), user.now()))
            @if user.identity.may(&api::list_cdrs::ENDPOINT) {
                a.button href=(with_query("#/calls", &[("tenant", name)])) { "Calls" }
            }
            (EDIT.button(user, "Edit", name))
            (Form::TopUp.button(user, "Top up", name))
            @if tenant.suspension.is_some() { (ConsoleAction::ResumeTenant(name.to_owned()).button(user)) }
            @else { (Form::Suspend.button(user, "Suspend", name)) }
        };
        html! {
            (heading(&format!("Tenant {name}"), &buttons))
            @if let Some(suspension) = &tenant.suspension { div #suspended {
                (notice(Tone::Bad, &format!("new calls are rejected. Suspended {}", suspension.summary()), ""))
            } }
            @if let Some(account) = &tenant.balance { div #money .stack { (money(account)) } }
            dl #usage .tiles {
                (tile("Active calls", &grouped(tenant.calls.into()), &tenant.channels.map_or("no limit".into(), |limit| format!("limit {limit}"))))
                (tile("CPS limit", &dash(tenant.cps), ""))
                (tile("Users", &grouped(detail.user_count), &format!("{} suspended", tenant.suspended_users)))
                (tile("Numbers", &grouped(detail.number_count), ""))
            }
            (graphs)
            div #parts .columns {
                (card("Settings", &format!("tenant show {}", quoted(name)), &settings(detail)))
                (card("Trunks", "", &trunks(user, tenant)))
            }
            @if let Some(payments) = payments.as_ref().filter(|_| tenant.balance.is_some()) { div #top-ups {
                @let top_ups = render(payments, |page| List::new(&page.items, user.now()).render_or("None."));
                (card("Latest top-ups", &format!("tenant top-ups {}", quoted(name)), &top_ups))
            } }
        }
    })
}

fn money(account: &BalanceView) -> Markup {
    let shown = |money: Money| amount(money, account.currency);
    let limit = |name: &str, limit: Option<Money>| match limit {
        Some(limit) => format!("{name} {}", shown(limit)),
        None => format!("no {name}"),
    };
    let terms = match account.prepaid {
        true => "prepaid".to_owned(),
        false => limit("credit limit", account.credit_limit),
    };
    let available = account.available.map_or_else(|| "unlimited".to_owned(), shown);
    html! {
        @if let Some(reached) = account.limit_reached {
            (notice(Tone::Bad, &format!("calls are rejected: {}", reached.effect()), ""))
        }
        dl.tiles.amounts {
            (tile("Balance", &shown(account.balance), &terms))
            (tile("Available", &available, &format!("{} reserved", shown(account.reserved))))
            (tile("Spent today", &shown(account.spent_today), &limit("daily limit", account.daily_limit)))
            (tile("Charged in total", &shown(account.charged), &format!("{} topped up", shown(account.topped_up))))
        }
    }
}

fn usage(calls: &Markup, channels: Option<u32>) -> Markup {
    html! { (calls) @if let Some(limit) = channels { span.muted { " of " (grouped(limit.into())) } } }
}

fn settings(detail: &TenantDetailView) -> Markup {
    let keys = detail.tenant.config.iter().filter(|(key, _)| *key != "name");
    html! { dl.details {
        dt { "name" } dd { (detail.tenant.name) }
        @for (key, value) in keys { dt { (key) } dd { (key_text(value)) } }
        (listed("Domains", &detail.tenant.domains))
        (listed("Users", &detail.users))
        (listed("Numbers", &detail.numbers))
        (listed("Other limits", &detail.other_limits))
    } }
}

/// Renders an item of `dl.details`, unless the list is empty.
fn listed(title: &str, items: &[impl ToString]) -> Markup {
    let texts: Vec<_> = items.iter().map(ToString::to_string).collect();
    html! { @if !items.is_empty() {
        dt { (title) }
        dd { (texts.join(", ")) @if items.len() == TenantDetailView::LISTED { ", …" } }
    } }
}

fn trunks(user: &ConsoleUser, tenant: &TenantView) -> Markup {
    let grid = Grid::new(&tenant.trunks).only(&["Trunk", "Calls", "CPS limit"]);
    List::with_columns(&tenant.trunks, grid, user.now())
        .cell("Calls", |trunk, calls| usage(calls, trunk.channels))
        .actions(|trunk| Form::Resource(Resource::Trunk).button(user, "Edit", &trunk.name))
        .render_or("This tenant has no trunks.")
}
