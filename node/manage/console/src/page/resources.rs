//! The paged list of any kind of resource that is defined by configuration keys, and the page that
//! consists of one such list.

use holdline_api::{ResourceQuery, ResourceView};
use maud::{Html, html};

use super::PageQuery;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::resource::{Kind, Resource, label};
use crate::text::{given, sentence, with_options};
use crate::widget::{card, filter_form, heading, next_page, render, search_field, tenant_field};

/// A list of resources on a page.
#[derive(Clone, Copy)]
pub(super) struct ResourceList<'a> {
    resource: Resource,
    /// The path of the page.
    page: &'a str,
    query: &'a PageQuery,
    /// Whether another list precedes it on the page, so that it has `second_cursor`.
    is_second: bool,
}

impl<'a> ResourceList<'a> {
    pub(super) const fn new(resource: Resource, page: &'a str, query: &'a PageQuery) -> Self {
        Self { resource, page, query, is_second: false }
    }

    pub(super) const fn second(self) -> Self {
        Self { is_second: true, ..self }
    }

    /// Renders the list with its heading and its filters. `about` says what the resources are for.
    pub(super) async fn page(self, user: &ConsoleUser, about: &str) -> Html {
        let kind = Kind::of(self.resource);
        let add = Form::Resource(self.resource);
        let add = add.button_for(user, &kind.add_title(), "", self.query.tenant.trim());
        let list = self.card(user).await;
        html! {
            (heading(&format!("{}s", sentence(kind.noun)), &add))
            p.muted { (about) }
            (filter_form(self.page, &html! {
                (search_field("Name", &self.query.search))
                @if kind.owner_key.is_some() { (tenant_field(&user.identity, &self.query.tenant)) }
            }))
            (list)
        }
    }

    pub(super) async fn card(self, user: &ConsoleUser) -> Html {
        let Self { resource, page, query, is_second } = self;
        let Kind { command, noun, endpoints, .. } = Kind::of(resource);
        let (parameter, cursor) = match is_second {
            true => ("second_cursor", &query.second_cursor),
            false => ("cursor", &query.cursor),
        };
        let wanted = ResourceQuery { cursor: given(cursor), ..query.resources() };
        let filters = query.filters();
        let list = render(&user.read(endpoints.list(&wanted)).await, |found| {
            let mut grid = ResourceView::grid(&found.items);
            grid.columns.iter_mut().for_each(|column| *column = label(column));
            let list = List::with_columns(&found.items, grid, user.now())
                .id(|item| format!("{command}-{}", item.name))
                .actions(|item| Form::Resource(resource).button(user, "Edit", &item.name));
            html! {
                (list.render_or(&format!("No {noun}s were found.")))
                (next_page(page, &filters, parameter, found.next.as_deref()))
            }
        });
        let command = with_options(&format!("{command} list"), &filters);
        card(&format!("{}s", sentence(noun)), &command, &list)
    }
}
