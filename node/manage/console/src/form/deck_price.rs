//! The form that sets or removes the price of one prefix.

use holdline_api as api;
use holdline_api::{DeckPriceBody, DeckRowsQuery, Problem, SpecialPrice};

use super::field::Field;
use super::{Draft, Layout, Outcome, invalid};
use crate::client::ConsoleUser;
use crate::text::{given, quoted};

/// `subject` is a deck's name, which may be followed by a slash and a prefix.
pub(super) async fn layout(user: &ConsoleUser, subject: &str) -> Result<Layout, Problem> {
    let (name, prefix) = subject.split_once('/').unwrap_or((subject, ""));
    let deck = user.read(api::get_deck(name)).await?;
    let query =
        DeckRowsQuery { search: given(prefix.trim_prefix('*')), limit: Some(1_000), cursor: None };
    let rows = user.read(api::list_deck_rates(name, &query)).await?.items;
    let known = rows.into_iter().rfind(|row| row.prefix == prefix && row.price.is_some());
    let currency = deck.currency.map(|code| format!(" in {code}")).unwrap_or_default();
    let hint = format!(
        "Per minute{currency}, optionally with increments and a connect fee: `0.018 60/1 +0.01`. Or `blocked`."
    );
    let fields = vec![
        Field::hidden("name", name),
        Field::new("prefix", "Prefix")
            .value(prefix)
            .required()
            .hint("With its country code. Longer prefixes keep their own prices."),
        Field::new("price", "Price")
            .value(known.as_ref().and_then(|row| row.price.as_deref()).unwrap_or_default())
            .required()
            .hint(&hint),
        Field::comment(),
    ];
    let kind = if deck.base.is_some() { "special price" } else { "price" };
    Ok(Layout {
        title: format!("Set a {kind} in deck {name}"),
        fields,
        can_remove: known.is_some_and(|row| row.special || deck.base.is_none()),
        back: Some(crate::text::deck_url(name)),
        ..Layout::default()
    })
}

pub(super) async fn submit(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let name = draft.required("name")?;
    let prefix = draft.required("prefix")?.replace(' ', "");
    let price = (!draft.is_set("remove")).then(|| draft.text("price").parse::<SpecialPrice>());
    let price = price.transpose().map_err(invalid)?;
    let changed = user
        .client
        .fetch(api::put_deck_price(name, &prefix, &draft.config_query()?, &DeckPriceBody { price }))
        .await?;
    let terms = price.map_or_else(|| "--remove".to_owned(), String::from);
    Ok(Outcome::of_config(
        changed,
        format!("deck set {} {} {terms}", quoted(name), quoted(&prefix)),
    ))
}
