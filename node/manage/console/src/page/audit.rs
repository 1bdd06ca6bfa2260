//! The audit log page, newest first.

use holdline_api as api;
use holdline_api::{AuditEntryView, AuditKind, AuditQuery, Grid};
use maud::{Html, html};

use super::{PageQuery, older};
use crate::client::ConsoleUser;
use crate::list::List;
use crate::text::{given, with_options, with_query};
use crate::widget::{card, render, select};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let (kind, title) = *KINDS.iter().find(|(kind, _)| *kind == query.kind).unwrap_or(&KINDS[0]);
    let filter = [("kind", kind), ("actor", query.actor.trim())];
    let wanted = AuditQuery {
        kind: AuditKind::ALL.into_iter().find(|known| known.as_str() == kind),
        actor: given(query.actor.trim()),
        reverse: true,
        cursor: given(&query.cursor),
        ..AuditQuery::default()
    };
    let list = render(&user.read(api::list_audit(&wanted)).await, |page| {
        let entries = AuditEntryView::without_completed_intents(&page.items);
        let list = List::with_columns(&entries, Grid::new(&entries).only(&COLUMNS), user.now())
            .id(|entry| format!("entry-{}", entry.seq))
            .cell("Action", |entry, action| with_details(action, &entry.details));
        html! {
            (list.render_or("None."))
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

fn with_details(action: &Html, changes: &[String]) -> Html {
    let lines = html! { @for change in changes { small { (change) } } };
    html! { div.wrap {
        code { (action) }
        @if changes.len() > 3 { details { summary.muted { (changes.len()) " changes" } (lines) } }
        @else { (lines) }
    } }
}

const COLUMNS: [&str; 6] = ["Time", "Actor", "Action", "Status", "Source", "Node"];

const KINDS: [(&str, &str); 3] =
    [("change", "Changes"), ("read", "Reads of personal data"), ("rejection", "Rejections")];
