//! The page of API tokens.

use holdline_api as api;
use holdline_api::IdentityView;
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::widget::{card, heading, render};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let list = render(&user.read(api::list_tokens(&api::ResourceQuery::longest())).await, |page| {
        List::new(&page.items, user.now())
            .id(|token| format!("token-{}", qualified_name(&token.identity)))
            .actions(|token| buttons(user, &token.identity))
            .render_or("There are no tokens yet.")
    });
    html! {
        (heading("API tokens", &Form::Token.button(user, "Create a token", "")))
        (card("All tokens", "token list", &list))
    }
}

fn qualified_name(token: &IdentityView) -> String {
    match &token.tenant {
        Some(tenant) => format!("{tenant}/{}", token.name),
        None => token.name.to_string(),
    }
}

fn buttons(user: &ConsoleUser, token: &IdentityView) -> Markup {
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
