//! Lists of calls: those that are up, call detail records, and traces of failed calls. All can be searched by number.

use holdline_admin::view::{CallView, CdrView, PageView, TracesView, number_of};
use maud::{Markup, html};

use super::{PageQuery, older};
use crate::client::Visitor;
use crate::text::{dash, duration, encoded, with_options, with_query};
use crate::widget::{Tone, age_ms, badge, card, moment, notice, shown, table};

pub(super) async fn page(visitor: &Visitor, query: &PageQuery) -> Markup {
    let number = dialled(&query.number);
    let pattern = if number.is_empty() { String::new() } else { format!("{number}*") };
    let filter = [("number", &*pattern)];
    let records =
        with_query("/v1/cdrs?reverse=true&limit=25", &[filter[0], ("cursor", &query.cursor)]);
    let (up, records) =
        tokio::join!(up(visitor, &pattern), visitor.read::<PageView<CdrView>>(&records));
    html! {
        (search(visitor, "calls", "Number, or how it begins", query))
        @if let Some(up) = up { (card("Up now", &with_options("call list", &filter), &up)) }
        (card("Ended", &with_options("cdr list --reverse", &filter), &shown(&records, |page| html! {
            (ended(visitor, page))
            (older(&with_query("#/calls", &[("number", &number)]), page.next.as_deref()))
        })))
    }
}

/// Also those that were refused before their admission, which have no record.
pub(super) async fn failed(visitor: &Visitor, query: &PageQuery) -> Markup {
    let filter = [("q", query.number.trim()), ("cursor", &query.cursor)];
    let traces =
        visitor.read::<TracesView>(&with_query("/v1/traces?failed=true&limit=50", &filter)).await;
    let list = shown(&traces, |traces| {
        html! {
            @for gap in &traces.gaps { (notice(Tone::Warn, gap, "")) }
            (table("To|From|Status|Began|From trunk|Tenant", "No trace of such a call.", &html! {
                @for call in &traces.items { tr id={ "failed-" (call.id) } {
                    (parties(visitor, &call.id, &call.to, &call.from))
                    td { (badge(Tone::Bad, &dash(call.status))) }
                    td { (moment(&call.started_at, visitor.now())) }
                    td { (dash(call.trunk.as_ref())) }
                    td { (dash(call.tenant.as_ref())) }
                } }
            }))
            (older(&with_query("#/calls/failed", &[("number", &query.number)]), traces.next.as_deref()))
            @if let Some(since) = &traces.since {
                p.more.muted { "There are traces since " (moment(since, visitor.now())) "." }
            }
        }
    });
    html! { (search(visitor, "calls/failed", "Number or Call-ID", query)) (card("Failed and refused", "", &list)) }
}

pub(super) fn phase(call: &CallView) -> Markup {
    match &*call.state {
        "inviting" => badge(Tone::Warn, "setting up"),
        "confirmed" => badge(Tone::Good, "talking"),
        "finished" => badge(Tone::Plain, "ended"),
        other => badge(Tone::Good, other),
    }
}

/// Without the spaces that people paste.
fn dialled(typed: &str) -> String {
    typed.trim().trim_end_matches('*').split_whitespace().collect()
}

fn search(visitor: &Visitor, page: &str, label: &str, query: &PageQuery) -> Markup {
    html! { form.filter role="search" data-submit="filter" data-page=(page) data-keep {
        label { (label) input #search type="search" name="number" value=(query.number) maxlength="120" autocomplete="off"; }
        button.primary { "Search" }
        @if visitor.may_read("/v1/traces") { div.tabs {
            @for (path, title) in [("calls", "All calls"), ("calls/failed", "Failed and refused")] {
                a href={ "#/" (with_query(path, &[("number", &query.number)])) }
                    aria-current=[(path == page).then_some("true")] { (title) }
            }
        } }
    } }
}

async fn up(visitor: &Visitor, pattern: &str) -> Option<Markup> {
    let (mut calls, mut cursor) = (Vec::new(), String::new());
    // A page of the API ends after so many calls were looked at, perhaps with none found.
    for _ in 0..PAGES {
        let path = with_query("/v1/calls?limit=25", &[("number", pattern), ("cursor", &cursor)]);
        let page = match visitor.part::<PageView<CallView>>(&path).await? {
            Ok(page) => page,
            Err(problem) => return Some(crate::widget::failure(&problem)),
        };
        calls.extend(page.items);
        cursor = page.next.unwrap_or_default();
        if cursor.is_empty() || calls.len() >= 25 {
            break;
        }
    }
    calls.sort_by(|one, other| other.started_at.cmp(&one.started_at));
    let now = visitor.now();
    Some(html! {
        (table("To|From|State|Began|>Talked|Trunks|Tenant|Node", "None.", &html! {
            @for call in &calls { tr id={ "up-" (call.id) } {
                (parties(visitor, &call.id, number_of(&call.to), number_of(&call.from)))
                td { (phase(call)) }
                td { (moment(&call.started_at, now)) }
                td.num { (dash(call.answered_at.as_ref().map(|at| duration(age_ms(at, now))))) }
                td { (call.trunk_in) " → " (dash(call.trunk_out.as_ref())) }
                td { (call.tenant) }
                td { (dash(call.owner)) }
            } }
        }))
        @if !cursor.is_empty() { p.more.muted { "More calls are up than are shown: search by number." } }
    })
}

fn ended(visitor: &Visitor, page: &PageView<CdrView>) -> Markup {
    let if_empty = if page.next.is_some() { "None so far." } else { "None." };
    table(
        "To|From|Result|Ended|>Talked|Trunks|Tenant|Nodes",
        if_empty,
        &html! { @for cdr in &page.items {
            @let tone = match &*cdr.disposition {
                "ANSWERED" => Tone::Good,
                "FAILED" => Tone::Bad,
                _ => Tone::Plain,
            };
            tr id={ "cdr-" (cdr.id) } {
                (parties(visitor, &cdr.call, number_of(&cdr.to), number_of(&cdr.from)))
                td title=(cdr.cause) { (badge(tone, &format!("{} {}", cdr.status, cdr.disposition.to_lowercase()))) }
                td { (moment(&cdr.ended_at, visitor.now())) }
                td.num { (dash(cdr.answered_at.as_ref().map(|_| duration(cdr.duration_ms)))) }
                td { (cdr.trunk_in) " → " (dash(cdr.trunk_out.as_ref())) }
                td { (cdr.tenant) }
                td { (cdr.owners.iter().map(|it| it.node.to_string()).collect::<Vec<_>>().join(" → ")) }
            }
        } },
    )
}

fn parties(visitor: &Visitor, id: &str, to: &str, from: &str) -> Markup {
    let to = if to.is_empty() { "no number" } else { to };
    html! {
        th.number {
            @if visitor.may_read("/v1/calls/{id}") { a href={ "#/calls/" (encoded(id)) } { (to) } } @else { (to) }
        }
        td.number { (from) }
    }
}

const PAGES: usize = 8;
