//! The routes page: routes and trunk groups.

use holdline_api as api;
use holdline_api::ResourceView;
use maud::{Markup, html};

use crate::client::ConsoleUser;
use crate::form::{Form, Resource};
use crate::list::List;
use crate::widget::{card, heading, render};

const ROUTE: Form = Form::Resource(Resource::Route);
const GROUP: Form = Form::Resource(Resource::Group);

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let all = api::ResourceQuery::longest();
    let (routes, groups) =
        tokio::join!(user.read(api::ROUTES.list(&all)), user.read(api::GROUPS.list(&all)));
    let buttons = html! {
        (Form::RouteTest.button(user, "Test a route", ""))
        (ROUTE.button(user, "Add a route", ""))
        (GROUP.button(user, "Add a group", ""))
    };
    let routes = render(&routes, |page| {
        list(user, &page.items, ROUTE, "route").render_or("No routes are configured.")
    });
    let groups = render(&groups, |page| {
        list(user, &page.items, GROUP, "group").render_or("No trunk groups are configured.")
    });
    html! {
        (heading("Routes", &buttons))
        (card("All routes", "route list", &routes))
        (card("Trunk groups", "group list", &groups))
    }
}

fn list<'a>(
    user: &ConsoleUser,
    resources: &'a [ResourceView],
    form: Form,
    noun: &str,
) -> List<'a, ResourceView> {
    List::with_columns(resources, ResourceView::grid(resources), user.now())
        .id(|resource| format!("{noun}-{}", resource.name))
        .actions(|resource| form.button(user, "Edit", &resource.name))
}
