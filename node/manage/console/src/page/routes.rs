//! The routes page: routes and trunk groups.

use maud::{Html, html};

use super::PageQuery;
use super::resources::ResourceList;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::resource::Resource;
use crate::widget::{filter_form, heading, search_field};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let (routes, groups) = tokio::join!(
        ResourceList::new(Resource::Route, "routes", query).card(user),
        ResourceList::new(Resource::Group, "routes", query).second().card(user),
    );
    let buttons = html! {
        (Form::RouteTest.button(user, "Test a route", ""))
        (Form::Resource(Resource::Route).button(user, "Add a route", ""))
        (Form::Resource(Resource::Group).button(user, "Add a group", ""))
    };
    html! {
        (heading("Routes", &buttons))
        (filter_form("routes", &search_field("Name or prefix", &query.search)))
        (routes)
        (groups)
    }
}
