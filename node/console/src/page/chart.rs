//! A bar chart of attempts over time, in SVG.

use holdline_api::StatsPointView;
use maud::{Markup, html};

use crate::text::grouped;

pub(super) fn attempts(series: &[StatsPointView]) -> Markup {
    let most = series.iter().map(|point| point.stats.attempts).max().unwrap_or(0);
    // Round the scale up to two significant digits, and to an even number so that its midpoint is
    // whole.
    let top = most.max(1).next_multiple_of(2 * 10_u64.pow(most.max(10).ilog10() - 1));
    let is_daily = series.iter().all(|point| point.at.contains("T00:00"));
    let when = |point: &StatsPointView| {
        point.at.get(if is_daily { 0..10 } else { 11..16 }).unwrap_or_default().to_owned()
    };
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
