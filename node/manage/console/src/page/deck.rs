//! The page of one rate deck: its rates, which can be searched, edited and downloaded.

use axum::body::Body;
use axum::extract::Path;
use axum::response::Response;
use holdline_api as api;
use holdline_api::{DeckExportQuery, DeckRowView, DeckRowsQuery, DeckView, Grid, Problem};
use maud::{Html, html};

use super::{PAGE_ROWS, PageQuery};
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::text::{given, grouped, quoted, with_options};
use crate::widget::{
    Tone, badge, card, download, failure, filter_form, heading, next_page, render, search_field,
};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let name = query.name.as_str();
    let deck = match user.read(api::get_deck(name)).await {
        Ok(deck) => deck,
        Err(problem) => return failure(&problem),
    };
    let search = query.search.trim();
    let wanted = DeckRowsQuery {
        search: given(search),
        limit: Some(PAGE_ROWS),
        cursor: given(&query.cursor),
    };
    let rates = render(&user.read(api::list_deck_rates(name, &wanted)).await, |page| {
        html! {
            (list(user, &deck, &page.items))
            (next_page("decks/show", &[("name", name), ("search", search)], "cursor", page.next.as_deref()))
        }
    });
    let buttons = html! {
        (Form::DeckPrice.button(user, "Set a price", name))
        @if deck.base.is_none() { (Form::Deck.button(user, "Import a file", name)) }
        (download("Download CSV", &format!("deck/{name}"), &format!("{name}.csv")))
    };
    let title = match &deck.base {
        Some(base) => format!(
            "{} prefixes from {base}, {} with a special price",
            grouped(deck.prefixes as u64),
            deck.special_prices
        ),
        None => format!("{} prefixes", grouped(deck.prefixes as u64)),
    };
    html! {
        (heading(&format!("Deck {name}"), &buttons))
        (filter_form("decks/show", &html! {
            input type="hidden" name="name" value=(name);
            (search_field("Number, prefix or destination", search))
        }))
        div #rates { (card(&title, &with_options(&format!("deck rates {}", quoted(name)), &[("search", search)]), &rates)) }
    }
}

fn list(user: &ConsoleUser, deck: &DeckView, rows: &[DeckRowView]) -> Html {
    let grid = Grid::new(rows).only(&["Prefix", "Destination", "Price", "Effective", "Expires"]);
    List::with_columns(rows, grid.without_empty(&["Effective", "Expires"]), user.now())
        .cell(
            "Price",
            |row, terms| html! { (terms) @if row.special { " " (badge(Tone::Good, "special")) } },
        )
        .actions(|row| {
            html! { @if row.price.is_some() {
                (Form::DeckPrice.button(user, "Edit", &format!("{}/{}", deck.name, row.prefix)))
            } }
        })
        .render_or("No rate matches.")
}

pub(crate) async fn csv(
    user: ConsoleUser,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, Problem> {
    drop(user.form(body).await?);
    user.client.stream(api::export_deck(&name, &DeckExportQuery::default())).await
}
