//! The pages, one per file, and the navigation. A page is a function of the admin API's responses.

mod alarms;
mod audit;
pub(crate) mod call;
mod calls;
mod chart;
mod cluster;
mod config;
pub(crate) mod editor;
mod ladder;
mod limits;
mod numbers;
mod overview;
mod stats;
mod subscriptions;
mod trunks;

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdline_api as api;
use holdline_api::IdentityView;
use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use crate::client::ConsoleUser;
use crate::text::visible;
use crate::widget::{Tone, notice};

/// The part of the browser's URL after `#/`.
#[derive(Clone)]
pub(crate) struct PageRequest {
    pub(crate) path: String,
    pub(crate) query: PageQuery,
}

/// The filters of all pages. An omitted filter is empty.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PageQuery {
    number: String,
    cursor: String,
    kind: String,
    actor: String,
    by: String,
    since: String,
    trunk: String,
    user: String,
}

/// Everything that the script displays. `nav` and `main` are HTML.
#[derive(Serialize)]
pub(crate) struct Frame {
    title: String,
    who: String,
    nav: String,
    main: String,
    node: u64,
    /// Whether the node failed to catch up before rendering.
    stale: bool,
    /// Whether each update is an audited read of personal data.
    audited: bool,
}

/// An entry in the navigation bar.
pub(crate) struct NavSection {
    pub(crate) path: &'static str,
    pub(crate) title: &'static str,
    /// The keyboard shortcut, typed after `g`.
    pub(crate) key: char,
    /// The entry is shown to users who may read this endpoint.
    needs: api::Endpoint,
}

pub(crate) const SECTIONS: &[NavSection] = &[
    NavSection {
        path: "overview",
        title: "Overview",
        key: 'o',
        needs: api::cluster_health::ENDPOINT,
    },
    NavSection { path: "nodes", title: "Nodes", key: 'n', needs: api::cluster_health::ENDPOINT },
    NavSection { path: "calls", title: "Calls", key: 'c', needs: api::list_cdrs::ENDPOINT },
    NavSection { path: "trunks", title: "Trunks", key: 't', needs: api::list_trunks::ENDPOINT },
    NavSection { path: "numbers", title: "Numbers", key: 'd', needs: api::list_numbers::ENDPOINT },
    NavSection {
        path: "subscriptions",
        title: "Subscriptions",
        key: 'b',
        needs: api::list_subscriptions::ENDPOINT,
    },
    NavSection { path: "stats", title: "Statistics", key: 's', needs: api::show_stats::ENDPOINT },
    NavSection { path: "limits", title: "Limits", key: 'l', needs: api::get_limits::ENDPOINT },
    NavSection {
        path: "config",
        title: "Configuration",
        key: 'f',
        needs: api::get_config::ENDPOINT,
    },
    NavSection { path: "alarms", title: "Alarms", key: 'a', needs: api::list_alarms::ENDPOINT },
    NavSection { path: "audit", title: "Audit", key: 'u', needs: api::list_audit::ENDPOINT },
];

impl PageRequest {
    /// Returns the interval between updates.
    pub(crate) fn every(&self) -> Duration {
        let is_search = !self.query.number.is_empty() || !self.query.cursor.is_empty();
        let is_slow = ["config", "audit", "stats", "numbers", "subscriptions", "calls/failed"]
            .iter()
            .any(|it| self.path.starts_with(it));
        Duration::from_secs(if is_search || is_slow { 5 } else { 1 })
    }

    pub(crate) async fn frame(&self, user: &ConsoleUser, stale: bool) -> Frame {
        let offered: Vec<_> = SECTIONS.iter().filter(|it| user.identity.may(&it.needs)).collect();
        let home = offered.first().filter(|_| self.path == "home");
        let path = home.map_or(self.path.as_str(), |first| first.path);
        let (name, rest) = path.split_once('/').unwrap_or((path, ""));
        let (body, alarms) =
            tokio::join!(self.body(user, name, rest), user.part(api::list_alarms()));
        let alarms = alarms.and_then(Result::ok).map(|it| it.items).unwrap_or_default();
        let title = SECTIONS.iter().find(|it| it.path == name).map_or("Not found", |it| it.title);
        let node = user.client.console.options.cluster.local().node.0;
        let nav = html! { @for section in offered {
            a href={ "#/" (section.path) } data-key=(section.key)
                aria-current=[(section.path == name).then_some("page")] {
                (section.title)
                @if let ("alarms", Some(worst)) = (section.path, alarms.first()) {
                    " " span.count.(alarms::tone(worst)) { (alarms.len()) }
                }
            }
        } };
        let main = html! {
            h1.unseen { (title) }
            @if stale { div #stale { (notice(
                Tone::Bad,
                &format!("node {node} cannot reach a quorum. This is its last known state."),
                "start the nodes that are down, and check the network between them",
            )) } }
            div #page { (body) }
        };
        let IdentityView { name: who, role, tenant, .. } = &user.identity;
        Frame {
            title: if alarms.is_empty() {
                title.into()
            } else {
                format!("({}) {title}", alarms.len())
            },
            who: format!(
                "{who}: {} for {}",
                role.as_str(),
                tenant.as_deref().unwrap_or("all tenants")
            ),
            nav: nav.0,
            // The editor's text must be sent back unchanged, so it is not escaped.
            main: if path == "config/edit" { main.0 } else { visible(&main.0) },
            node,
            stale,
            audited: ["calls", "limits", "subscriptions", "numbers", "audit"].contains(&name),
        }
    }

    fn body<'a>(
        &'a self,
        user: &'a ConsoleUser,
        name: &str,
        rest: &'a str,
    ) -> BoxFuture<'a, Markup> {
        match (name, rest) {
            ("overview", "") => overview::page(user).boxed(),
            ("nodes", "") => cluster::page(user).boxed(),
            ("calls", "") => calls::page(user, &self.query).boxed(),
            ("calls", "failed") => calls::failed(user, &self.query).boxed(),
            ("calls", id) => call::page(user, id).boxed(),
            ("trunks", "") => trunks::page(user).boxed(),
            ("numbers", "") => numbers::page(user, &self.query).boxed(),
            ("stats", "") => stats::page(user, &self.query).boxed(),
            ("subscriptions", "") => subscriptions::page(user, &self.query).boxed(),
            ("limits", "") => limits::page(user).boxed(),
            ("config", "") => config::page(user).boxed(),
            ("config", "edit") => editor::page(user).boxed(),
            ("alarms", "") => alarms::page(user, &self.query).boxed(),
            ("audit", "") => audit::page(user, &self.query).boxed(),
            _ => async {
                notice(
                    Tone::Plain,
                    "this page does not exist",
                    "choose one from the navigation bar",
                )
            }
            .boxed(),
        }
    }
}

/// Renders the link to a list's next page.
fn older(page: &str, next: Option<&str>) -> Markup {
    html! { @if let Some(cursor) = next {
        a.more href=(crate::text::with_query(page, &[("cursor", cursor)])) { "Older" }
    } }
}
