//! The building blocks of pages. A state is always shown in words, never by colour alone.

pub(crate) use holdline_api::Tone;
use holdline_api::time::{self, Timestamp};
use holdline_api::{Blame, Millis, Problem};
use maud::{Markup, html};

use crate::text::sentence;

/// Returns the tone of an ended call.
pub(crate) const fn end_tone(blame: Blame, is_answered: bool) -> Tone {
    match (blame.is_failure(), is_answered) {
        (true, _) => Tone::Bad,
        (false, true) => Tone::Good,
        (false, false) => Tone::Plain,
    }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span.badge.(tone) { (text) } }
}

/// Renders a page's title with its buttons.
pub(crate) fn heading(title: &str, buttons: &Markup) -> Markup {
    html! { div #heading .heading { h2 { (title) } (buttons) } }
}

/// Renders a titled section, with the equivalent CLI command unless that is empty.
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

/// Renders a notice box with a message and, unless `next_step` is empty, the recommended action.
pub(crate) fn notice(tone: Tone, what: &str, next_step: &str) -> Markup {
    html! {
        div.notice.(tone) {
            p { (prose(&sentence(what))) }
            @if !next_step.is_empty() { p.next { (prose(next_step)) } }
        }
    }
}

/// Renders text, with the parts between backticks as code.
pub(crate) fn prose(text: &str) -> Markup {
    html! { @for (at, part) in text.split('`').enumerate() {
        @if at % 2 == 1 { code { (part) } } @else { (part) }
    } }
}

pub(crate) fn failure(problem: &Problem) -> Markup {
    let tone = if problem.status == 404 { Tone::Plain } else { Tone::Bad };
    html! { div data-status=(problem.status) { (notice(tone, &problem.detail, &problem.next_step)) } }
}

/// Renders an API response with `show`. If the request failed, renders an error notice instead, so
/// that one failed request does not prevent the rest of the page from loading.
pub(crate) fn render<T>(response: &Result<T, Problem>, show: impl FnOnce(&T) -> Markup) -> Markup {
    response.as_ref().map_or_else(failure, show)
}

/// Renders a time of day, with the date unless it is today.
pub(crate) fn timestamp(at: &Timestamp, now: Millis) -> Markup {
    let date = at.get(..10).unwrap_or_default();
    let clock = at.get(11..19).unwrap_or_default();
    html! {
        time datetime=(at) title=(at) { @if !time::format(now).starts_with(date) { (date) " " } (clock) }
    }
}

/// Renders a headline number inside `dl.tiles`.
pub(crate) fn tile(name: &str, value: &str, note: &str) -> Markup {
    html! { div { dt { (name) } dd { b { (value) } span.muted { (note) } } } }
}

/// Renders a drop-down list from pairs of value and label.
pub(crate) fn select(label: &str, name: &str, chosen: &str, options: &[(&str, &str)]) -> Markup {
    html! {
        label { (label) select name=(name) {
            @for (value, text) in options { option value=(value) selected[*value == chosen] { (text) } }
        } }
    }
}
