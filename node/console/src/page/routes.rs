//! The routes page: routes and trunk groups.

use holdline_api as api;
use holdline_api::{PageView, ResourceView};
use maud::{Markup, html};

use crate::client::ConsoleUser;
use crate::form::{Form, Resource, key_text};
use crate::text::dash;
use crate::widget::{card, heading, render, table};

const ROUTE: Form = Form::Resource(Resource::Route);
const GROUP: Form = Form::Resource(Resource::Group);

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let (routes, groups) =
        tokio::join!(user.read(api::ROUTES.list()), user.read(api::GROUPS.list()));
    let buttons = html! {
        (Form::RouteTest.button(user, "Test a route", ""))
        (ROUTE.button(user, "Add a route", ""))
        (GROUP.button(user, "Add a group", ""))
    };
    html! {
        (heading("Routes", &buttons))
        (card("All routes", "route list", &render(&routes, |it| listed_routes(user, it))))
        (card("Trunk groups", "group list", &render(&groups, |it| listed_groups(user, it))))
    }
}

fn listed_routes(user: &ConsoleUser, routes: &PageView<ResourceView>) -> Markup {
    let rows = html! { @for route in &routes.items { tr id={ "route-" (route.name) } {
        @let key = |key: &str| route.config.get(key).map(key_text);
        th { (route.name) }
        td { (key("prefix").filter(|it| it != "\"\"").unwrap_or_else(|| "every number".into())) }
        td.wrap { (dash(key("trunks").or(key("group").map(|it| format!("group {it}"))).or(key("user")))) }
        td.wrap { (others(route, &["prefix", "trunks", "group", "user"])) }
        td.num { (ROUTE.button(user, "Edit", &route.name)) }
    } } };
    table("Route|Prefix|Routes to|Settings|", "No routes are configured.", &rows)
}

fn listed_groups(user: &ConsoleUser, groups: &PageView<ResourceView>) -> Markup {
    let rows = html! { @for group in &groups.items { tr id={ "group-" (group.name) } {
        @let members = group.config.get("members").and_then(toml::Value::as_array).into_iter().flatten();
        @let trunks: Vec<_> = members.map(|it| key_text(it.get("trunk").unwrap_or(it))).collect();
        th { (group.name) }
        td.wrap { (trunks.join(", ")) }
        td.wrap { (others(group, &["members"])) }
        td.num { (GROUP.button(user, "Edit", &group.name)) }
    } } };
    table("Group|Trunks|Settings|", "No trunk groups are configured.", &rows)
}

/// Renders the keys that have no column.
fn others(resource: &ResourceView, shown: &[&str]) -> Markup {
    let keys =
        resource.config.iter().filter(|it| it.0 != "name" && !shown.contains(&it.0.as_str()));
    html! { @for (key, value) in keys { small { (key) " = " (key_text(value)) } } }
}
