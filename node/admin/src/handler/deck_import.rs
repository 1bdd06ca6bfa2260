//! `PUT /v1/decks/{name}`: parses a carrier's rate file, stages the rates, and activates them with
//! one configuration version.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::{Extension, Json};
use futures::StreamExt as _;
use holdline_api as api;
use holdline_api::kind::{
    AwaitingConfirmation, BadRequest, ChangeRejected, ConfigChanged, ConfirmationRequired,
    InvalidConfig, InvalidDeck, NotFound, PreconditionFailed,
};
use holdline_api::{ConfigChangedView, ConfigQuery, DeckChangedView, DeckQuery, Problem};
use holdline_config::{ConfigEdit, ConfigSection, NewConfig, ResourceChange};
use holdline_control::{ClusterApiError, DeckApi, DeckUpload, ImportedRates};
use holdline_deck::{DeckLayout, MAX_FILE_BYTES, RateChanges};
use holdline_model::deck::RatesId;
use tokio::sync::Mutex;

use super::config_change::{ChangeRequest, ConfigHeaders, Tagged};
use super::decks::DeckPath;
use crate::params::{PathParams, QueryParams, parse, shortened};
use crate::{AdminOptions, guard};

/// Serializes imports, so that a node holds only one file in memory. The lock is taken before the
/// body is received.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileImports(pub(super) Arc<Mutex<()>>);

/// Import a rate file and activate it atomically; a million rows take about ten seconds
#[utoipa::path(
    put, path = api::put_deck::PATH, operation_id = "putDeck", tag = "configuration",
    params(DeckPath, DeckQuery, ConfigQuery, ConfigHeaders),
    request_body(content = String, content_type = "text/csv", description = "The carrier's file, unmodified (docs/how-to/import-a-rate-deck.md)",
        example = "prefix,rate (EUR)\n49,0.0035\n"),
    responses(
        (status = 200, description = "How the file was interpreted, and the changes", body = DeckChangedView),
        BadRequest, NotFound, ConfigChanged, ChangeRejected, PreconditionFailed,
        ConfirmationRequired, AwaitingConfirmation, InvalidConfig, InvalidDeck,
    ),
)]
pub(crate) async fn put(
    State(options): State<AdminOptions>,
    Extension(imports): Extension<FileImports>,
    PathParams(DeckPath { name }): PathParams<DeckPath>,
    QueryParams(query): QueryParams<DeckQuery>,
    parts: Parts,
    body: Body,
) -> Result<Tagged<DeckChangedView>, Problem> {
    let (layout, mut request) = (layout(&query)?, change_request(&options, &parts).await?);
    let _alone = imports.0.lock().await;
    let file = receive(body, options.limits.head_timeout, MAX_FILE_BYTES).await?;
    let all = DeckApi(&options.api).decks().await?;
    let known = all.decks.into_iter().find(|deck| *deck.config.name == *name);
    let is_new = known.is_none() || request.only_adds();
    let (is_merge, base) =
        (query.merge == Some(true), known.as_ref().and_then(|it| it.config.rates));
    if is_merge && base.is_none() {
        let detail = format!("deck \"{}\" has no rates to merge into", shortened(&name));
        return Err(NotFound::problem(detail, "check the name, or import a complete deck first"));
    }
    let (stored, before) = known.map(|deck| (deck.config.layout, deck.table)).unwrap_or_default();
    let upload = DeckUpload { file, layout: layout.or(stored), before, is_merge, now: all.now };
    let rates = DeckApi(&options.api).import_rates(upload).await?.map_err(|error| {
        InvalidDeck::problem(
            error.to_string(),
            "nothing was changed; see docs/how-to/import-a-rate-deck.md",
        )
    })?;
    let change =
        if is_new { ResourceChange::Put } else { ResourceChange::Set }(keys(query, &rates));
    let to =
        NewConfig::Edited(ConfigEdit { section: ConfigSection::Deck, name: name.clone(), change });
    if !request.query.dry_run {
        // Plan first, so that rates are not staged for a change that will be rejected.
        let mut trial = change_request(&options, &parts).await?;
        trial.query.dry_run = true;
        let (_, Json(ConfigChangedView { version, effects, .. })) = trial.make(to.clone()).await?;
        if !effects.is_empty() && !request.is_confirmed() {
            let version = Some(version);
            return Err(ClusterApiError::ConfirmationRequired { effects, version }.into());
        }
        DeckApi(&options.api).stage_rates(name.as_str().into(), &rates).await?;
        require_rates(&options, &mut request, &name, base).await?;
    }
    let (tag, Json(mut config)) = request.make(to).await?;
    let RateChanges { added, removed, increased, decreased } = rates.changes;
    if !config.changes.is_empty() {
        config.changes.push(format!(
            "prefixes: {added} added, {removed} removed or blocked, {increased} increased, {decreased} decreased"
        ));
        if let outliers @ 1.. = rates.report.outliers {
            config.changes.push(format!("prices far out of line: {outliers}; see the warnings"));
        }
    }
    Ok((tag, Json(DeckChangedView { file: rates.report.into(), config })))
}

/// Makes a change fail if the deck no longer has the rates `base`. The new rates contain some of
/// them, so an import through another node would be undone.
async fn require_rates(
    options: &AdminOptions,
    request: &mut ChangeRequest,
    name: &str,
    base: Option<RatesId>,
) -> Result<(), Problem> {
    let all = DeckApi(&options.api).decks().await?;
    if all.decks.iter().find(|it| *it.config.name == *name).and_then(|it| it.config.rates) != base {
        let detail = format!("deck \"{name}\" was changed during this import");
        return Err(ConfigChanged::problem(detail, "import the file again"));
    }
    request.expect_by_default(all.version);
    Ok(())
}

const DECK_PARAMETERS: &[&str] = &[
    "merge",
    "trunks",
    "exchange_rate",
    "columns",
    "currency",
    "dates",
    "utc_offset",
    "country_code",
];

fn layout(query: &DeckQuery) -> Result<DeckLayout, Problem> {
    let DeckQuery { columns, currency, dates, utc_offset, country_code, .. } = query;
    let columns = serde_json::from_str(columns.as_deref().unwrap_or("{}")).map_err(|error| {
        let detail = format!("invalid columns: {error}");
        BadRequest::problem(detail, "use a JSON object such as {\"rate\":\"Premium\"}")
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

/// Returns the keys for the deck's configuration section.
fn keys(query: DeckQuery, rates: &ImportedRates) -> BTreeMap<String, Option<toml::Value>> {
    let mut keys = toml::Table::try_from(&rates.report.layout).unwrap_or_default();
    // A sheet of changes often has other columns than the carrier's complete deck.
    if query.merge == Some(true) {
        keys.remove("columns");
    }
    let trunks = query.trunks.as_ref().map(|it| it.split_terminator(',').collect::<Vec<_>>());
    keys.extend(trunks.map(|trunks| ("trunks".to_owned(), trunks.into())));
    keys.extend(query.exchange_rate.map(|rate| ("exchange_rate".to_owned(), rate.into())));
    keys.insert("rates".to_owned(), rates.id.to_string().into());
    keys.into_iter().map(|(key, value)| (key, Some(value))).collect()
}

/// Extracts the common change options, after removing the deck's own parameters. Any other
/// parameter is rejected.
async fn change_request(options: &AdminOptions, parts: &Parts) -> Result<ChangeRequest, Problem> {
    let is_common =
        |pair: &&str| pair.split('=').next().is_none_or(|key| !DECK_PARAMETERS.contains(&key));
    let query: Vec<_> =
        parts.uri.query().unwrap_or_default().split('&').filter(is_common).collect();
    let mut parts = parts.clone();
    parts.uri = parse("query", &format!("{}?{}", parts.uri.path(), query.join("&")), "")?;
    ChangeRequest::from_request_parts(&mut parts, options).await
}

/// The lowest average rate at which a file must arrive.
const MIN_BYTES_PER_S: usize = 64 << 10;

/// The highest rate at which a file is read. Calls share the threads that read it.
const MAX_BYTES_PER_S: f64 = (32 << 20) as f64;

/// Reads the body into a single buffer, so that the file is never in memory twice.
pub(super) async fn receive(
    body: Body,
    idle_timeout: Duration,
    limit: usize,
) -> Result<Vec<u8>, Problem> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(0);
    let (mut file, mut data) = (Vec::with_capacity(announced.min(limit)), body.into_data_stream());
    let began = tokio::time::Instant::now();
    loop {
        let due = began + Duration::from_secs_f64(file.len() as f64 / MAX_BYTES_PER_S);
        tokio::time::sleep_until(due).await;
        // Other imports wait for this one, so a client must not be able to trickle its file.
        let earned = Duration::from_secs((file.len() / MIN_BYTES_PER_S) as u64);
        let timeout = (idle_timeout + earned).saturating_sub(began.elapsed()).min(idle_timeout);
        match tokio::time::timeout(timeout, data.next()).await {
            Ok(None) => return Ok(file),
            Ok(Some(Ok(part))) if file.len() + part.len() <= limit => {
                // The copy faults in new pages. In a virtual machine that takes milliseconds per
                // part, for which every commit on this worker thread would wait.
                let appended = tokio::task::spawn_blocking(move || {
                    file.extend_from_slice(&part);
                    file
                });
                file = appended.await.map_err(|_| ClusterApiError::Stopping)?;
            }
            Ok(Some(Ok(_))) => return Err(guard::too_large(limit)),
            Err(_) => return Err(guard::body_timeout()),
            Ok(Some(Err(_))) => {
                return Err(BadRequest::problem(
                    "the upload was interrupted",
                    "send the complete file again",
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn an_upload_is_copied_outside_the_async_threads() {
        // This runtime starts a thread only for blocking work.
        let has_thread = Arc::new(AtomicBool::new(false));
        let started = Arc::clone(&has_thread);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .on_thread_start(move || started.store(true, Ordering::SeqCst))
            .build()
            .unwrap();
        let file = runtime.block_on(receive(Body::from("49,0.01"), TIMEOUT, 7)).unwrap();
        assert_eq!(file, b"49,0.01");
        assert!(has_thread.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn an_upload_is_read_at_a_limited_rate() {
        let size: usize = 4 << 20;
        let body = Body::from(vec![0_u8; size]);
        let began = tokio::time::Instant::now();
        assert_eq!(receive(body, TIMEOUT, size).await.unwrap().len(), size);
        assert!(began.elapsed() >= Duration::from_secs_f64(size as f64 / MAX_BYTES_PER_S));
    }
}
