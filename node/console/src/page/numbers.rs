//! The numbers page: the number table, filtered by a number or range.

use holdline_api as api;
use holdline_api::NumberQuery;
use maud::{Markup, html};

use super::PageQuery;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::text::{given, with_query};
use crate::widget::{card, heading, render};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let number = query.number.trim();
    let wanted = NumberQuery {
        number: given(number),
        tenant: given(query.tenant.trim()),
        cursor: given(&query.cursor),
        ..NumberQuery::default()
    };
    let list = render(&user.read(api::list_numbers(&wanted)).await, |page| {
        let list = List::new(&page.items, user.now())
            .cell("Targets", |_, target| html! { code { (target) } })
            .actions(|entry| Form::Number.button(user, "Edit", &entry.number));
        html! {
            (list.render_or("None."))
            @if let Some(next) = &page.next {
                a.more href=(with_query("#/numbers", &[("number", number), ("tenant", &query.tenant), ("cursor", next)])) { "Next" }
            }
        }
    });
    let buttons = html! {
        (Form::Number.button(user, "Assign numbers", ""))
        (Form::NumberImport.button(user, "Import a file", ""))
    };
    html! {
        (heading("Numbers", &buttons))
        form.filter data-submit="filter" data-page="numbers" data-keep {
            label { "Number or range" input name="number" value=(query.number) placeholder="+49305551XX"; }
            @if user.identity.tenant.is_none() { label { "Tenant" input name="tenant" value=(query.tenant); } }
            button.primary { "Show" }
        }
        (card("Numbers", "number list", &list))
    }
}
