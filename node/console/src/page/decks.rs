//! The page of rate decks, with a lookup of the rates for a number.

use holdline_api as api;
use holdline_api::{DeckRateView, RateQuery};
use maud::{Markup, html};

use super::PageQuery;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::text::{dash, given, grouped, quoted};
use crate::widget::{Tone, badge, card, heading, render, table};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let list = render(&user.read(api::list_decks()).await, |page| {
        let rows = html! { @for it in &page.items { tr id={ "deck-" (it.name) } {
            th { (it.name) }
            td.num { (grouped(it.prefixes as u64)) }
            td { (dash(it.currency.as_ref())) }
            td.wrap { (dash(given(&it.trunks.join(", ")))) }
            td { @if let Some(id) = &it.rates { code title=(id) { (format!("{id:.12}")) } } @else { (badge(Tone::Warn, "no rates")) } }
            td.num { (Form::Deck.button(user, "Update", &it.name)) }
        } } };
        table("Deck|>Prefixes|Currency|Trunks|Version|", "There are no rate decks yet.", &rows)
    });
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
        @if let Some(rates) = &rates { div #rates { (card("Rates", &command, &render(rates, |it| found(&it.items)))) } }
    }
}

fn found(rates: &[DeckRateView]) -> Markup {
    let rows = html! { @for it in rates { tr {
        th { (it.deck) }
        td { (it.prefix.as_deref().unwrap_or("no match")) @if it.blocked { " " (badge(Tone::Bad, "blocked")) } }
        td { (dash(it.destination.as_ref())) }
        td.num { (dash(it.rate.as_ref())) }
        td.num { (dash(it.connect_fee.as_ref())) }
        td { (dash(it.currency.as_ref())) }
        td { (dash(it.minimum_s.zip(it.increment_s).map(|(first, next)| format!("{first}/{next}")))) }
    } } };
    table(
        "Deck|Prefix|Destination|>Per minute|>Connect fee|Currency|Increments",
        "No deck has rates.",
        &rows,
    )
}
