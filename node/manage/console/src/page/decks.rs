//! The page of rate decks, with a lookup of the rates for a number.

use holdline_api as api;
use holdline_api::{DeckView, RateQuery};
use maud::{Html, html};

use super::PageQuery;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::text::quoted;
use crate::widget::{Tone, badge, card, heading, render};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let list = render(&user.read(api::list_decks()).await, |page| list(user, &page.items));
    let callee: String = query.number.split_whitespace().collect();
    let command = format!("deck lookup {}", quoted(&callee));
    let rates = match callee.is_empty() {
        true => None,
        false => user.part(api::look_up_rates(&RateQuery { callee, ..RateQuery::default() })).await,
    };
    html! {
        (heading("Rate decks", &Form::Deck.button(user, "Add a deck", "")))
        (card("All decks", "deck list", &list))
        @if user.identity.may(&api::look_up_rates::ENDPOINT) {
            form.filter data-submit="filter" data-page="decks" data-keep {
                label { "Called number" input name="number" value=(query.number) placeholder="+4930123456"; }
                button.primary { "Look up rates" }
            }
        }
        @if let Some(rates) = &rates { div #rates {
            (card("Rates", &command, &render(rates, |page| {
                List::new(&page.items, user.now()).render_or("No deck has rates.")
            })))
        } }
    }
}

fn list(user: &ConsoleUser, decks: &[DeckView]) -> Html {
    List::new(decks, user.now())
        .id(|deck| format!("deck-{}", deck.name))
        .cell("Deck", |deck, name| {
            html! { a href=(crate::text::deck_url(&deck.name)) { (name) } @if let Some(base) = &deck.base { small { "a markup on " (base) } } }
        })
        .cell("Version", |deck, _| match &deck.rates {
            Some(id) => html! { code title=(id) { (format!("{id:.12}")) } },
            None if deck.base.is_some() => html! { "–" },
            None => badge(Tone::Warn, "no rates"),
        })
        .actions(|deck| Form::Deck.button(user, "Update", &deck.name))
        .render_or("There are no rate decks yet.")
}
