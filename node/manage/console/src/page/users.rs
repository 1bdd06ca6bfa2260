//! The page of SIP users and their domains.

use holdline_api as api;
use holdline_api::{FraudStatusView, UserQuery};
use maud::{Html, html};

use super::resources::ResourceList;
use super::{PAGE_ROWS, PageQuery, fraud};
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::resource::{Kind, Resource};
use crate::text::given;
use crate::widget::{card, filter_form, heading, next_page, render, tenant_field};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let tenant = query.tenant.trim();
    let wanted =
        UserQuery { tenant: given(tenant), limit: Some(PAGE_ROWS), cursor: given(&query.cursor) };
    let users = match query.user.trim() {
        "" => user.read(api::list_users(&wanted)).await.map(|page| (page.items, page.next)),
        aor => user.read(api::show_user(aor)).await.map(|found| (vec![found], None)),
    };
    let users = render(&users, |(users, next)| {
        let list = List::new(users, user.now())
            .id(|listed| format!("user-{}", listed.aor))
            .actions(|listed| Form::User.button(user, "Edit", listed.aor.as_str()));
        html! {
            (list.render_or("No users were found. Add a domain before its users."))
            (next_page("users", &query.filters(), "cursor", next.as_deref()))
        }
    });
    let may_list_domains = user.identity.may(&Kind::of(Resource::Domain).listing());
    let domains = match may_list_domains {
        true => ResourceList::new(Resource::Domain, "users", query).second().card(user).await,
        false => html! {},
    };
    let status = user.part(api::get_fraud_status()).await;
    let buttons = html! {
        (Form::User.button(user, "Add a user", ""))
        (Form::UserImport.button(user, "Import a file", ""))
        (Form::Resource(Resource::Domain).button_for(user, "Add a domain", "", tenant))
    };
    html! {
        (heading("Users", &buttons))
        (filter_form("users", &html! {
            label { "User" input name="user" value=(query.user) placeholder="user@domain"; }
            (tenant_field(&user.identity, tenant))
        }))
        @if let Some(status) = &status { (render(status, |status| suspended(user, status))) }
        (card("Users", "user list", &users))
        (domains)
    }
}

fn suspended(user: &ConsoleUser, status: &FraudStatusView) -> Html {
    let users: Vec<_> =
        status.suspensions.iter().filter(|suspension| suspension.user.is_some()).collect();
    html! { @if !users.is_empty() { div #suspended {
        (card("Suspended users", "", &fraud::suspensions(user, &users)))
    } } }
}
