//! Routes and prices the calls in another switch's CDR file, as a route test does, and reports the differences.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_api::kind::InvalidFile;
use holdline_api::{
    CallDifferenceView, CompareQuery, ComparedRowView, ComparedView, Problem, time,
};
use holdline_deck::{DateReader, DeckZone};
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{Currency, Millis, Money, Name};
use holdline_routing::{RouteExplanation, TestedCall};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_table::{
    PREVIEW_ROWS, Schema, SheetRow, Table, TableError, is_among, is_scientific, shortened,
};

use super::route::{RouteTests, uri};
use crate::params;

const MAX_ROWS: usize = 1_000_000;
const MAX_DIFFERENCES: usize = 1_000;

/// The calls that are routed before an abandoned request is noticed.
const ROUTED_AT_ONCE: usize = 500;

const CALLEE: &str = "received_callee callee dst dst_user called called_number calledstation callednum dialed dialed_number destination_number \
    dst_prefix_in b_number cld destination to";

const PRICE: &str = "price customer_price sessionbill debit charge charged amount cost";

/// The other columns, each with its headings. The first that a file has is read.
const OTHERS: [(&str, &str); 7] = [
    (
        "start",
        "started_at start start_time starttime start_stamp callstart calldate call_date time_start connect_time date_time datetime time date",
    ),
    (
        "duration",
        "billsec billseconds talk_time sessiontime duration_ms seconds duration_s duration_sec duration_seconds duration",
    ),
    (
        "caller",
        "received_caller caller src src_user calling calling_number caller_id_number callerid caller_id src_prefix_in a_number cli from",
    ),
    ("price", PRICE),
    ("tenant", "tenant customer accountcode account customer_name"),
    ("inbound trunk", "trunk_in inbound_trunk ingress_trunk"),
    (
        "outbound trunk",
        "trunk_out outbound_trunk egress_trunk carrier vendor provider trunk gateway",
    ),
];

/// A row of the file.
struct ForeignCall {
    line: u32,
    at: Millis,
    duration_ms: u64,
    caller: Box<str>,
    callee: Box<str>,
    price: Option<Money>,
    currency: Option<Currency>,
    tenant: Name,
    trunk_in: Option<Name>,
    trunk_out: Option<Name>,
}

struct CdrFile {
    calls: Vec<ForeignCall>,
    understood: Vec<String>,
    /// The unit of the last decimal place that the file's prices have.
    precision: Money,
}

/// Reads the rows of one file.
struct RowReader<'a> {
    table: &'a Table<'a>,
    callee: usize,
    columns: [Option<usize>; 7],
    /// The column with the currency, and that in the heading of the price.
    currency: (Option<usize>, Option<Currency>),
    dates: DateReader,
    config: &'a ActiveConfig,
    query: &'a CompareQuery,
}

pub(super) async fn compare(
    replica: &Replica,
    routes: &RouteTests,
    config: Arc<ActiveConfig>,
    query: CompareQuery,
    file: Vec<u8>,
) -> Result<ComparedView, Problem> {
    let zone: DeckZone = params::billing_days(replica)?.zone.parse().unwrap_or_default();
    let known = Arc::clone(&config);
    let file = replica.run_low_priority(move |_| read(&file, zone, &known, &query)).await?;
    let CdrFile { calls, understood, precision } =
        file.map_err(|detail| InvalidFile::problem(detail, "see docs/how-to/check-prices.md"))?;
    let count = calls.len();
    let mut rows = BTreeMap::<Name, ComparedRowView>::new();
    let mut differences = Vec::new();
    let mut calls = calls.into_iter();
    while calls.len() > 0 {
        replica.progress.set("routing the calls", count - calls.len(), count);
        let batch: Vec<ForeignCall> = calls.by_ref().take(ROUTED_AT_ONCE).collect();
        let (routes, config) = (routes.clone(), Arc::clone(&config));
        let judge = move |call: ForeignCall| {
            let (row, difference) = call.judged(&routes.routed(&call.tested(), &config), precision);
            (call, row, difference)
        };
        for (call, own, difference) in replica
            .run_low_priority(move |_| batch.into_iter().map(judge).collect::<Vec<_>>())
            .await?
        {
            let row = rows.entry(call.tenant.clone()).or_insert_with(|| ComparedRowView {
                tenant: call.tenant.clone(),
                ..ComparedRowView::default()
            });
            row.calls += 1;
            row.rejected += own.rejected;
            row.rerouted += own.rerouted;
            row.repriced += own.repriced;
            row.price += own.price;
            row.new_price += own.new_price;
            if !difference.is_empty() && differences.len() < MAX_DIFFERENCES {
                differences.push(CallDifferenceView {
                    line: call.line,
                    tenant: call.tenant,
                    callee: call.callee.into(),
                    difference,
                });
            }
        }
    }
    Ok(ComparedView { understood, rows: rows.into_values().collect(), differences })
}

fn read(
    file: &[u8],
    zone: DeckZone,
    config: &ActiveConfig,
    query: &CompareQuery,
) -> Result<CdrFile, String> {
    let failed = |error: TableError| error.to_string();
    let is_heading = |key: &str| {
        OTHERS.iter().map(|(_, all)| *all).chain([CALLEE]).any(|all| is_among(key, all))
    };
    let schema =
        Schema { key: CALLEE, is_heading: &is_heading, is_record: &|_| false, max_rows: MAX_ROWS };
    let table = Table::open(file, &schema).map_err(|error| match error {
        TableError::NoColumn(_) => failed(TableError::NoColumn("callee")),
        other => failed(other),
    })?;
    let callee = table.column(CALLEE).map_err(failed)?.unwrap_or(0);
    let mut columns = [None; 7];
    let mut named = vec![format!("callee from {:?}", table.heading(callee))];
    let mut currency = (table.column("currency").map_err(failed)?, None);
    for (column, (name, headings)) in columns.iter_mut().zip(OTHERS) {
        *column = table.column(headings).map_err(failed)?;
        if column.is_none() && headings == PRICE {
            (*column, currency.1) = qualified_price(&table)?;
        }
        named.extend(column.map(|index| format!("{name} from {:?}", table.heading(index))));
    }
    let start = columns[0].ok_or_else(|| failed(TableError::NoColumn("start")))?;
    columns[1].ok_or_else(|| failed(TableError::NoColumn("duration")))?;
    // A CDR's `status` or `state` is not that of a resource.
    let all: Vec<usize> = (0..table.keys().len()).collect();
    let mut dates = DateReader::new(zone.clone());
    let mut places = 2;
    let mut records = table.records(&all);
    while let Some(row) = records.next_row().map_err(failed)? {
        dates.observe(row.cell(start));
        let decimals = columns[3].and_then(|index| row.cell(index).rsplit_once(['.', ',']));
        places = decimals
            .map_or(0, |(_, digits)| digits.bytes().take_while(u8::is_ascii_digit).count())
            .clamp(places, 12);
    }
    let reader = RowReader { table: &table, callee, columns, currency, dates, config, query };
    let mut records = table.records(&all);
    let mut calls = Vec::new();
    while let Some(row) = records.next_row().map_err(failed)? {
        calls.push(reader.call(row)?);
    }
    let mut understood = records.into_notes();
    understood.extend([named.join(", "), format!("times without a zone are in {zone}")]);
    let is_read = |index: &usize| {
        *index == callee || columns.contains(&Some(*index)) || currency.0 == Some(*index)
    };
    let ignored = all.iter().filter(|index| !is_read(index)).map(|index| table.heading(*index));
    let ignored = ignored.reduce(|list, next| format!("{list}, {next}"));
    understood.extend(ignored.map(|list| format!("ignored columns: {list}")));
    for (column, what) in [(columns[3], "price"), (columns[6], "carrier")] {
        understood.extend(
            column
                .is_none()
                .then(|| format!("there is no column {what:?}, so {what}s are not compared")),
        );
    }
    understood.extend(calls.iter().take(PREVIEW_ROWS).map(
        |ForeignCall { line, at, duration_ms, caller, callee, price, tenant, .. }| {
            let price = price.map(|price| format!(" for {price}")).unwrap_or_default();
            format!(
                "line {line}: at {}, {caller} of tenant {tenant} called {callee}, {} s{price}",
                time::format(*at),
                duration_ms.div_ceil(1_000)
            )
        },
    ));
    let precision = Money(Money::ONE.0 / 10_i128.pow(places as u32));
    if calls.is_empty() {
        Err("the file has no calls".to_owned())
    } else {
        Ok(CdrFile { calls, understood, precision })
    }
}

/// Finds a price under a heading such as `Charged amount` or `Price (EUR)`.
fn qualified_price(table: &Table<'_>) -> Result<(Option<usize>, Option<Currency>), String> {
    for (index, key) in table.keys().iter().enumerate() {
        let is_price = |word: &&str| is_among(word, PRICE);
        let words = || key.split('_').filter(|word| !["total", "call", "in"].contains(word));
        let units: Vec<&str> = words().filter(|word| !is_price(word)).collect();
        match units.as_slice() {
            _ if !words().any(|word| is_price(&word)) => {}
            [] => return Ok((Some(index), None)),
            ["cent" | "cents" | "ct" | "pence"] => {
                let heading = table.heading(index);
                return Err(format!(
                    "column {heading:?}: give the prices in whole units of the currency"
                ));
            }
            [code @ ("eur" | "usd" | "gbp" | "chf" | "cad" | "aud")] => {
                return Ok((Some(index), code.parse().ok()));
            }
            _ => {}
        }
    }
    Ok((None, None))
}

impl RowReader<'_> {
    fn call(&self, row: &SheetRow) -> Result<ForeignCall, String> {
        let [start, duration, caller, price, tenant, trunk_in, trunk_out] =
            self.columns.map(|index| {
                index
                    .map(|index| (index, row.cell(index)))
                    .filter(|(_, cell)| !matches!(*cell, "" | "NULL" | "\\N"))
            });
        let invalid = |index: usize, cause: &str| {
            format!(
                "line {}, column {:?}: {:?}: {cause}",
                row.line,
                self.table.heading(index),
                shortened(row.cell(index))
            )
        };
        let amount = |(index, cell): (usize, &str)| {
            let number = cell.trim_matches(['€', '$', '£', ' ']).replace(',', ".");
            let exact = number.parse::<holdline_model::Price>().map(Money::from);
            exact.map_err(|_| invalid(index, "not a number of 0 or more"))
        };
        let at = start.and_then(|(_, cell)| self.dates.read(cell));
        let at = at.ok_or_else(|| {
            invalid(
                self.columns[0].unwrap_or(0),
                "not a time, or day and month could be swapped: write it as 2026-12-01 08:00:00",
            )
        })?;
        let duration_ms = match duration {
            Some((index, cell)) => {
                let per_unit = if self.table.keys()[index].ends_with("_ms") { 1 } else { 1_000 };
                let parts = cell.split(':').map(|part| amount((index, part)));
                let units = parts
                    .collect::<Result<Vec<_>, _>>()?
                    .into_iter()
                    .fold(0_i128, |sum, part| sum.saturating_mul(60).saturating_add(part.0));
                u32::try_from(units.saturating_mul(per_unit) / Money::ONE.0)
                    .map_err(|_| invalid(index, "too long for a call"))?
                    .into()
            }
            None => 0,
        };
        let callee = row.cell(self.callee);
        if is_scientific(callee) || uri(callee).is_err() {
            return Err(invalid(
                self.callee,
                "not a number; if a spreadsheet has rounded it, export the file again",
            ));
        }
        // `"Alice" <1001>` is how several switches write a caller.
        let caller = caller
            .map_or("", |(_, cell)| cell.rsplit('<').next().unwrap_or(cell).trim_end_matches('>'));
        let fallback = self.query.trunk_in.as_deref().filter(|_| tenant.is_none());
        let trunk_in = trunk_in
            .map(|(_, name)| name)
            .or(fallback)
            .filter(|name| *name != holdline_model::USERS)
            .map(|name| Name::from(shortened(name)));
        let of_trunk = trunk_in
            .as_ref()
            .and_then(|name| self.config.routing.trunk(name))
            .map(|trunk| trunk.tenant.clone());
        let named =
            tenant.map(|(_, name)| name).or(self.query.tenant.as_deref()).unwrap_or(DEFAULT_TENANT);
        Ok(ForeignCall {
            line: row.line,
            at,
            duration_ms,
            caller: shortened(caller).into(),
            callee: shortened(callee).into(),
            price: price.map(amount).transpose()?,
            currency: self
                .currency
                .0
                .and_then(|index| row.cell(index).parse().ok())
                .or(self.currency.1),
            tenant: of_trunk
                .filter(|tenant| !tenant.is_empty())
                .unwrap_or_else(|| shortened(named).into()),
            trunk_in,
            trunk_out: trunk_out.map(|(_, name)| shortened(name).into()),
        })
    }
}

impl ForeignCall {
    fn tested(&self) -> TestedCall {
        let from = Some(&self.caller)
            .filter(|caller| !caller.is_empty())
            .and_then(|caller| uri(caller).ok());
        TestedCall {
            from: from.unwrap_or_else(|| "sip:anonymous@anonymous.invalid".to_owned()),
            is_past_caller: true,
            to: uri(&self.callee).unwrap_or_default(),
            is_past_callee: true,
            trunk: self.trunk_in.clone(),
            tenant: self.tenant.clone(),
            at: Some(self.at),
            ..TestedCall::default()
        }
    }

    /// Returns the counts of this call alone, and its differences in words.
    fn judged(&self, found: &RouteExplanation, precision: Money) -> (ComparedRowView, String) {
        let mut row =
            ComparedRowView { price: self.price.unwrap_or_default(), ..ComparedRowView::default() };
        if let Some(cause) = &found.rejection {
            row.rejected = 1;
            return (row, format!("rejected with {}: {}", cause.status, cause.text));
        }
        let mut differences = Vec::new();
        let first = found.targets.first().map(|(target, _)| &target.trunk);
        if let Some((was, is)) =
            self.trunk_out.as_ref().zip(first).filter(|(was, is)| !was.eq_ignore_ascii_case(is))
        {
            row.rerouted = 1;
            differences.push(format!("goes to {is}, not {was}"));
        }
        let rate = found.record.as_ref().and_then(|record| record.sell_rate());
        row.new_price = rate.map_or(Money::ZERO, |rate| rate.charge(self.duration_ms));
        let currencies = self.currency.zip(rate.and_then(|rate| rate.currency));
        if let Some((was, is)) = currencies.filter(|(was, is)| was != is) {
            row.repriced = 1;
            differences.push(format!("is priced in {is}, not {was}"));
        } else if let Some(was) =
            self.price.filter(|was| (row.new_price - *was).0.abs() >= precision.0)
        {
            row.repriced = 1;
            let why = rate.map_or("it has no rate".to_owned(), |rate| {
                let terms = rate.terms;
                let fee = match terms.connect_fee.0 {
                    0 => String::new(),
                    _ => format!(", plus {} per call", terms.connect_fee),
                };
                format!(
                    "deck {} has +{} at {}, billed {}/{}{fee}",
                    rate.deck, rate.prefix, terms.per_minute, terms.minimum_s, terms.increment_s
                )
            });
            differences.push(format!("is priced at {}, not {was}: {why}", row.new_price));
        }
        (row, differences.join("; "))
    }
}
