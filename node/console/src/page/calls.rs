//! Lists of active calls, CDRs and traces of failed calls, all searchable by number.

use holdline_api as api;
use holdline_api::{CallView, CallsQuery, CdrPageView, CdrsQuery, TracesQuery, number_of};
use maud::{Markup, html};

use super::{PageQuery, older};
use crate::client::ConsoleUser;
use crate::text::{dash, duration, encoded, given, with_options, with_query};
use crate::widget::{Tone, age_ms, badge, card, notice, render, table, timestamp};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let number = normalized(&query.number);
    let pattern = if number.is_empty() { String::new() } else { format!("{number}*") };
    let filter = [("number", &*pattern)];
    let (cursor, limit) = (given(&query.cursor), Some(25));
    let records =
        CdrsQuery { reverse: true, number: given(&pattern), limit, cursor, ..Default::default() };
    let (active, records) =
        tokio::join!(active(user, &pattern), user.read(api::list_cdrs(&records)));
    html! {
        (search(user, "calls", "Number or prefix", query))
        @if let Some(active) = active { (card("Active", &with_options("call list", &filter), &active)) }
        (card("Ended", &with_options("cdr list --reverse", &filter), &render(&records, |page| html! {
            @for lost in &page.lost {
                (notice(Tone::Warn, &format!("CDRs from {} up to but excluding {} are lost", lost.from, lost.to), ""))
            }
            (ended(user, page))
            (older(&with_query("#/calls", &[("number", &number)]), page.next.as_deref()))
        })))
    }
}

/// Renders the failed calls from traces. This includes calls rejected before admission, which have
/// no CDR.
pub(super) async fn failed(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let (q, cursor) = (given(query.number.trim()), given(&query.cursor));
    let wanted =
        TracesQuery { q, failed: Some(true), limit: Some(50), cursor, ..Default::default() };
    let traces = user.read(api::list_traces(&wanted)).await;
    let list = render(&traces, |traces| {
        html! {
            @for gap in &traces.gaps { (notice(Tone::Warn, gap, "")) }
            (table("To|From|Status|Started|Inbound trunk|Tenant", "No matching traces.", &html! {
                @for call in &traces.items { tr id={ "failed-" (call.id) } {
                    (parties(user, &call.id, &call.to, &call.from))
                    td { (badge(Tone::Bad, &dash(call.status))) }
                    td { (timestamp(&call.started_at, user.now())) }
                    td { (dash(call.trunk.as_ref())) }
                    td { (dash(call.tenant.as_ref())) }
                } }
            }))
            (older(&with_query("#/calls/failed", &[("number", &query.number)]), traces.next.as_deref()))
            @if let Some(since) = &traces.since {
                p.more.muted { "Traces are available since " (timestamp(since, user.now())) "." }
            }
        }
    });
    html! { (search(user, "calls/failed", "Number or Call-ID", query)) (card("Failed and rejected", "", &list)) }
}

pub(super) fn phase(call: &CallView) -> Markup {
    match &*call.state {
        "inviting" => badge(Tone::Warn, "setting up"),
        "confirmed" => badge(Tone::Good, "connected"),
        "finished" => badge(Tone::Plain, "ended"),
        other => badge(Tone::Good, other),
    }
}

/// Removes whitespace and a trailing `*` from a typed or pasted number.
fn normalized(typed: &str) -> String {
    typed.trim().trim_end_matches('*').split_whitespace().collect()
}

fn search(user: &ConsoleUser, page: &str, label: &str, query: &PageQuery) -> Markup {
    html! { form.filter role="search" data-submit="filter" data-page=(page) data-keep {
        label { (label) input #search type="search" name="number" value=(query.number) maxlength="120" autocomplete="off"; }
        button.primary { "Search" }
        @if user.identity.may(&api::list_traces::ENDPOINT) { div.tabs {
            @for (path, title) in [("calls", "All calls"), ("calls/failed", "Failed and rejected")] {
                a href={ "#/" (with_query(path, &[("number", &query.number)])) }
                    aria-current=[(path == page).then_some("true")] { (title) }
            }
        } }
    } }
}

async fn active(user: &ConsoleUser, pattern: &str) -> Option<Markup> {
    let mut query = CallsQuery { number: given(pattern), limit: Some(25), ..Default::default() };
    let mut calls = Vec::new();
    // The API scans a bounded number of calls per page, so a page can be empty.
    for _ in 0..PAGES {
        let page = match user.part(api::list_calls(&query)).await? {
            Ok(page) => page,
            Err(problem) => return Some(crate::widget::failure(&problem)),
        };
        calls.extend(page.items);
        query.cursor = page.next;
        if query.cursor.is_none() || calls.len() >= 25 {
            break;
        }
    }
    calls.sort_by(|one, other| other.started_at.cmp(&one.started_at));
    let now = user.now();
    Some(html! {
        (table("To|From|State|Started|>Duration|Trunks|Tenant|Node", "None.", &html! {
            @for call in &calls { tr id={ "active-" (call.id) } {
                (parties(user, &call.id, number_of(&call.to), number_of(&call.from)))
                td { (phase(call)) }
                td { (timestamp(&call.started_at, now)) }
                td.num { (dash(call.answered_at.as_ref().map(|at| duration(age_ms(at, now))))) }
                td { (call.trunk_in) " → " (dash(call.trunk_out.as_ref())) }
                td { (call.tenant) }
                td { (dash(call.owner)) }
            } }
        }))
        @if query.cursor.is_some() { p.more.muted { "Not all active calls are shown. Search by number to narrow the list." } }
    })
}

fn ended(user: &ConsoleUser, page: &CdrPageView) -> Markup {
    let if_empty = if page.next.is_some() { "None so far." } else { "None." };
    table(
        "To|From|Result|Ended|>Duration|Trunks|Tenant|Nodes",
        if_empty,
        &html! { @for cdr in &page.items {
            @let tone = match &*cdr.disposition {
                "ANSWERED" => Tone::Good,
                "FAILED" => Tone::Bad,
                _ => Tone::Plain,
            };
            tr id={ "cdr-" (cdr.id) } {
                (parties(user, &cdr.call, number_of(&cdr.to), number_of(&cdr.from)))
                td title=(cdr.cause) { (badge(tone, &format!("{} {}", cdr.status, cdr.disposition.to_lowercase()))) }
                td { (timestamp(&cdr.ended_at, user.now())) }
                td.num { (dash(cdr.answered_at.as_ref().map(|_| duration(cdr.duration_ms)))) }
                td { (cdr.trunk_in) " → " (dash(cdr.trunk_out.as_ref())) (cdr.kind_note()) }
                td { (cdr.tenant) }
                td {
                    (cdr.owners.iter().map(|it| it.node.to_string()).collect::<Vec<_>>().join(" → "))
                    (api::relocation_note(&cdr.relocation))
                }
            }
        } },
    )
}

fn parties(user: &ConsoleUser, id: &str, to: &str, from: &str) -> Markup {
    let to = if to.is_empty() { "no number" } else { to };
    html! {
        th.number {
            @if user.identity.may(&api::show_call::ENDPOINT) { a href={ "#/calls/" (encoded(id)) } { (to) } } @else { (to) }
        }
        td.number { (from) }
    }
}

const PAGES: usize = 8;
