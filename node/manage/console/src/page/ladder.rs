//! A call's ladder diagram. Each row is text over an SVG with percentage coordinates, so it fits
//! any width, is searchable, works with screen readers, and expands to show its message.

use holdline_api::{ParticipantRole, RowKind, TraceRowView, TraceView};
use maud::{Html, html};

use crate::widget::Tone;

pub(super) fn diagram(trace: &TraceView) -> Html {
    html! { div.scroll tabindex="0" { div.ladder.wide[trace.participants.len() > 4] {
        div.rung {
            span.offset { "seconds" }
            div.parties { @for participant in &trace.participants {
                div.ours[participant.role == ParticipantRole::Node] {
                    b { (participant.name) }
                    @if let Some(address) = &participant.address { span.muted { (address) } }
                }
            } }
        }
        @for row in &trace.rows {
            @match row.to {
                Some(to) => details {
                    summary.rung { (offset(row)) (arrow(trace, row, to)) }
                    pre { @for text in row.flow.iter().chain(&row.message) { (text.trim_end()) "\n" } }
                },
                None => div.rung { (offset(row)) (note(trace, row)) },
            }
        }
    } } }
}

fn offset(row: &TraceRowView) -> Html {
    html! { span.offset title=(row.at) { (format!("{}.{:03}", row.offset_ms / 1_000, row.offset_ms % 1_000)) } }
}

fn arrow(trace: &TraceView, row: &TraceRowView, to: usize) -> Html {
    let tone = match row.status {
        None | Some(..200) => Tone::Plain,
        Some(200..300) => Tone::Good,
        Some(300..500) => Tone::Warn,
        Some(500..) => Tone::Bad,
    };
    let label = format!("{}{}", row.text, if row.retransmission { " (retransmitted)" } else { "" });
    html! { span.lanes.(tone).retransmitted[row.retransmission].request[row.status.is_none()] {
        svg role="img" aria-label={ (label) " from " (name(trace, row.from)) " to " (name(trace, to)) } {
            (lifelines(trace))
            line.shaft x1=(x(trace, row.from, row.from)) x2=(x(trace, to, to)) y1="22" y2="22" {}
            svg x=(x(trace, to, to)) y="22" { path d=(if to > row.from { "M0 0l-9-4v8z" } else { "M0 0l9-4v8z" }) {} }
            text x=(x(trace, row.from, to)) y="16" { (label) }
        }
    } }
}

fn note(trace: &TraceView, row: &TraceRowView) -> Html {
    let kind = match row.kind {
        RowKind::Message | RowKind::Decision | RowKind::Application => "decision",
        RowKind::Commit => "commit",
        RowKind::Takeover => "takeover",
        RowKind::Gap => "gap",
    };
    html! { span.lanes {
        svg aria-hidden="true" { (lifelines(trace)) }
        span.note.(kind) title={ (kind) " at " (name(trace, row.from)) } { (row.text) }
    } }
}

fn lifelines(trace: &TraceView) -> Html {
    html! { @for at in 0..trace.participants.len() {
        line x1=(x(trace, at, at)) x2=(x(trace, at, at)) y2="100%" {}
    } }
}

/// Returns the x coordinate halfway between the centres of two columns.
fn x(trace: &TraceView, one: usize, other: usize) -> String {
    format!("{:.1}%", (one + other + 1) as f64 * 50.0 / trace.participants.len() as f64)
}

fn name(trace: &TraceView, at: usize) -> &str {
    trace.participants.get(at).map_or("", |participant| &participant.name)
}
