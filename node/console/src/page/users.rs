//! The page of SIP users and their domains.

use holdline_api as api;
use holdline_api::{FraudStatusView, PagingQuery};
use maud::{Markup, html};

use super::PageQuery;
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::{Form, Resource, key_text};
use crate::text::{dash, given, with_query};
use crate::widget::{card, heading, render, table, timestamp};

const DOMAIN: Form = Form::Resource(Resource::Domain);

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let paging = PagingQuery { cursor: given(&query.cursor), limit: None };
    let users = match query.user.trim() {
        "" => user.read(api::list_users(&paging)).await.map(|page| (page.items, page.next)),
        aor => user.read(api::show_user(aor)).await.map(|found| (vec![found], None)),
    };
    let users = render(&users, |(users, next)| {
        let rows = html! { @for it in users { tr id={ "user-" (it.aor) } {
            th { (it.aor) }
            td { (it.tenant) }
            td.num { (dash(it.max_bindings)) }
            td { (timestamp(&it.changed_at, user.now())) }
            td.num { (Form::User.button(user, "Edit", &it.aor)) }
        } } };
        html! {
            (table("User|Tenant|>Device limit|Changed|", "There are no users yet.", &rows))
            @if let Some(next) = next { a.more href=(with_query("#/users", &[("cursor", next)])) { "Next" } }
        }
    });
    let (domains, fraud) =
        tokio::join!(user.part(api::DOMAINS.list()), user.part(api::get_fraud_status()));
    let buttons = html! { (Form::User.button(user, "Add a user", "")) (DOMAIN.button(user, "Add a domain", "")) };
    html! {
        (heading("Users", &buttons))
        form.filter data-submit="filter" data-page="users" data-keep {
            label { "User" input name="user" value=(query.user) placeholder="user@domain"; }
            button.primary { "Show" }
        }
        @if let Some(fraud) = &fraud { (render(fraud, |it| suspended(user, it))) }
        (card("Users", "user list", &users))
        @if let Some(domains) = &domains { (card("Domains", "domain list", &render(domains, |page| {
            table("Domain|Tenant|", "Add a domain before its users.", &html! { @for it in &page.items { tr {
                th { (it.name) }
                td { (dash(it.config.get("tenant").map(key_text))) }
                td.num { (DOMAIN.button(user, "Edit", &it.name)) }
            } } })
        }))) }
    }
}

fn suspended(user: &ConsoleUser, fraud: &FraudStatusView) -> Markup {
    let rows = html! { @for it in &fraud.suspensions { @if let Some(aor) = &it.user { tr {
        th { (aor) }
        td { (timestamp(&it.since, user.now())) }
        td.wrap { (dash(it.rule.as_ref().or(it.by.as_ref()))) small { (it.reason.as_deref().unwrap_or_default()) } }
        td.num { (ConsoleAction::ResumeUser(aor.clone()).button(user)) }
    } } } };
    html! { @if !rows.0.is_empty() { div #suspended { (card("Suspended users", "", &table("User|Since|By|", "", &rows))) } } }
}
