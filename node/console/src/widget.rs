//! The parts that pages are made of. A state is always said in words, never by colour alone.

use holdline_admin::Problem;
use holdline_admin::view::time::{self, Timestamp};
use holdline_model::Millis;
use maud::{Markup, Render, html};

use crate::text::sentence;

/// How well something is; it renders as its class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Plain,
    Good,
    Warn,
    Bad,
}

impl Render for Tone {
    fn render_to(&self, buffer: &mut String) {
        buffer.push_str(["plain", "good", "warn", "bad"][*self as usize]);
    }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span.badge.(tone) { (text) } }
}

/// A part of a page, with the command that shows the same, if there is one.
pub(crate) fn card(title: &str, command: &str, body: &Markup) -> Markup {
    html! {
        section.card {
            header {
                h2 { (title) }
                @if !command.is_empty() {
                    button.command data-click="copy" title="Copy" { "holdline " (command) }
                }
            }
            (body)
        }
    }
}

/// Columns are divided by `|`, and one of numbers begins with `>`.
pub(crate) fn table(columns: &str, if_empty: &str, rows: &Markup) -> Markup {
    html! {
        @if rows.0.is_empty() {
            p.empty { (if_empty) }
        } @else {
            div.scroll tabindex="0" { table {
                thead { tr { @for column in columns.split('|') {
                    th.num[column.starts_with('>')] scope="col" {
                        @if column.is_empty() { span.unseen { "Actions" } }
                        (column.trim_start_matches('>'))
                    }
                } } }
                tbody { (rows) }
            } }
        }
    }
}

/// What is the case, and what to do.
pub(crate) fn notice(tone: Tone, what: &str, next_step: &str) -> Markup {
    html! {
        div.notice.(tone) {
            p { (prose(&sentence(what))) }
            @if !next_step.is_empty() { p.next { (prose(next_step)) } }
        }
    }
}

/// What stands between backticks is code.
fn prose(text: &str) -> Markup {
    html! { @for (at, part) in text.split('`').enumerate() {
        @if at % 2 == 1 { code { (part) } } @else { (part) }
    } }
}

pub(crate) fn failure(problem: &Problem) -> Markup {
    let tone = if problem.status == 404 { Tone::Plain } else { Tone::Bad };
    html! { div data-status=(problem.status) { (notice(tone, &problem.detail, &problem.next_step)) } }
}

/// An answer, or in its place why there is none: the rest of the page stays.
pub(crate) fn shown<T>(answer: &Result<T, Problem>, show: impl FnOnce(&T) -> Markup) -> Markup {
    answer.as_ref().map_or_else(failure, show)
}

/// The time of day, with the date unless it is today's.
pub(crate) fn moment(at: &Timestamp, now: Millis) -> Markup {
    let (date, clock) = (at.get(..10).unwrap_or_default(), at.get(11..19).unwrap_or_default());
    html! {
        time datetime=(at) title=(at) { @if !time::format(now).starts_with(date) { (date) " " } (clock) }
    }
}

/// How many milliseconds ago.
pub(crate) fn age_ms(at: &Timestamp, now: Millis) -> u64 {
    time::parse(at).map_or(0, |at| now.0.saturating_sub(at.0))
}

/// One of the large figures, within `dl.tiles`.
pub(crate) fn tile(name: &str, value: &str, note: &str) -> Markup {
    html! { div { dt { (name) } dd { b { (value) } span.muted { (note) } } } }
}

/// A choice among pairs of value and label.
pub(crate) fn select(label: &str, name: &str, chosen: &str, options: &[(&str, &str)]) -> Markup {
    html! {
        label { (label) select name=(name) {
            @for (value, text) in options { option value=(value) selected[*value == chosen] { (text) } }
        } }
    }
}
