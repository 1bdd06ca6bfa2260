//! The page of SIP users and their domains.

use holdline_api as api;
use holdline_api::PagingQuery;
use maud::{Markup, html};

use super::PageQuery;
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
    let domains = user.part(api::DOMAINS.list()).await;
    let buttons = html! { (Form::User.button(user, "Add a user", "")) (DOMAIN.button(user, "Add a domain", "")) };
    html! {
        (heading("Users", &buttons))
        form.filter data-submit="filter" data-page="users" data-keep {
            label { "User" input name="user" value=(query.user) placeholder="user@domain"; }
            button.primary { "Show" }
        }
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
