//! The audit log page, newest first.

use holdline_api as api;
use holdline_api::{AuditEntryView, AuditQuery};
use holdline_model::access::AuditKind;
use maud::{Markup, html};

use super::{PageQuery, older};
use crate::client::ConsoleUser;
use crate::text::{dash, given, with_options, with_query};
use crate::widget::{Tone, badge, card, render, select, table, timestamp};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let (kind, title) = *KINDS.iter().find(|it| it.0 == query.kind).unwrap_or(&KINDS[0]);
    let filter = [("kind", kind), ("actor", query.actor.trim())];
    let wanted = AuditQuery {
        kind: AuditKind::ALL.into_iter().find(|it| it.as_str() == kind),
        actor: given(query.actor.trim()),
        reverse: true,
        cursor: given(&query.cursor),
        ..AuditQuery::default()
    };
    let list = render(&user.read(api::list_audit(&wanted)).await, |page| {
        // An intent is shown only if its result is missing.
        let has_result =
            |of: &str| page.items.iter().any(|it| it.request == of && it.status.is_some());
        let entries =
            page.items.iter().filter(|it| it.status.is_some() || !has_result(&it.request));
        html! {
            (table("Time|Actor|Action|Result|Source|>Node", "None.", &html! { @for it in entries { (row(user, it)) } }))
            (older(&with_query("#/audit", &filter), page.next.as_deref()))
        }
    });
    html! {
        form.filter data-submit="filter" data-page="audit" data-keep {
            (select("Kind", "kind", kind, &KINDS))
            label { "Actor" input name="actor" value=(query.actor); }
            button.primary { "Show" }
        }
        (card(title, &with_options("audit list", &filter), &list))
    }
}

fn row(user: &ConsoleUser, entry: &AuditEntryView) -> Markup {
    let result = match entry.status {
        None => badge(Tone::Warn, "started"),
        Some(status) => {
            badge(if status < 400 { Tone::Good } else { Tone::Bad }, &status.to_string())
        }
    };
    html! { tr id={ "entry-" (entry.seq) } {
        td { (timestamp(&entry.at, user.now())) }
        th { @if let Some(tenant) = &entry.tenant { (tenant) "/" } (entry.actor.as_deref().unwrap_or("unauthenticated")) }
        td.wrap {
            code { (entry.action) }
            @let lines = html! { @for line in &entry.details { small { (line) } } };
            @if entry.details.len() > 3 { details { summary.muted { (entry.details.len()) " changes" } (lines) } }
            @else { (lines) }
        }
        td { (result) @if entry.count > 1 { " × " (entry.count) } }
        td { (dash(entry.source.as_ref())) }
        td.num { (dash(entry.node)) }
    } }
}

const KINDS: [(&str, &str); 3] =
    [("change", "Changes"), ("read", "Reads of personal data"), ("rejection", "Rejections")];
