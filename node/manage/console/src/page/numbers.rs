//! The numbers page: the number table, filtered by a number or range.

use holdline_api as api;
use holdline_api::{NumberQuery, NumberView};
use maud::{Html, html};

use super::{PAGE_ROWS, PageQuery};
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::text::given;
use crate::widget::{card, filter_form, heading, next_page, render, tenant_field};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let number: String = query.number.split_whitespace().collect();
    let tenant = query.tenant.trim();
    let wanted = NumberQuery {
        number: given(&number),
        tenant: given(tenant),
        limit: Some(PAGE_ROWS),
        cursor: given(&query.cursor),
        ..NumberQuery::default()
    };
    let filters = [("number", number.as_str()), ("tenant", tenant)];
    let list = render(&user.read(api::list_numbers(&wanted)).await, |page| {
        let list = List::new(&page.items, user.now())
            .cell("Targets", |entry, _| targets(entry))
            .actions(|entry| Form::Number.button(user, "Edit", &entry.number));
        html! {
            (list.render_or("No numbers were found."))
            (next_page("numbers", &filters, "cursor", page.next.as_deref()))
        }
    });
    let buttons = html! {
        (Form::Number.button_for(user, "Assign a number", "", tenant))
        (Form::NumberImport.button(user, "Import a file", ""))
    };
    html! {
        (heading("Numbers", &buttons))
        (filter_form("numbers", &html! {
            label { "Number or range" input name="number" value=(query.number) placeholder="+49305551XX"; }
            (tenant_field(&user.identity, tenant))
        }))
        (card("Numbers", "number list", &list))
    }
}

/// Renders the targets of a number in the order in which they are tried.
pub(super) fn targets(entry: &NumberView) -> Html {
    html! { @for (index, target) in entry.targets.iter().enumerate() {
        div { @if index > 0 { span.muted { "then " } } code { (target) } }
    } }
}
