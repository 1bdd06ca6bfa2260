//! Bar charts over time, in SVG.

use holdline_api::StatsPointView;
use maud::{Html, html};

use crate::text::grouped;

/// One step of a chart.
pub(super) struct Bar {
    pub(super) label: String,
    /// `None` if nothing was measured.
    pub(super) value: Option<f64>,
    /// The page that a click opens.
    pub(super) url: Option<String>,
}

/// The least top of a scale of calls, whose midpoint is then a whole number.
pub(super) const FEW_CALLS: f64 = 2.0;

/// Renders a chart whose scale reaches at least `least_top`.
pub(super) fn bars(all: &[Bar], unit: &str, least_top: f64) -> Html {
    let most = all.iter().filter_map(|bar| bar.value).fold(0.0, f64::max);
    let top = round_up(most.max(least_top));
    let marks = [all.first(), all.get(all.len() / 2), all.last()];
    let measured = |value: f64| match (short(value).as_str(), unit) {
        ("1", "calls") => "1 call".to_owned(),
        (number, _) => format!("{number} {unit}"),
    };
    html! { div.chart.last {
        div.scale aria-hidden="true" { @for mark in [top, top / 2.0, 0.0] { span { (measured(mark)) } } }
        svg viewBox={ "0 0 " (all.len().max(1) * 5) " 100" } preserveAspectRatio="none" role="img"
            aria-label={ "At most " (measured(most)) } {
            @for (at, bar) in all.iter().enumerate() { @if let Some(value) = bar.value {
                // A value of zero stays visible, unlike a step without one.
                @let height = (value / top * 100.0).clamp(1.5, 100.0);
                @let shape = html! {
                    title { (bar.label) ": " (measured(value)) }
                    @if bar.url.is_some() { rect.column x=(at * 5) width="5" height="100" {} }
                    rect.answered x=(at * 5) width="4" y=(short(100.0 - height)) height=(short(height)) {}
                };
                @if let Some(url) = &bar.url { a href=(url) tabindex="-1" { (shape) } } @else { g { (shape) } }
            } }
        }
        div.axis { @for bar in marks.into_iter().flatten() { span { (bar.label) } } }
    } }
}

/// Renders the peak of concurrent calls in each step.
pub(super) fn concurrent_calls(series: &[StatsPointView]) -> Html {
    if series.iter().all(|point| point.stats.calls_peak.is_none()) {
        return html! { p.empty { "No peaks were recorded for these calls." } };
    }
    let when = step_label(series);
    let bar = |point: &StatsPointView| Bar {
        label: when(point),
        value: point.stats.calls_peak.map(f64::from),
        url: None,
    };
    bars(&series.iter().map(bar).collect::<Vec<_>>(), "calls", FEW_CALLS)
}

/// Returns a function that names a step by its date if the steps are days, and otherwise by its time.
fn step_label(series: &[StatsPointView]) -> impl Fn(&StatsPointView) -> String {
    let is_daily = series.iter().all(|point| point.at.contains("T00:00"));
    move |point: &StatsPointView| {
        point.at.get(if is_daily { 0..10 } else { 11..16 }).unwrap_or_default().to_owned()
    }
}

pub(super) fn attempts(series: &[StatsPointView]) -> Html {
    let most = series.iter().map(|point| point.stats.attempts).max().unwrap_or(0);
    // Round the scale up to two significant digits, and to an even number so that its midpoint is
    // whole.
    let top = most.max(1).next_multiple_of(2 * 10_u64.pow(most.max(10).ilog10() - 1));
    let when = step_label(series);
    let marks = [series.first(), series.get(series.len() / 2), series.last()];
    html! {
        div.chart {
            div.scale aria-hidden="true" { @for mark in [top, top / 2, 0] { span { (grouped(mark)) } } }
            svg viewBox={ "0 0 " (series.len().max(1) * 5) " " (top) } preserveAspectRatio="none" role="img"
                aria-label={ "Attempts over time, at most " (most) } {
                @for (at, point) in series.iter().enumerate().filter(|(_, point)| point.stats.attempts > 0) {
                    @let all = point.stats.attempts;
                    @let answered = point.stats.answered;
                    // Attempts that NER does not count as effective are network failures.
                    @let reached = (all as f64 * point.stats.ner_percent.unwrap_or(0.0) / 100.0).round() as u64;
                    g {
                        title { (when(point)) ": " (answered) " of " (all) " answered" }
                        @for (kind, low, high) in [("answered", 0, answered), ("reached", answered, reached), ("failed", reached, all)] {
                            rect.(kind) x=(at * 5) width="4" y=(top.saturating_sub(high)) height=(high.saturating_sub(low)) {}
                        }
                    }
                }
            }
            div.axis { @for point in marks.into_iter().flatten() { span { (when(point)) } } }
        }
        p.legend {
            span { i.slot.answered {} "answered" }
            span { i.slot.reached {} "busy, no answer, canceled" }
            span { i.slot.failed {} "failed" }
        }
    }
}

/// Returns the next of 1, 2, 4, 6, 8, 10, 20 and so on, so that the scale's midpoint is round too.
fn round_up(value: f64) -> f64 {
    if value <= 0.0 {
        return 1.0;
    }
    let unit = 10_f64.powf(value.log10().floor());
    [1.0, 2.0, 4.0, 6.0, 8.0]
        .into_iter()
        .map(|factor| factor * unit)
        .find(|top| *top >= value)
        .unwrap_or(10.0 * unit)
}

/// Formats a number with one decimal place, or four if it is small, without trailing zeros.
fn short(value: f64) -> String {
    let places = if value < 10.0 { 4 } else { 1 };
    format!("{value:.places$}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_ends_at_a_round_number() {
        let tops = [0.0, 0.013, 1.0, 81.0, 230.0].map(|value| short(round_up(value)));
        assert_eq!(tops, ["1", "0.02", "1", "100", "400"]);
    }
}
