//! The list of tenants, and the page of one tenant.

use holdline_api as api;
use holdline_api::{
    BalanceView, PagingQuery, SuspensionView, TenantDetailView, TenantView, TopUpView,
};
use maud::{Markup, html};

use super::trends::Trends;
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::{Form, Resource, key_text};
use crate::text::{amount, dash, grouped, quoted, tenant_url, with_query};
use crate::widget::{Tone, badge, card, heading, notice, render, table, tile, timestamp};

const TOP_UPS: usize = 10;
const EDIT: Form = Form::Resource(Resource::Tenant);

pub(super) async fn list(user: &ConsoleUser) -> Markup {
    let list = render(&user.read(api::list_tenants()).await, |page| {
        let rows = html! { @for it in &page.items { tr id={ "tenant-" (it.name) } {
            th {
                a href=(tenant_url(&it.name)) { (it.name) }
                @if let Some(about) = it.config.get("description") { small.wrap { (key_text(about)) } }
            }
            td { (state(it)) }
            td.num { (usage(it.calls, it.channels)) }
            td.num { (dash(it.cps)) }
            @let account = it.balance.as_ref().filter(|it| it.currency.is_some());
            td.num { (dash(account.map(|it| amount(&it.balance, it.currency.as_deref())))) }
            td.num { (dash(account.map(|it| amount(&it.spent_today, it.currency.as_deref())))) }
            td { (dash(it.config.get("sell_deck").map(key_text))) }
            td.num { (EDIT.button(user, "Edit", &it.name)) }
        } } };
        table(
            "Tenant|State|>Active calls|>CPS limit|>Balance|>Spent today|Sell deck|",
            "There are no tenants yet.",
            &rows,
        )
    });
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
            (state(tenant))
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
            @if let Some(it) = &tenant.suspension { div #suspended { (suspension(it)) } }
            @if let Some(account) = &tenant.balance { div #money .stack { (money(account)) } }
            dl #usage .tiles {
                (tile("Active calls", &grouped(tenant.calls.into()), &tenant.channels.map_or("no limit".into(), |it| format!("limit {it}"))))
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
                (card("Latest top-ups", &format!("tenant top-ups {}", quoted(name)), &render(payments, |it| top_ups(user, &it.items))))
            } }
        }
    })
}

fn money(account: &BalanceView) -> Markup {
    let shown = |decimal: &str| amount(decimal, account.currency.as_deref());
    let limit = |name: &str, limit: Option<&str>| {
        limit.map_or_else(|| format!("no {name}"), |it| format!("{name} {}", shown(it)))
    };
    let terms = match account.prepaid {
        true => "prepaid".to_owned(),
        false => limit("credit limit", account.credit_limit.as_deref()),
    };
    html! {
        @match account.limit_reached.as_deref() {
            Some("daily_limit") => { (notice(Tone::Bad, "calls are rejected, because the daily limit is reached", "")) }
            Some(_) => { (notice(Tone::Bad, "calls are rejected, because the balance is used up", "")) }
            None => {}
        }
        dl.tiles.amounts {
            (tile("Balance", &shown(&account.balance), &terms))
            (tile("Available", &account.available.as_deref().map_or("unlimited".into(), shown), &format!("{} reserved", shown(&account.reserved))))
            (tile("Spent today", &shown(&account.spent_today), &limit("daily limit", account.daily_limit.as_deref())))
            (tile("Charged in total", &shown(&account.charged), &format!("{} topped up", shown(&account.topped_up))))
        }
    }
}

fn top_ups(user: &ConsoleUser, all: &[TopUpView]) -> Markup {
    let rows = html! { @for it in all { tr {
        th { (timestamp(&it.at, user.now())) }
        td.num { (amount(&it.amount, None)) }
        td.num { (amount(&it.balance, None)) }
        td.number { (it.key) }
        td.wrap { (it.actor) small { (it.note) } }
    } } };
    table("Time|>Amount|>Balance after|Reference|By", "None.", &rows)
}

fn state(tenant: &TenantView) -> Markup {
    match tenant.balance.as_ref().and_then(|it| it.limit_reached.as_deref()) {
        _ if tenant.suspension.is_some() => badge(Tone::Bad, &tenant.state),
        Some("daily_limit") => badge(Tone::Bad, "daily limit reached"),
        Some(_) => badge(Tone::Bad, "balance used up"),
        None => badge(Tone::Good, &tenant.state),
    }
}

fn usage(calls: u32, limit: Option<u32>) -> Markup {
    html! { (grouped(calls.into())) @if let Some(limit) = limit { span.muted { " of " (grouped(limit.into())) } } }
}

fn suspension(it: &SuspensionView) -> Markup {
    let by = it.rule.as_ref().map(|rule| format!("fraud rule {rule}")).or_else(|| it.by.clone());
    let by = by.map(|by| format!(" by {by}")).unwrap_or_default();
    let reason = it.reason.as_ref().filter(|it| !it.is_empty()).map(|it| format!(": {it}"));
    let since = format!("{:.16}", it.since).replace('T', " ");
    let text =
        format!("new calls are rejected. Suspended at {since}{by}{}", reason.unwrap_or_default());
    notice(Tone::Bad, &text, "")
}

fn settings(detail: &TenantDetailView) -> Markup {
    let lists = [
        ("Domains", &detail.tenant.domains, 0),
        ("Users", &detail.users, detail.user_count),
        ("Numbers", &detail.numbers, 0),
        ("Other limits", &detail.other_limits, 0),
    ];
    html! { dl.details {
        dt { "name" } dd { (detail.tenant.name) }
        @for (key, value) in detail.tenant.config.iter().filter(|it| it.0 != "name") { dt { (key) } dd { (key_text(value)) } }
        @for (title, items, count) in lists.into_iter().filter(|it| !it.1.is_empty()) {
            dt { (title) }
            dd { (items.join(", ")) @if count > items.len() as u64 || items.len() == TenantDetailView::LISTED { ", …" } }
        }
    } }
}

fn trunks(user: &ConsoleUser, tenant: &TenantView) -> Markup {
    let rows = html! { @for it in &tenant.trunks { tr {
        th { (it.name) }
        td.num { (usage(it.calls, it.channels)) }
        td.num { (dash(it.cps)) }
        td.num { (Form::Resource(Resource::Trunk).button(user, "Edit", &it.name)) }
    } } };
    table("Trunk|>Active calls|>CPS limit|", "This tenant has no trunks.", &rows)
}
