//! The numbers page: the number table, filtered by a number or range.

use holdline_api as api;
use holdline_api::NumberQuery;
use maud::{Markup, html};

use super::PageQuery;
use crate::client::ConsoleUser;
use crate::text::{given, with_query};
use crate::widget::{card, render, table};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let number = query.number.trim();
    let wanted = NumberQuery {
        number: given(number),
        cursor: given(&query.cursor),
        ..NumberQuery::default()
    };
    let list = render(&user.read(api::list_numbers(&wanted)).await, |page| {
        let rows = html! { @for it in &page.items { tr {
            th { (it.number) }
            td.num { (it.count) }
            td { (it.tenant) }
            td { code { (it.target) } }
        } } };
        html! {
            (table("Number|>Count|Tenant|Target", "None.", &rows))
            @if let Some(next) = &page.next {
                a.more href=(with_query("#/numbers", &[("number", number), ("cursor", next)])) { "Next" }
            }
        }
    });
    html! {
        form.filter data-submit="filter" data-page="numbers" data-keep {
            label { "Number or range" input name="number" value=(query.number) placeholder="+49305551XX"; }
            button.primary { "Show" }
        }
        (card("Numbers", "number list", &list))
    }
}
