//! The page of API tokens.

use holdline_api as api;
use holdline_api::{IdentityView, JOIN_TOKEN_NAME_PREFIX, TokenView};
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::widget::{Tone, badge, card, heading, render, table, timestamp};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let list = render(&user.read(api::list_tokens()).await, |page| {
        let rows = html! { @for token in &page.items { (row(user, token)) } };
        table("Token|Role|Tenant|Expires|Created by|", "There are no tokens yet.", &rows)
    });
    html! {
        (heading("API tokens", &Form::Token.button(user, "Create a token", "")))
        (card("All tokens", "token list", &list))
    }
}

fn row(user: &ConsoleUser, token: &TokenView) -> Markup {
    let IdentityView { name, role, tenant, expires_at, .. } = &token.identity;
    let id = tenant.as_ref().map_or_else(|| name.clone(), |tenant| format!("{tenant}/{name}"));
    // Join tokens and the sessions of single sign-on cannot be renewed.
    let is_temporary = name.starts_with(JOIN_TOKEN_NAME_PREFIX) || name.contains('~');
    html! { tr id={ "token-" (id) } {
        th { (name) @if token.certificate.is_some() { small { "client certificate" } } }
        td { (role.as_str()) }
        td { (tenant.as_deref().unwrap_or("all")) }
        td {
            @if token.expired { (badge(Tone::Bad, "expired")) }
            @else if let Some(at) = expires_at { (timestamp(at, user.now())) }
            @else { "never" }
        }
        td { (token.created_by) }
        td.num {
            @if !is_temporary { (Form::TokenRenewal.button(user, "Renew", &id)) " " }
            (ConsoleAction::RevokeToken { name: name.clone(), tenant: tenant.clone() }.button(user))
        }
    } }
}
