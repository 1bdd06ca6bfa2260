//! The page of API tokens.

use holdline_api as api;
use holdline_api::IdentityView;
use maud::{Html, html};

use super::PageQuery;
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::widget::{card, filter_form, heading, next_page, render, search_field, tenant_field};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let list = render(&user.read(api::list_tokens(&query.resources())).await, |page| {
        let list = List::new(&page.items, user.now())
            .id(|token| format!("token-{}", qualified_name(&token.identity)))
            .actions(|token| buttons(user, &token.identity));
        html! {
            (list.render_or("No tokens were found."))
            (next_page("tokens", &query.filters(), "cursor", page.next.as_deref()))
        }
    });
    html! {
        (heading("API tokens", &Form::Token.button(user, "Create a token", "")))
        (filter_form("tokens", &html! {
            (search_field("Name", &query.search))
            (tenant_field(&user.identity, &query.tenant))
        }))
        (card("Tokens", "token list", &list))
    }
}

fn qualified_name(token: &IdentityView) -> String {
    match &token.tenant {
        Some(tenant) => format!("{tenant}/{}", token.name),
        None => token.name.to_string(),
    }
}

fn buttons(user: &ConsoleUser, token: &IdentityView) -> Html {
    // Join tokens and the sessions of single sign-on cannot be renewed.
    let is_temporary = token.is_join_token() || token.name.contains('~');
    let name = token.name.to_string();
    let tenant = token.tenant.as_deref().map(str::to_owned);
    let revoke = ConsoleAction::RevokeToken { name, tenant };
    html! {
        @if !is_temporary { (Form::TokenRenewal.button(user, "Renew", &qualified_name(token))) " " }
        (revoke.button(user))
    }
}
