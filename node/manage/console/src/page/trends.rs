//! Graphs of ASR, PDD and spend over time. Each bar links to its calls.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api as api;
use holdline_api::{
    Currency, Grid, Millis, Money, SummaryParams, SummaryRowView, SummaryView, View, time,
};
use maud::{Html, html};

use super::chart::{self, Bar};
use crate::client::ConsoleUser;
use crate::list::List;
use crate::search::CallSearch;
use crate::text::{given, with_options};
use crate::widget::{Tone, card, notice, render};

/// The calls that the graphs are about. An empty filter selects all.
#[derive(Clone, Copy)]
pub(super) struct Trends<'a> {
    pub(super) tenant: &'a str,
    pub(super) trunk: &'a str,
    pub(super) since: &'a str,
    /// `minute`, `hour` or `day`.
    pub(super) step: &'a str,
}

/// The calls that ended in one step.
struct Interval<'a> {
    label: String,
    calls_url: String,
    /// One row per currency.
    rows: Vec<&'a SummaryRowView>,
}

impl Trends<'_> {
    /// Renders the graphs, or nothing if the user may not read CDRs.
    pub(super) async fn graphs(self, user: &ConsoleUser) -> Html {
        let query = SummaryParams {
            by: given(self.step),
            since: given(self.since),
            tenant: given(self.tenant),
            trunk: given(self.trunk),
            ..SummaryParams::default()
        };
        let summary = user.part(api::summarize_cdrs(&query)).await;
        html! { @if let Some(summary) = &summary {
            (render(summary, |summary| self.show(summary, user.now())))
        } }
    }

    fn show(self, summary: &SummaryView, now: Millis) -> Html {
        let all = self.intervals(summary);
        let step = self.step;
        let currencies: BTreeSet<_> = summary.rows.iter().filter_map(|row| row.currency).collect();
        let asr = bars(&all, "%", 100.0, &|interval| interval.asr());
        let pdd = bars(&all, "ms", 0.0, &|interval| interval.pdd());
        let options =
            [("by", step), ("since", self.since), ("tenant", self.tenant), ("trunk", self.trunk)];
        html! {
            @if let Some(why) = &summary.incomplete { (notice(Tone::Warn, why, "")) }
            div #graphs .graphs {
                div #asr { (card(&format!("ASR per {step}"), "", &asr)) }
                div #pdd { (card(&format!("Average PDD per {step}"), "", &pdd)) }
                @for currency in &currencies { div id={ "spend-" (currency) } {
                    (card(&format!("Spend per {step}, in {currency}"), "", &bars(&all, currency.as_str(), 0.0, &|interval| interval.spend(*currency))))
                } }
                @if currencies.is_empty() {
                    div #spend { (card(&format!("Spend per {step}"), "", &html! { p.empty { "No rated calls in this period." } })) }
                }
            }
            div #intervals { (card(&format!("Totals per {step}"), &with_options("cdr summary", &options), &html! { details {
                summary.more { "Show the graphs as a table" span.muted { ". Click a bar or a row to see its calls." } }
                (listed(&all, now))
            } })) }
        }
    }

    fn intervals(self, summary: &SummaryView) -> Vec<Interval<'_>> {
        let (width, shown) = match self.step {
            "minute" => (60_000, 11..16),
            "hour" => (3_600_000, 11..16),
            _ => (86_400_000, 0..10),
        };
        // Billing days need not start at midnight UTC, and some have 23 or 25 hours.
        let start = time::parse(&summary.from).map_or(0, |at| at.0);
        let since_start = |at: &str| time::parse(at).map_or(0, |at| at.0.saturating_sub(start));
        let index = |at: &str| (since_start(at) + width / 2) / width;
        let mut rows: BTreeMap<u64, Vec<&SummaryRowView>> = BTreeMap::new();
        for row in &summary.rows {
            rows.entry(row.from.as_deref().map_or(0, index)).or_default().push(row);
        }
        let last = rows.keys().next_back().map_or(0, |last| last + 1);
        let end = since_start(&summary.to).div_ceil(width).max(last);
        let first = end.saturating_sub(MAX_BARS);
        let interval = |at: u64| {
            let own = rows.remove(&at).unwrap_or_default();
            let after = |ms: u64| time::format(Millis(start).plus_ms(at * width + ms));
            let day = own.first().filter(|_| self.step == "day");
            let from = day.and_then(|row| row.from.clone()).unwrap_or_else(|| after(0));
            let to = day.and_then(|row| row.to.clone()).unwrap_or_else(|| after(width));
            let named = after(if self.step == "day" { width / 2 } else { 0 });
            let label = day.and_then(|row| row.day.as_deref()).or(named.get(shown.clone()));
            let search = CallSearch {
                from: format!("{from:.16}"),
                to: format!("{to:.16}"),
                tenant: self.tenant.to_owned(),
                trunk: self.trunk.to_owned(),
                ..CallSearch::default()
            };
            Interval {
                label: label.unwrap_or_default().to_owned(),
                calls_url: format!("#/calls?{}", search.query()),
                rows: own,
            }
        };
        (first..end).map(interval).collect()
    }
}

impl Interval<'_> {
    fn asr(&self) -> Option<f64> {
        self.average(|row| Some((row.asr_percent?, row.attempts)))
    }

    fn pdd(&self) -> Option<f64> {
        self.average(|row| Some((row.pdd_avg_ms? as f64, row.calls.max(1))))
    }

    /// Averages a value of the rows, each with its weight.
    fn average(&self, of: impl Fn(&SummaryRowView) -> Option<(f64, u64)>) -> Option<f64> {
        let values = self.rows.iter().filter_map(|row| of(row));
        let (sum, weights) = values.fold((0.0, 0.0), |(sum, weights), (value, weight)| {
            (sum + value * weight as f64, weights + weight as f64)
        });
        (weights > 0.0).then(|| sum / weights)
    }

    fn spend(&self, currency: Currency) -> Option<f64> {
        let row = self.rows.iter().find(|row| row.currency == Some(currency))?;
        Some(row.price.0 as f64 / Money::ONE.0 as f64)
    }
}

/// Renders a bar chart. Its links are for a pointer; [`listed`] has the same for a keyboard.
fn bars(
    all: &[Interval<'_>],
    unit: &str,
    least_top: f64,
    value: &dyn Fn(&Interval<'_>) -> Option<f64>,
) -> Html {
    let bar = |interval: &Interval<'_>| Bar {
        label: interval.label.clone(),
        value: value(interval),
        url: Some(interval.calls_url.clone()),
    };
    chart::bars(&all.iter().map(bar).collect::<Vec<_>>(), unit, least_top)
}

#[derive(View)]
struct IntervalRow<'a> {
    #[view(column = "Interval")]
    label: &'a str,
    calls_url: &'a str,
    #[view(columns)]
    totals: &'a SummaryRowView,
}

fn listed(all: &[Interval<'_>], now: Millis) -> Html {
    let mut rows = Vec::new();
    for Interval { label, calls_url, rows: per_currency } in all.iter().rev() {
        for &totals in per_currency {
            rows.push(IntervalRow { label, calls_url, totals });
        }
    }
    let mut columns = vec!["Interval", "Attempts", "Answered", "Rejected", "ASR", "PDD"];
    columns.extend(["Price", "Cost", "Margin", "Currency"]);
    let grid = Grid::new(&rows).only(&columns).without_empty(&["Cost", "Margin"]);
    List::with_columns(&rows, grid, now)
        .link("Interval", |row| row.calls_url.to_owned())
        .render_or("No calls in this period.")
}

const MAX_BARS: u64 = 120;
