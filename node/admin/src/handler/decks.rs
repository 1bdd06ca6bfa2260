//! `/v1/decks` and `/v1/rates`: rate decks and rate lookups.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, stream};
use holdline_api as api;
use holdline_api::kind::{
    AwaitingConfirmation, BadRequest, ConfigChanged, ConfirmationRequired, InvalidConfig, NotFound,
    PreconditionFailed,
};
use holdline_api::{
    ConfigChangedView, ConfigQuery, DeckExportQuery, DeckRateView, DeckVersionView, DeckView,
    PageView, Problem, RateQuery, RatedCall,
};
use holdline_config::{ConfigEdit, ConfigSection, NewConfig, ResourceChange};
use holdline_control::{ActiveDeck, DeckApi};
use holdline_deck::{DialPrefix, Jurisdiction, RateTable};
use holdline_model::Name;
use holdline_model::deck::KEPT_RATES;
use serde::Deserialize;
use utoipa::IntoParams;

use super::config_change::{ChangeRequest, ConfigHeaders, Tagged, tagged};
use crate::AdminOptions;
use crate::params::{self, PathParams, QueryParams};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct DeckPath {
    /// The deck's name
    #[param(max_length = 64, example = "carrier-a")]
    pub(super) name: String,
}

/// List rate decks
#[utoipa::path(
    get, path = api::list_decks::PATH, operation_id = "listDecks", tag = "configuration",
    responses((status = 200, description = "All decks, on one page", body = PageView<DeckView>)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Tagged<PageView<DeckView>>, Problem> {
    let all = DeckApi(&options.api).decks().await?;
    let items = all.decks.into_iter().map(DeckView::from).collect();
    Ok(tagged(all.version, PageView { items, next: None }))
}

/// Show a rate deck
#[utoipa::path(
    get, path = api::get_deck::PATH, operation_id = "getDeck", tag = "configuration", params(DeckPath),
    responses((status = 200, description = "The deck", body = DeckView), BadRequest, NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    PathParams(path): PathParams<DeckPath>,
) -> Result<Tagged<DeckView>, Problem> {
    let all = DeckApi(&options.api).decks().await?;
    Ok(tagged(all.version, find(all.decks, &path.name)?.into()))
}

/// List the versions of a rate deck, newest first, as far as the configuration history reaches
#[utoipa::path(
    get, path = api::list_deck_versions::PATH, operation_id = "listDeckVersions", tag = "configuration",
    params(DeckPath),
    responses((status = 200, description = "The versions, on one page", body = PageView<DeckVersionView>), BadRequest, NotFound),
)]
pub(crate) async fn versions(
    State(options): State<AdminOptions>,
    PathParams(DeckPath { name }): PathParams<DeckPath>,
) -> Result<Json<PageView<DeckVersionView>>, Problem> {
    let items = DeckApi(&options.api).deck_versions(name.clone()).await?;
    if items.is_empty() {
        find(DeckApi(&options.api).decks().await?.decks, &name)?;
    }
    Ok(Json(PageView { items, next: None }))
}

/// Export the rates of a deck as a CSV file that can be imported again
#[utoipa::path(
    get, path = api::export_deck::PATH, operation_id = "exportDeck", tag = "configuration",
    params(DeckPath, DeckExportQuery),
    responses((status = 200, description = "One row per prefix and effective date", body = String, content_type = "text/csv"), BadRequest, NotFound),
)]
pub(crate) async fn export(
    State(options): State<AdminOptions>,
    PathParams(DeckPath { name }): PathParams<DeckPath>,
    QueryParams(query): QueryParams<DeckExportQuery>,
) -> Result<Response, Problem> {
    let table = match &query.version {
        Some(version) => stored(&options, version).await?.1,
        None => find(DeckApi(&options.api).decks().await?.decks, &name)?.table,
    };
    let head = stream::iter([table.csv_header()]);
    let parts = stream::unfold((table, 0), |(table, first)| async move {
        // Calls share these threads.
        tokio::task::yield_now().await;
        let part = table.csv_rows(first..first + EXPORTED_AT_ONCE);
        (!part.is_empty()).then_some((part, (table, first + EXPORTED_AT_ONCE)))
    });
    let body = Body::from_stream(head.chain(parts).map(Ok::<_, Infallible>));
    Ok(([(header::CONTENT_TYPE, "text/csv; charset=utf-8; header=present")], body).into_response())
}

/// Remove a rate deck; its trunks become eligible for every number again
#[utoipa::path(
    delete, path = api::remove_deck::PATH, operation_id = "removeDeck", tag = "configuration",
    params(DeckPath, ConfigQuery, ConfigHeaders),
    responses(
        (status = 200, description = "The changes", body = ConfigChangedView),
        BadRequest, NotFound, ConfigChanged, PreconditionFailed,
        ConfirmationRequired, AwaitingConfirmation, InvalidConfig,
    ),
)]
pub(crate) async fn remove(
    PathParams(DeckPath { name }): PathParams<DeckPath>,
    request: ChangeRequest,
) -> Result<Tagged<ConfigChangedView>, Problem> {
    let (section, change) = (ConfigSection::Deck, ResourceChange::Remove);
    request.make(NewConfig::Edited(ConfigEdit { section, name, change })).await
}

/// Look up the price of a call in each rate deck
#[utoipa::path(
    get, path = api::look_up_rates::PATH, operation_id = "lookUpRates", tag = "configuration", params(RateQuery),
    responses(
        (status = 200, description = "One item per deck", body = PageView<DeckRateView>),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn rates(
    State(options): State<AdminOptions>,
    QueryParams(query): QueryParams<RateQuery>,
) -> Result<Json<PageView<DeckRateView>>, Problem> {
    // A + that was not percent-encoded arrives as a space.
    let (number, from) = (query.callee.trim(), query.caller.as_deref().unwrap_or_default().trim());
    let to = DialPrefix::of_number(number).ok_or_else(|| {
        let detail = format!("callee \"{}\" is not a number", params::shortened(number));
        BadRequest::problem(detail, "include the country code, as in callee=4915112345678")
    })?;
    let all = DeckApi(&options.api).decks().await?;
    let at = query.at.map_or(Ok(all.now), |at| params::time("at", &at))?;
    let (jurisdiction, seconds) = (Jurisdiction::of(from, number), query.duration_s.unwrap_or(60));
    let named = |deck: ActiveDeck| (deck.config.name, deck.table);
    let decks = match (query.version, query.deck) {
        (Some(version), _) => vec![stored(&options, &version).await?],
        (None, Some(name)) => vec![named(find(all.decks, &name)?)],
        (None, None) => all.decks.into_iter().map(named).collect(),
    };
    let call = RatedCall { to, at, jurisdiction, seconds };
    let items = decks.iter().map(|(name, table)| DeckRateView::new(name, table, call));
    Ok(Json(PageView { items: items.collect(), next: None }))
}

fn find(decks: Vec<ActiveDeck>, name: &str) -> Result<ActiveDeck, Problem> {
    decks.into_iter().find(|deck| *deck.config.name == *name).ok_or_else(|| {
        let detail = format!("deck \"{}\" does not exist", params::shortened(name));
        NotFound::problem(detail, "see holdline deck list, or GET /v1/decks")
    })
}

async fn stored(options: &AdminOptions, version: &str) -> Result<(Name, Arc<RateTable>), Problem> {
    let id = params::parse("version", version, "0123456789abcdef0123456789abcdef")?;
    DeckApi(&options.api).stored_rates(id).await?.ok_or_else(|| {
        NotFound::problem(
            format!("version {id} is not stored: only the last {KEPT_RATES} of each deck are"),
            "see holdline deck history; a CDR also contains its own rate and increments",
        )
    })
}

const EXPORTED_AT_ONCE: usize = 500;
