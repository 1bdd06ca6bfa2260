//! The page of SIP users and their domains.

use holdline_api as api;
use holdline_api::{FraudStatusView, ResourceView, UserQuery, View};
use maud::{Markup, html};

use super::PageQuery;
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::{Form, Resource, key_text};
use crate::list::List;
use crate::text::{given, with_query};
use crate::widget::{card, heading, render};

const DOMAIN: Form = Form::Resource(Resource::Domain);

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let paging = UserQuery { cursor: given(&query.cursor), ..UserQuery::default() };
    let users = match query.user.trim() {
        "" => user.read(api::list_users(&paging)).await.map(|page| (page.items, page.next)),
        aor => user.read(api::show_user(aor)).await.map(|found| (vec![found], None)),
    };
    let users = render(&users, |(users, next)| {
        let list = List::new(users, user.now())
            .id(|listed| format!("user-{}", listed.aor))
            .actions(|listed| Form::User.button(user, "Edit", listed.aor.as_str()));
        html! {
            (list.render_or("There are no users yet."))
            @if let Some(next) = next { a.more href=(with_query("#/users", &[("cursor", next)])) { "Next" } }
        }
    });
    let (domains, fraud) = tokio::join!(
        user.part(api::DOMAINS.list(&api::ResourceQuery::default())),
        user.part(api::get_fraud_status())
    );
    let buttons = html! { (Form::User.button(user, "Add a user", "")) (DOMAIN.button(user, "Add a domain", "")) };
    html! {
        (heading("Users", &buttons))
        form.filter data-submit="filter" data-page="users" data-keep {
            label { "User" input name="user" value=(query.user) placeholder="user@domain"; }
            button.primary { "Show" }
        }
        @if let Some(fraud) = &fraud { (render(fraud, |status| suspended(user, status))) }
        (card("Users", "user list", &users))
        @if let Some(domains) = &domains {
            (card("Domains", "domain list", &render(domains, |page| listed_domains(user, &page.items))))
        }
    }
}

#[derive(View)]
struct DomainRow<'a> {
    #[view(column = "Domain")]
    name: &'a str,
    #[view(column = "Tenant")]
    tenant: Option<String>,
}

fn listed_domains(user: &ConsoleUser, domains: &[ResourceView]) -> Markup {
    let rows: Vec<_> = domains
        .iter()
        .map(|domain| DomainRow {
            name: &domain.name,
            tenant: domain.config.get("tenant").map(key_text),
        })
        .collect();
    List::new(&rows, user.now())
        .actions(|domain| DOMAIN.button(user, "Edit", domain.name))
        .render_or("Add a domain before its users.")
}

fn suspended(user: &ConsoleUser, fraud: &FraudStatusView) -> Markup {
    let users: Vec<_> =
        fraud.suspensions.iter().filter(|suspension| suspension.user.is_some()).collect();
    let list = List::new(&users, user.now()).actions(|suspension| {
        html! { @if let Some(aor) = &suspension.user { (ConsoleAction::ResumeUser(aor.to_string()).button(user)) } }
    });
    html! { @if !users.is_empty() { div #suspended { (card("Suspended users", "", &list.render_or(""))) } } }
}
