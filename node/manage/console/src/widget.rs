//! The building blocks of pages. A state is always shown in words, never by colour alone.

pub(crate) use holdline_api::Tone;
use holdline_api::time::{self, Timestamp};
use holdline_api::{Blame, Cell, Currency, IdentityView, Millis, Money, Problem};
use maud::{Html, ToHtml, html};

use crate::text::{amount, grouped, sentence, with_query};

/// Returns the tone of an ended call.
pub(crate) const fn end_tone(blame: Blame, is_answered: bool) -> Tone {
    match (blame.is_failure(), is_answered) {
        (true, _) => Tone::Bad,
        (false, true) => Tone::Good,
        (false, false) => Tone::Plain,
    }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Html {
    html! { span.badge.(tone) { (text) } }
}

/// Renders a page's title with its buttons.
pub(crate) fn heading(title: &str, buttons: &Html) -> Html {
    html! { div #heading .heading { h2 { (title) } (buttons) } }
}

/// Renders a titled section, with the equivalent CLI command unless that is empty.
pub(crate) fn card(title: &str, command: &str, body: &Html) -> Html {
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
pub(crate) fn notice(tone: Tone, what: &str, next_step: &str) -> Html {
    html! {
        div.notice.(tone) {
            p { (prose(&sentence(what))) }
            @if !next_step.is_empty() { p.next { (prose(next_step)) } }
        }
    }
}

/// Renders text, with the parts between backticks as code.
pub(crate) fn prose(text: &str) -> Html {
    html! { @for (at, part) in text.split('`').enumerate() {
        @if at % 2 == 1 { code { (part) } } @else { (part) }
    } }
}

pub(crate) fn failure(problem: &Problem) -> Html {
    let tone = if problem.status == 404 { Tone::Plain } else { Tone::Bad };
    html! { div data-status=(problem.status) { (notice(tone, &problem.detail, &problem.next_step)) } }
}

/// Renders an API response with `show`. If the request failed, renders an error notice instead, so
/// that one failed request does not prevent the rest of the page from loading.
pub(crate) fn render<T>(response: &Result<T, Problem>, show: impl FnOnce(&T) -> Html) -> Html {
    response.as_ref().map_or_else(failure, show)
}

/// Renders a time of day, with the date unless it is today.
pub(crate) fn timestamp(at: &Timestamp, now: Millis) -> Html {
    let date = at.get(..10).unwrap_or_default();
    let clock = at.get(11..19).unwrap_or_default();
    html! {
        time datetime=(at) title=(at) { @if !time::format(now).starts_with(date) { (date) " " } (clock) }
    }
}

/// Renders a headline number inside `dl.tiles`.
pub(crate) fn tile(name: &str, value: impl ToHtml, note: impl ToHtml) -> Html {
    html! { div { dt { (name) } dd { b { (value) } span.muted { (note) } } } }
}

/// Renders an amount rounded for reading. Its tooltip is the exact value.
pub(crate) fn money(value: Money, currency: Option<Currency>) -> Html {
    html! { span title=(Cell::Money(value, currency).to_string()) { (amount(value, currency)) } }
}

/// Renders a button that saves the response to a path under `/console` as `file`.
pub(crate) fn download(label: &str, path: &str, file: &str) -> Html {
    html! { button type="button" data-click="download" data-path=(path) data-file=(file) aria-label={ (label) ": " (file) } { (label) } }
}

/// Renders a number of calls with its limit, if there is one.
pub(crate) fn usage(calls: u32, channels: Option<u32>) -> Html {
    html! { (grouped(calls.into())) @if let Some(limit) = channels { span.muted { " of " (grouped(limit.into())) } } }
}

/// Renders the form whose fields become the query of a page.
pub(crate) fn filter_form(page: &str, fields: &Html) -> Html {
    html! { form.filter data-submit="filter" data-page=(page) data-keep { (fields) button.primary { "Show" } } }
}

/// Renders the filter `search`, which the shortcut `/` focuses.
pub(crate) fn search_field(label: &str, value: &str) -> Html {
    html! { label.long { (label) input #search type="search" name="search" value=(value) autocomplete="off"; } }
}

/// Renders the filter `tenant`, unless the token has only one.
pub(crate) fn tenant_field(identity: &IdentityView, value: &str) -> Html {
    html! { @if identity.tenant.is_none() { label { "Tenant" input name="tenant" value=(value); } } }
}

/// Renders the link to a list's next page, which gets the cursor as `parameter`.
pub(crate) fn next_page(
    page: &str,
    filters: &[(&str, &str)],
    parameter: &str,
    next: Option<&str>,
) -> Html {
    let url = with_query(&format!("#/{page}"), filters);
    html! { @if let Some(cursor) = next { a.more href=(with_query(&url, &[(parameter, cursor)])) { "Next" } } }
}

/// Renders how many items a list without pages leaves out.
pub(crate) fn omitted(count: usize) -> Html {
    html! { @if count > 0 { p.more.muted { "And " (grouped(count as u64)) " more. Use the filter to find them." } } }
}

/// Renders a drop-down list from pairs of value and label.
pub(crate) fn select(label: &str, name: &str, chosen: &str, options: &[(&str, &str)]) -> Html {
    html! {
        label { (label) select name=(name) {
            @for (value, text) in options { option value=(value) selected[*value == chosen] { (text) } }
        } }
    }
}
