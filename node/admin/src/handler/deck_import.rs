//! `PUT /v1/decks/{name}`: a carrier's file is read, staged, and put in force by one version of the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::{Extension, Json};
use futures::StreamExt as _;
use holdline_config::{ConfigEdit, ConfigSection, ThingChange};
use holdline_deck::{DeckLayout, MAX_FILE_BYTES, RateChanges};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use utoipa::{IntoParams, ToSchema};

use super::config::ConfigChangedView;
use super::config_change::{ChangeRequest, ConfigHeaders, ConfigQuery, Tagged};
use super::decks::DeckPath;
use crate::cluster_api::{DeckUpload, ImportedRates, NewConfig};
use crate::params::{PathParams, QueryParams, parse};
use crate::problem::kind::{
    BadRequest, ChangeRefused, ConfigChanged, FaultyConfig, FaultyDeck, NotFound,
    PreconditionFailed,
};
use crate::view::DeckFileView;
use crate::{AdminOptions, Problem, guard};

/// What becomes of a carrier's file.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeckChangedView {
    /// How it was read.
    pub file: DeckFileView,
    /// What it changes.
    #[serde(flatten)]
    pub config: ConfigChangedView,
}

/// A node holds one file at a time. Others wait before they are received.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeckImports(Arc<Mutex<()>>);

/// Each is remembered for the deck.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeckQuery {
    /// Whose calls it prices, with commas; at first the trunk of its name
    trunks: Option<String>,
    /// What one unit of its currency is worth where trunks are compared
    exchange_rate: Option<String>,
    /// Headings by what they hold, as JSON: `{"rate":"Premium"}`
    columns: Option<String>,
    /// Of the prices: EUR
    currency: Option<String>,
    /// `day_first` or `month_first`
    dates: Option<String>,
    /// Of times that name no zone: -05:00
    utc_offset: Option<String>,
    /// Put before every prefix
    country_code: Option<u16>,
}

/// Put a carrier's file in force as a whole; a million rows take some ten seconds
#[utoipa::path(
    put, path = "/v1/decks/{name}", operation_id = "putDeck", tag = "configuration",
    params(DeckPath, DeckQuery, ConfigQuery, ConfigHeaders),
    request_body(content = String, content_type = "text/csv", description = "As it came, see docs/decks.md",
        example = "prefix,rate (EUR)\n49,0.0035\n"),
    responses(
        (status = 200, description = "How it was read, and what it changes", body = DeckChangedView),
        BadRequest, NotFound, ConfigChanged, ChangeRefused, PreconditionFailed, FaultyConfig, FaultyDeck,
    ),
)]
pub(crate) async fn put(
    State(options): State<AdminOptions>,
    Extension(imports): Extension<DeckImports>,
    PathParams(DeckPath { name }): PathParams<DeckPath>,
    QueryParams(query): QueryParams<DeckQuery>,
    parts: Parts,
    body: Body,
) -> Result<Tagged<DeckChangedView>, Problem> {
    let (layout, request) = (query.layout()?, change_request(&options, &parts).await?);
    let _alone = imports.0.lock().await;
    let file = receive(body, options.limits.head_timeout).await?;
    let all = options.api.decks().await?;
    let known = all.decks.into_iter().find(|deck| *deck.config.name == *name);
    let is_new = known.is_none() || request.only_adds();
    let (said, before) = known.map(|deck| (deck.config.layout, deck.table)).unwrap_or_default();
    let upload = DeckUpload { file, layout: layout.or(said), before, now: all.now };
    let rates = options.api.import_rates(upload).await?.map_err(|error| {
        holdline_metrics::deck_imports_rejected_total().increment(1);
        FaultyDeck::problem(error.to_string(), "nothing was changed (docs/decks.md)")
    })?;
    let change = if is_new { ThingChange::Put } else { ThingChange::Set }(query.keys(&rates));
    let to =
        NewConfig::Edited(ConfigEdit { section: ConfigSection::Deck, name: name.clone(), change });
    if !request.query.dry_run {
        // What would be refused in the end is not staged.
        let mut trial = change_request(&options, &parts).await?;
        trial.query.dry_run = true;
        let _planned = trial.make(to.clone()).await?;
        options.api.stage_rates(name.into(), &rates).await?;
    }
    let (tag, Json(mut config)) = request.make(to).await?;
    let RateChanges { added, removed, increased, decreased } = rates.changes;
    if !config.changes.is_empty() {
        config.changes.push(format!(
            "prefixes: {added} new, {removed} gone or blocked, {increased} dearer, {decreased} cheaper"
        ));
    }
    Ok((tag, Json(DeckChangedView { file: rates.report.into(), config })))
}

impl DeckQuery {
    const NAMES: [&str; 7] =
        ["trunks", "exchange_rate", "columns", "currency", "dates", "utc_offset", "country_code"];

    fn layout(&self) -> Result<DeckLayout, Problem> {
        let Self { columns, currency, dates, utc_offset, country_code, .. } = self;
        let columns =
            serde_json::from_str(columns.as_deref().unwrap_or("{}")).map_err(|error| {
                let detail = format!("columns cannot be read: {error}");
                BadRequest::problem(detail, "write them as in {\"rate\":\"Premium\"}")
            })?;
        Ok(DeckLayout {
            columns,
            currency: currency.as_ref().map(|it| parse("currency", it, "EUR")).transpose()?,
            dates: dates.as_ref().map(|it| parse("dates", it, "day_first")).transpose()?,
            utc_offset: utc_offset
                .as_ref()
                .map(|it| parse("utc_offset", it, "%2B01:00"))
                .transpose()?,
            country_code: *country_code,
        })
    }

    /// Of the deck's section.
    fn keys(self, rates: &ImportedRates) -> BTreeMap<String, Option<toml::Value>> {
        let mut keys = toml::Table::try_from(&rates.report.layout).unwrap_or_default();
        let trunks = self.trunks.as_ref().map(|it| it.split_terminator(',').collect::<Vec<_>>());
        keys.extend(trunks.map(|trunks| ("trunks".to_owned(), trunks.into())));
        keys.extend(self.exchange_rate.map(|rate| ("exchange_rate".to_owned(), rate.into())));
        keys.insert("rates".to_owned(), rates.id.to_string().into());
        keys.into_iter().map(|(key, value)| (key, Some(value))).collect()
    }
}

/// What the request has in common with every change. That refuses the parameters which neither of both knows.
async fn change_request(options: &AdminOptions, parts: &Parts) -> Result<ChangeRequest, Problem> {
    let is_common =
        |pair: &&str| pair.split('=').next().is_none_or(|key| !DeckQuery::NAMES.contains(&key));
    let query: Vec<_> =
        parts.uri.query().unwrap_or_default().split('&').filter(is_common).collect();
    let mut parts = parts.clone();
    parts.uri = parse("query", &format!("{}?{}", parts.uri.path(), query.join("&")), "")?;
    ChangeRequest::from_request_parts(&mut parts, options).await
}

/// Into one buffer, so that it is never held twice.
async fn receive(body: Body, patience: Duration) -> Result<Vec<u8>, Problem> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(0);
    let (mut file, mut data) =
        (Vec::with_capacity(announced.min(MAX_FILE_BYTES)), body.into_data_stream());
    loop {
        match tokio::time::timeout(patience, data.next()).await {
            Ok(None) => return Ok(file),
            Ok(Some(Ok(part))) if file.len() + part.len() <= MAX_FILE_BYTES => {
                file.extend_from_slice(&part)
            }
            Ok(Some(Ok(_))) => return Err(guard::too_large(MAX_FILE_BYTES)),
            Ok(Some(Err(_))) | Err(_) => {
                return Err(BadRequest::problem("the file breaks off", "send it whole"));
            }
        }
    }
}

/// From the first byte of a file until it is in force, at most.
pub(crate) const IMPORT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
