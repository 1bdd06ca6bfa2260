//! The list of customers, with its search.

use holdline_api as api;
use holdline_api::{Grid, TenantListQuery};
use maud::{Html, html};

use super::{PAGE_ROWS, PageQuery};
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::resource::Resource;
use crate::text::{given, with_options};
use crate::widget::{card, filter_form, heading, next_page, render, search_field, usage};

const COLUMNS: [&str; 7] =
    ["Tenant", "State", "Profile", "Calls", "Balance", "Spent today", "Trunks"];

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let search = query.search.trim();
    let profile = query.profile.trim();
    let wanted = TenantListQuery {
        search: given(search),
        profile: given(profile),
        limit: Some(PAGE_ROWS),
        cursor: given(&query.cursor),
        ..TenantListQuery::default()
    };
    let filters = [("search", search), ("profile", profile)];
    let list = render(&user.read(api::list_tenants(&wanted)).await, |page| {
        let grid = Grid::wide(&page.items).only(&COLUMNS);
        let list = List::with_columns(&page.items, grid, user.now())
            .id(|tenant| format!("tenant-{}", tenant.name))
            .cell("Tenant", |tenant, link| {
                html! { (link) @if let Some(about) = tenant.description() { small.wrap { (about) } } }
            })
            .cell("Calls", |tenant, _| usage(tenant.calls, tenant.channels))
            .actions(|tenant| Form::Resource(Resource::Tenant).button(user, "Edit", &tenant.name));
        html! {
            (list.render_or("No customers were found."))
            (next_page("tenants", &filters, "cursor", page.next.as_deref()))
        }
    });
    let buttons = html! {
        (Form::Customer.button(user, "Add a customer", ""))
        (Form::CustomerImport.button(user, "Import a file", ""))
    };
    html! {
        (heading("Customers", &buttons))
        (filter_form("tenants", &html! {
            (search_field("Name, description, PBX address or complete number", search))
            label { "Profile" input name="profile" value=(profile); }
        }))
        (card("Customers", &with_options("tenant list", &filters), &list))
    }
}
