//! Rate decks and rate lookups. An import parses a carrier's file, stages the rates, and activates
//! them with one configuration version.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Uri, header};
use futures::{StreamExt as _, stream};
use holdline_api::kind::{BadRequest, ConfigChanged, InvalidDeck, NotFound};
use holdline_api::{
    ConfigChangedView, ConfigQuery, DeckApi, DeckChangedView, DeckExportQuery, DeckMarkupBody,
    DeckPriceBody, DeckQuery, DeckRateView, DeckRowView, DeckRowsQuery, DeckVersionView, DeckView,
    PageView, Problem, RateQuery, RatedCall, Raw, Reply, parse_query, time,
};
use holdline_config::{ConfigEdit, ConfigSection, NewConfig, ResourceChange};
use holdline_control::{ActiveDeck, Configuration, Control, DeckUpload, Decks, ImportedRates};
use holdline_deck::{
    DeckLayout, DialPrefix, Headings, ImportError, Jurisdiction, MAX_FILE_BYTES, Markup,
    RateChanges, RateStatus, RateTable, SpecialPrice,
};
use holdline_model::Name;
use holdline_model::deck::{KEPT_RATES, RatesId, StoredRates};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use tokio::sync::watch;

use super::deck_changes;
use crate::config_change::ChangeRequest;
use crate::dispatch::Context;
use crate::file_import::FileImports;
use crate::params::{self, parse, shortened};

/// The number of rows that an export formats before it lets other tasks run.
const EXPORTED_AT_ONCE: usize = 500;

/// The names of the fields of [`DeckQuery`].
const DECK_PARAMETERS: &[&str] = &[
    "merge",
    "trunks",
    "inbound_trunks",
    "exchange_rate",
    "columns",
    "currency",
    "dates",
    "utc_offset",
    "country_code",
    "time_zone",
    "peak",
    "weekend",
    "origins",
    "sheet",
    "ignore",
    "increment",
    "scale",
    "decimal",
];

pub(super) struct RateDecks {
    decks: Decks,
    configuration: Arc<Configuration>,
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
    imports: FileImports,
}

impl DeckApi<Context> for RateDecks {
    async fn list_decks(&self, _: &Context) -> Result<Reply<PageView<DeckView>>, Problem> {
        let active = self.decks.active().await?;
        let items = active.decks.into_iter().map(view).collect();
        Ok(Reply::new(PageView { items, next: None }).etag(active.version))
    }

    async fn get_deck(&self, _: &Context, name: String) -> Result<Reply<DeckView>, Problem> {
        let active = self.decks.active().await?;
        Ok(Reply::new(view(find(active.decks, &name)?)).etag(active.version))
    }

    async fn put_deck(
        &self,
        context: &Context,
        name: String,
        query: DeckQuery,
        file: Body,
    ) -> Result<Reply<DeckChangedView>, Problem> {
        let layout = layout(&query)?;
        let options = config_query(&context.head.uri)?;
        let is_dry_run = options.dry_run;
        let request = ChangeRequest::new(&self.configuration, context, options);
        let (_turn, file) = self.imports.receive(file, MAX_FILE_BYTES).await?;
        let active = self.decks.active().await?;
        let known = find(active.decks, &name).ok();
        if let Some(base) = known.as_ref().and_then(|deck| deck.config.base.as_ref()) {
            let detail =
                format!("deck \"{name}\" is a markup on \"{base}\", and has no rates of its own");
            let next_step = "import the file into its base, or under another name";
            return Err(BadRequest::problem(detail, next_step));
        }
        let is_new = known.is_none() || request.only_adds();
        let is_merge = query.merge == Some(true);
        let base = known.as_ref().and_then(|deck| deck.config.rates);
        if is_merge && base.is_none() {
            let detail = format!("deck \"{}\" has no rates to merge into", shortened(&name));
            let next_step = "check the name, or import a complete deck first";
            return Err(NotFound::problem(detail, next_step));
        }
        let (mut saved, before) =
            known.map(|deck| (deck.config.layout, deck.table)).unwrap_or_default();
        saved.sheet.take_if(|_| is_merge);
        saved.increment.take_if(|_| is_merge);
        let upload = DeckUpload {
            file,
            layout: layout.or(saved),
            before,
            stored_as: base,
            is_merge,
            now: active.now,
        };
        let rates = self.decks.import(upload).await?.map_err(invalid)?;
        if !rates.report.doubts.is_empty() {
            return Err(invalid(ImportError::Doubts(rates.report.doubts)));
        }
        let keys = keys(query, &rates);
        let change = if is_new { ResourceChange::Put(keys) } else { ResourceChange::Set(keys) };
        let config = self.activate(request, &name, change, &rates, base).await?;
        let prices = match base {
            Some(_) => {
                Some(deck_changes::describe(&self.replica, &name, &rates, is_dry_run).await?)
            }
            None => None,
        };
        let version = config.version;
        Ok(Reply::new(DeckChangedView { file: rates.report.into(), prices, config }).etag(version))
    }

    async fn put_deck_price(
        &self,
        context: &Context,
        name: String,
        prefix: String,
        query: ConfigQuery,
        DeckPriceBody { price }: DeckPriceBody,
    ) -> Result<Reply<ConfigChangedView>, Problem> {
        let prefix: DialPrefix = parse("prefix", &prefix, "4915")?;
        let request = ChangeRequest::new(&self.configuration, context, query);
        let _turn = self.imports.turn().await;
        let active = self.decks.active().await?;
        let ActiveDeck { config, table } = find(active.decks.clone(), &name)?;
        let active_base = config
            .base
            .as_ref()
            .and_then(|base| find(active.decks, base).ok())
            .map(|deck| deck.table);
        if config.base.is_some() {
            let usual = active_base
                .and_then(|base| base.lookup(prefix, active.now).map(|rate| rate.tariff.status));
            if usual == Some(RateStatus::Blocked)
                && price.is_some_and(|price| price.per_minute.is_some())
            {
                let detail = format!(
                    "the base of deck \"{name}\" blocks +{prefix}, and a special price cannot open it"
                );
                return Err(BadRequest::problem(detail, "set the price in the base"));
            }
            let own = config.special_prices();
            let others = own.iter().copied().filter(|(other, _)| *other != prefix);
            let keys = BTreeMap::from([(
                "prices".to_owned(),
                special_prices(others.chain(price.map(|price| (prefix, price)))),
            )]);
            let mut request = request;
            request.expect_by_default(active.version);
            return request.make(edit(name, ResourceChange::Set(keys))).await;
        }
        let layout = DeckLayout { currency: config.layout.currency, ..DeckLayout::default() };
        let file = SpecialPrice::file(prefix, price).into_bytes();
        let upload = DeckUpload {
            file,
            layout,
            before: table,
            stored_as: config.rates,
            is_merge: true,
            now: active.now,
        };
        let rates = self.decks.import(upload).await?.map_err(invalid)?;
        let keys = BTreeMap::from([("rates".to_owned(), Some(rates.id.to_string().into()))]);
        let mut changed =
            self.activate(request, &name, ResourceChange::Set(keys), &rates, config.rates).await?;
        if !changed.changes.is_empty() {
            changed.changes.extend(
                rates
                    .report
                    .preview
                    .iter()
                    .filter_map(|line| Some(line.split_once(": ")?.1.to_owned())),
            );
        }
        changed.warnings.extend(rates.report.warnings);
        let version = changed.version;
        Ok(Reply::new(changed).etag(version))
    }

    async fn list_deck_rates(
        &self,
        _: &Context,
        name: String,
        query: DeckRowsQuery,
    ) -> Result<PageView<DeckRowView>, Problem> {
        let ActiveDeck { config, table } = find(self.decks.active().await?.decks, &name)?;
        let first = query.cursor.map_or(Ok(0), |text| parse("cursor", &text, "100"))?;
        let limit = params::limit(query.limit)?;
        let page = move |_: &StateReader| {
            let table = table.flattened();
            let own = config.special_prices();
            let is_special = |prefix| own.iter().any(|(other, _)| *other == prefix);
            let mut found = table.search(query.search.as_deref().unwrap_or_default(), first);
            let items = found
                .by_ref()
                .take(limit)
                .map(|(_, rate)| DeckRowView::new(&rate, is_special(rate.prefix)))
                .collect();
            PageView { items, next: found.next().map(|(position, _)| position.to_string()) }
        };
        Ok(self.replica.run(page).await?)
    }

    async fn put_deck_markup(
        &self,
        context: &Context,
        name: String,
        query: ConfigQuery,
        body: DeckMarkupBody,
    ) -> Result<Reply<ConfigChangedView>, Problem> {
        let known = find(self.decks.active().await?.decks, &name).ok().map(|deck| deck.config);
        if known.as_ref().is_some_and(|deck| deck.has_costs()) {
            let detail =
                format!("deck \"{name}\" has the costs of a carrier, and cannot be a markup");
            return Err(BadRequest::problem(detail, "give the sell deck another name"));
        }
        let keys = [
            ("base", Some(body.base)),
            ("markup_percent", body.percent.map(|percent| percent.to_string())),
            ("markup_per_minute", body.per_minute.map(|amount| amount.to_string())),
        ];
        let keys = keys
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), Some(toml::Value::String(value?)))));
        let own = known.iter().flat_map(|deck| deck.special_prices()).copied();
        let prices = special_prices(own).map(|prices| ("prices".to_owned(), Some(prices)));
        let change = ResourceChange::Put(keys.chain(prices).collect());
        ChangeRequest::new(&self.configuration, context, query).make(edit(name, change)).await
    }

    async fn remove_deck(
        &self,
        context: &Context,
        name: String,
        query: ConfigQuery,
    ) -> Result<Reply<ConfigChangedView>, Problem> {
        let request = ChangeRequest::new(&self.configuration, context, query);
        request.make(edit(name, ResourceChange::Remove)).await
    }

    async fn list_deck_versions(
        &self,
        _: &Context,
        name: String,
    ) -> Result<PageView<DeckVersionView>, Problem> {
        let decks = self.decks.active().await?.decks;
        // A markup has the versions of the deck that is imported.
        let base_of = |name: &String| {
            let deck = decks.iter().find(|deck| deck.config.name.as_str() == name.as_str())?;
            deck.config.base.as_ref().map(ToString::to_string)
        };
        let imported =
            std::iter::successors(Some(name.clone()), base_of).last().unwrap_or_default();
        let items = self.replica.read(move |state| versions(state, &imported)).await?;
        if items.is_empty() {
            find(decks, &name)?;
        }
        Ok(PageView { items, next: None })
    }

    async fn export_deck(
        &self,
        _: &Context,
        name: String,
        query: DeckExportQuery,
    ) -> Result<Reply<Raw>, Problem> {
        let deck = find(self.decks.active().await?.decks, &name);
        let table = match &query.version {
            Some(version) => {
                let markups = deck.map(|deck| deck.config.markups).unwrap_or_default();
                self.stored(version, markups).await?.1
            }
            None => deck?.table,
        };
        let table = self.replica.run(move |_| table.flattened()).await?;
        let head = stream::iter([table.csv_header()]);
        let parts = stream::unfold((table, 0), |(table, first)| async move {
            // Calls share these threads.
            tokio::task::yield_now().await;
            let part = table.csv_rows(first..first + EXPORTED_AT_ONCE);
            (!part.is_empty()).then_some((part, (table, first + EXPORTED_AT_ONCE)))
        });
        let body = Body::from_stream(head.chain(parts).map(Ok::<_, !>));
        Ok(Reply::raw(([(header::CONTENT_TYPE, "text/csv; charset=utf-8; header=present")], body)))
    }

    async fn look_up_rates(
        &self,
        _: &Context,
        query: RateQuery,
    ) -> Result<PageView<DeckRateView>, Problem> {
        // A + that was not percent-encoded arrives as a space.
        let number = query.callee.trim();
        let caller = query.caller.as_deref().unwrap_or_default();
        let plus = if caller.starts_with(' ') { "+" } else { "" };
        let caller = [plus, caller.trim()].concat();
        let to = DialPrefix::of_number(number).ok_or_else(|| {
            let detail = format!("callee \"{}\" is not a number", shortened(number));
            BadRequest::problem(detail, "include the country code, as in callee=4915112345678")
        })?;
        let active = self.decks.active().await?;
        let call = RatedCall {
            caller: &caller,
            to,
            at: query.at.map_or(Ok(active.now), |at| params::time("at", &at))?,
            jurisdiction: Jurisdiction::of(&caller, number),
            seconds: query.duration_s.unwrap_or(60),
        };
        let rate = |deck: ActiveDeck| DeckRateView::new(deck.config.name, &deck.table, call);
        let items = match (query.version, query.deck) {
            (Some(version), name) => {
                let named = name.and_then(|name| find(active.decks, &name).ok());
                let markup = named.map(|deck| deck.config).filter(|deck| deck.base.is_some());
                let (name, markups) = markup.map(|deck| (deck.name, deck.markups)).unzip();
                let (deck, table) = self.stored(&version, markups.unwrap_or_default()).await?;
                vec![DeckRateView::new(name.unwrap_or(deck), &table, call)]
            }
            (None, Some(name)) => vec![rate(find(active.decks, &name)?)],
            (None, None) => active.decks.into_iter().map(rate).collect(),
        };
        Ok(PageView { items, next: None })
    }
}

impl RateDecks {
    pub(super) fn new(control: &Control, imports: FileImports) -> Self {
        Self {
            decks: control.decks.clone(),
            configuration: Arc::clone(&control.configuration),
            replica: control.replica.clone(),
            config: control.services.config.clone(),
            imports,
        }
    }

    /// Stages imported rates that follow the rates `base`, and makes the change that activates them.
    async fn activate(
        &self,
        mut request: ChangeRequest<'_>,
        name: &str,
        change: ResourceChange,
        rates: &ImportedRates,
        base: Option<RatesId>,
    ) -> Result<ConfigChangedView, Problem> {
        let to = edit(name.to_owned(), change);
        if !request.is_dry_run() {
            // Plan first, so that rates are not staged for a change that will be rejected.
            request.check(to.clone()).await?;
            self.decks.stage(name.into(), rates).await?;
            request.expect_by_default(self.version_with(name, base).await?);
        }
        let mut config = request.apply(to).await?;
        if !config.changes.is_empty() {
            config.changes.extend(describe_changes(rates));
        }
        Ok(config)
    }

    /// Returns the active configuration version, provided that the deck still has the rates `base`.
    /// The new rates contain some of them, so an import through another node would be undone.
    async fn version_with(&self, name: &str, base: Option<RatesId>) -> Result<u64, Problem> {
        let active = self.decks.active().await?;
        if find(active.decks, name).ok().and_then(|deck| deck.config.rates) != base {
            let detail = format!("deck \"{name}\" was changed during this import");
            return Err(ConfigChanged::problem(detail, "import the file again"));
        }
        Ok(active.version)
    }

    /// Returns the deck that first had a version of rates, and the rates with `markups` added.
    async fn stored(
        &self,
        version: &str,
        markups: Vec<Markup>,
    ) -> Result<(Name, Arc<RateTable>), Problem> {
        let id: RatesId = parse("version", version, "0123456789abcdef0123456789abcdef")?;
        let cache = Arc::clone(&self.config.borrow().rates);
        let found = self.replica.read(move |state| {
            let stored = state.keyed::<StoredRates>(&id.0)?.filter(StoredRates::is_whole);
            let Some(stored) = stored else { return Ok(None) };
            Ok::<_, ReplicaError>(Some((stored.deck, cache.marked_up(id, &markups)?)))
        });
        found.await?.ok_or_else(|| {
            NotFound::problem(
                format!("version {id} is not stored: only the last {KEPT_RATES} of each deck are"),
                "see holdline deck history; a CDR also contains its own rate and increments",
            )
        })
    }
}

fn find(decks: Vec<ActiveDeck>, name: &str) -> Result<ActiveDeck, Problem> {
    decks.into_iter().find(|deck| deck.config.name.as_str() == name).ok_or_else(|| {
        let detail = format!("deck \"{}\" does not exist", shortened(name));
        NotFound::problem(detail, "see holdline deck list, or GET /v1/decks")
    })
}

fn invalid(error: ImportError) -> Problem {
    InvalidDeck::problem(
        error.to_string(),
        "nothing was changed; see docs/how-to/import-a-rate-deck.md",
    )
}

/// Returns the value of the key `prices`, unless there are none.
fn special_prices(prices: impl Iterator<Item = (DialPrefix, SpecialPrice)>) -> Option<toml::Value> {
    let named = |prefix: DialPrefix| {
        if prefix == DialPrefix::default() { "*".to_owned() } else { prefix.to_string() }
    };
    let table: toml::Table =
        prices.map(|(prefix, price)| (named(prefix), price.to_string().into())).collect();
    (!table.is_empty()).then(|| table.into())
}

fn view(ActiveDeck { config, table }: ActiveDeck) -> DeckView {
    DeckView {
        special_prices: config.special_prices().len(),
        name: config.name,
        trunks: config.trunks,
        inbound_trunks: config.inbound_trunks,
        prefixes: table.prefixes(),
        memory_bytes: table.memory_bytes(),
        currency: table.currency().copied(),
        exchange_rate: config.exchange_rate,
        rates: config.rates.map(|id| id.to_string()),
        base: config.base,
        markup_percent: config.markups.last().map(|markup| markup.percent),
        markup_per_minute: config.markups.last().map(|markup| markup.per_minute),
        layout: config.layout,
    }
}

/// Returns the versions of a deck that the retained configuration versions had, newest first.
fn versions(state: &StateReader, name: &str) -> Result<Vec<DeckVersionView>, StateError> {
    let mut versions = Vec::<DeckVersionView>::new();
    let mut ids = Vec::new();
    let mut active = None;
    for config in state.configs() {
        // Parsing a document is slow, and most versions change no deck.
        let named: Vec<_> = RatesId::named_in(&config.text).collect();
        if std::mem::replace(&mut ids, named) == ids {
            continue;
        }
        let deck = ConfigSection::Deck.find(&config.text, name).unwrap_or_default();
        let id = deck.get("rates").and_then(|rates| rates.as_str()?.parse::<RatesId>().ok());
        if std::mem::replace(&mut active, id) == id {
            continue;
        }
        if let Some(last) = versions.last_mut() {
            last.replaced_at.get_or_insert_with(|| time::format(config.at));
        }
        let Some(id) = id else { continue };
        versions.push(DeckVersionView {
            version: id.to_string(),
            config_version: config.version,
            activated_at: time::format(config.at),
            replaced_at: None,
            stored: state.keyed::<StoredRates>(&id.0)?.is_some(),
            author: config.author.clone(),
            comment: config.comment.clone(),
        });
    }
    versions.reverse();
    Ok(versions)
}

const fn edit(name: String, change: ResourceChange) -> NewConfig {
    NewConfig::Edited(ConfigEdit { section: ConfigSection::Deck, name, change })
}

/// Parses the options that all configuration changes have. Any parameter that is neither one of them
/// nor the deck's own is rejected.
fn config_query(uri: &Uri) -> Result<ConfigQuery, Problem> {
    let is_common =
        |pair: &&str| pair.split('=').next().is_none_or(|key| !DECK_PARAMETERS.contains(&key));
    let pairs: Vec<_> = uri.query().unwrap_or_default().split('&').filter(is_common).collect();
    let uri: Uri = parse("query", &format!("{}?{}", uri.path(), pairs.join("&")), "")?;
    parse_query(&uri)
}

fn layout(query: &DeckQuery) -> Result<DeckLayout, Problem> {
    let DeckQuery { columns, currency, dates, utc_offset, country_code, .. } = query;
    let columns = serde_json::from_str(columns.as_deref().unwrap_or("{}")).map_err(|error| {
        let detail = format!("invalid columns: {error}");
        BadRequest::problem(detail, "use a JSON object such as {\"rate\":\"Premium\"}")
    })?;
    let origins = query.origins.as_deref().unwrap_or("{}");
    let origins = serde_json::from_str(origins).map_err(|error| {
        let detail = format!("invalid origins: {error}");
        BadRequest::problem(detail, "use a JSON object such as {\"Zone 1\":\"EEA, 44\"}")
    })?;
    let times = |name: &str, text: &Option<String>| {
        text.as_ref().map(|text| parse(name, text, "mon-fri%2008:00-18:00")).transpose()
    };
    let zone = query.time_zone.as_ref();
    Ok(DeckLayout {
        columns,
        currency: currency.as_ref().map(|code| parse("currency", code, "EUR")).transpose()?,
        dates: dates.as_ref().map(|order| parse("dates", order, "day_first")).transpose()?,
        utc_offset: utc_offset
            .as_ref()
            .map(|offset| parse("utc_offset", offset, "%2B01:00"))
            .transpose()?,
        country_code: *country_code,
        time_zone: zone.map(|zone| parse("time_zone", zone, "Europe/Berlin")).transpose()?,
        peak: times("peak", &query.peak)?,
        weekend: times("weekend", &query.weekend)?,
        origins,
        sheet: query.sheet.clone(),
        ignore: query
            .ignore
            .as_ref()
            .map(|text| serde_json::from_str(text).unwrap_or_else(|_| Headings::One(text.clone()))),
        increment: query
            .increment
            .as_ref()
            .map(|text| parse("increment", text, "60/1"))
            .transpose()?,
        scale: query.scale.as_ref().map(|text| parse("scale", text, "0.01")).transpose()?,
        decimal: query.decimal.as_ref().map(|text| parse("decimal", text, "comma")).transpose()?,
    })
}

/// Returns the keys for the deck's configuration section.
fn keys(query: DeckQuery, rates: &ImportedRates) -> BTreeMap<String, Option<toml::Value>> {
    let mut keys = toml::Table::try_from(&rates.report.layout).unwrap_or_default();
    // A sheet of changes often has other columns than the carrier's complete deck.
    if query.merge == Some(true) {
        keys.retain(|key, _| {
            !["columns", "sheet", "ignore", "increment", "scale", "decimal"].contains(&key)
        });
    }
    for (key, list) in [("trunks", &query.trunks), ("inbound_trunks", &query.inbound_trunks)] {
        let trunks = list.as_ref().map(|list| list.split_terminator(',').collect::<Vec<_>>());
        keys.extend(trunks.map(|trunks| (key.to_owned(), trunks.into())));
    }
    keys.extend(query.exchange_rate.map(|rate| ("exchange_rate".to_owned(), rate.into())));
    keys.insert("rates".to_owned(), rates.id.to_string().into());
    keys.into_iter().map(|(key, value)| (key, Some(value))).collect()
}

/// Summarizes how the imported rates differ from the previous ones.
fn describe_changes(rates: &ImportedRates) -> Vec<String> {
    let RateChanges { added, removed, increased, decreased, .. } = rates.changes;
    let mut lines = vec![format!(
        "prefixes: {added} added, {removed} removed or blocked, {increased} increased, {decreased} decreased"
    )];
    if let outliers @ 1.. = rates.report.outliers {
        lines.push(format!("prices far out of line: {outliers}; see the warnings"));
    }
    lines
}
