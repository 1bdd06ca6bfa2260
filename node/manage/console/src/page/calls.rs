//! The call search: its form and its results.

use holdline_api as api;
use holdline_api::{Blame, Diagnosis, Millis, time};
use maud::{Html, html};

use crate::client::ConsoleUser;
use crate::list::List;
use crate::search::{CallSearch, FoundCall, FoundCalls, finds_prefixes};
use crate::text::{encoded, with_options};
use crate::widget::{Tone, badge, card, end_tone, notice, render, select, timestamp};

pub(super) async fn page(user: &ConsoleUser, search: &CallSearch) -> Html {
    let limit = if search.state == "active" { ACTIVE_ROWS } else { ROWS };
    let found = Box::pin(search.page(user, limit)).await;
    html! {
        (form(user, search))
        div #results { (card("Calls", &command(user, search), &render(&found, |found| results(user, search, found)))) }
    }
}

/// Renders the state of an active call.
pub(super) fn phase(state: &str) -> Html {
    match state {
        "inviting" => badge(Tone::Warn, "setting up"),
        "confirmed" => badge(Tone::Good, "connected"),
        "held" => badge(Tone::Warn, "on hold"),
        "finished" => badge(Tone::Plain, "ended"),
        other => badge(Tone::Good, other),
    }
}

fn form(user: &ConsoleUser, search: &CallSearch) -> Html {
    let is_tenant = user.identity.tenant.is_some();
    let text = |label: &str, name: &str, value: &str, example: &str| {
        html! { label { (label) input name=(name) value=(value) placeholder=(example) autocomplete="off" autocapitalize="off"; } }
    };
    let [from, to] = search.period().unwrap_or_default();
    let instant = |label: &str, name: &str, at: Option<Millis>| {
        let value = at.map(|at| format!("{:.19}", time::format(at)));
        html! { label { (label) input type="datetime-local" step="1" name=(name) value=[value]; } }
    };
    let others =
        [&search.from, &search.to, &search.tenant, &search.trunk, &search.address, &search.call_id];
    let states = [("", "all"), ("active", "active"), ("ended", "ended"), ("rejected", "rejected")];
    html! { form.search role="search" data-submit="filter" data-page="calls" data-keep {
        label.long {
            @if finds_prefixes(user) { "Number or its beginning" } @else { "Complete number" }
            input #search type="search" name="number" value=(search.number) placeholder="+4930" maxlength="120" autocomplete="off";
        }
        (text("Status", "status", &search.status, "486, 5xx or failed"))
        @if user.identity.may(&api::list_traces::ENDPOINT) { (select("Calls", "state", &search.state, &states)) }
        details open[others.iter().any(|filter| !filter.is_empty())] {
            summary { "More filters" }
            div.search {
                (instant("From (UTC)", "from", from))
                (instant("Before (UTC)", "to", to))
                @if !is_tenant { (text("Tenant", "tenant", &search.tenant, "")) }
                (text("Trunk", "trunk", &search.trunk, ""))
                @if !is_tenant { (text("IP address", "address", &search.address, "192.0.2.0/24")) }
                (text("Call-ID", "call_id", &search.call_id, ""))
            }
        }
        div.actions {
            button.primary { "Search" }
            @if *search != CallSearch::default() { a.button href="#/calls" { "Clear" } }
            button type="button" data-click="download" data-file="calls.csv" data-path="calls.csv" { "Download CSV" }
        }
    } }
}

/// Returns the command that lists the same calls, as far as there is one.
fn command(user: &ConsoleUser, search: &CallSearch) -> String {
    let number = search.pattern(user).unwrap_or_default();
    let period = search.period().unwrap_or_default();
    let [from, to] = period.map(|at| at.map(|at| time::format(at).to_string()).unwrap_or_default());
    let options = [
        ("number", number.as_str()),
        ("tenant", search.tenant.trim()),
        ("trunk", search.trunk.trim()),
        ("address", search.address.trim()),
        ("call-id", search.call_id.trim()),
    ];
    let of_cdrs = [("status", search.status.trim()), ("from", &*from), ("to", &*to)];
    match search.state.as_str() {
        "active" => with_options("call list", &options),
        "rejected" => "call trace --failed".to_owned(),
        _ => with_options(&with_options("cdr list --reverse", &options), &of_cdrs),
    }
}

fn results(user: &ConsoleUser, search: &CallSearch, found: &FoundCalls) -> Html {
    let if_empty = match (&found.next, search.pattern(user)) {
        (Some(_), _) => {
            "No match among the calls searched so far. Continue with Older, or add a period."
        }
        (None, Some(_)) => {
            "No calls match. A number must be given from its beginning, with its + if it has one."
        }
        (None, None) => "No calls match.",
    };
    html! {
        @for gap in &found.gaps { (notice(Tone::Warn, gap, "")) }
        (table(user, &found.calls, if_empty))
        @if let Some(next) = &found.next { a #older .more href={ "#/calls?" (next.query()) } { "Older" } }
        @if let Some(since) = &found.traced_since { p #traced .more.muted {
            "Rejected calls have no CDR. They are listed from the traces, which begin at " (timestamp(since, user.now())) "."
        } }
    }
}

pub(super) fn table(user: &ConsoleUser, calls: &[FoundCall], if_empty: &str) -> Html {
    let list = List::new(calls, user.now())
        .id(|call| call.key.clone())
        .cell("To", |call, _| called_number(user, call))
        .cell("From", |_, content| html! { span.number { (content) } })
        .cell("Status", |call, _| match call.status {
            Some(status) => outcome(call, status),
            None => phase(&call.state),
        })
        // On a phone the columns have no names, so a cell without a value must be empty, not a dash.
        .cell("Reason", |call, _| {
            html! { @if !call.reason.is_empty() { span.reason { (call.reason) } } }
        })
        .cell("Duration", |call, content| html! { @if call.duration_ms.is_some() { (content) } })
        .cell("Price", |call, content| html! { @if call.price.is_some() { (content) } });
    html! { div #list .calls { (list.render_or(if_empty)) } }
}

fn called_number(user: &ConsoleUser, call: &FoundCall) -> Html {
    let to = if call.to.is_empty() { "no number" } else { &call.to };
    // A `.number` around the link would clip its focus ring.
    html! {
        @if user.identity.may(&api::show_call::ENDPOINT) { a.number href={ "#/calls/" (encoded(&call.id)) } { (to) } }
        @else { span.number { (to) } }
    }
}

/// Renders the status of an ended call. An answered call that then failed is shown as dropped.
fn outcome(call: &FoundCall, status: u16) -> Html {
    let blame = call.end_reason.map_or(Blame::NoFault, |reason| Diagnosis::new(reason, None).blame);
    let is_answered = call.state == "answered";
    let state = if is_answered && blame.is_failure() { "dropped" } else { call.state.as_str() };
    badge(end_tone(blame, is_answered), &format!("{status} {state}"))
}

const ROWS: usize = 25;
const ACTIVE_ROWS: usize = 200;

#[cfg(test)]
mod tests {
    use holdline_api::EndReason;

    use super::*;

    #[test]
    fn only_an_answered_call_that_ended_normally_is_green() {
        for (state, status, reason, tone, text) in [
            ("answered", 200, EndReason::CallerHangup, Tone::Good, "200 answered"),
            ("answered", 402, EndReason::BalanceExhausted, Tone::Bad, "402 dropped"),
            ("no answer", 408, EndReason::Unreachable, Tone::Bad, "408 no answer"),
            ("busy", 486, EndReason::Busy, Tone::Plain, "486 busy"),
        ] {
            let call =
                FoundCall { state: state.into(), end_reason: Some(reason), ..FoundCall::default() };
            assert_eq!(outcome(&call, status).into_string(), badge(tone, text).into_string());
        }
    }
}
