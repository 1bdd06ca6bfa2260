//! The pages, one per file, and the navigation. A page is a function of the admin API's responses.

mod alarms;
mod audit;
mod bans;
pub(crate) mod billing;
pub(crate) mod call;
mod calls;
mod chart;
mod cluster;
mod config;
mod customer;
pub(crate) mod deck;
mod decks;
mod declared;
mod fraud;
mod ladder;
mod limits;
mod numbers;
mod overview;
pub(crate) mod recordings;
mod resources;
mod routes;
mod sinks;
mod stats;
mod tenants;
mod tokens;
mod trends;
mod trunks;
mod users;
mod webhooks;

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use holdline_api as api;
use holdline_api::{IdentityView, ResourceQuery};
use maud::{Html, html};
use serde::{Deserialize, Serialize};

use self::declared::DeclaredList;
use self::resources::ResourceList;
use crate::client::ConsoleUser;
use crate::form::{Form, Subject};
use crate::resource::{Kind, Resource};
use crate::search::CallSearch;
use crate::text::{given, visible};
use crate::widget::{Tone, notice};

/// The length of a page of a list.
const PAGE_ROWS: usize = 50;

/// The part of the browser's URL after `#/`.
#[derive(Clone)]
pub(crate) struct PageRequest {
    pub(crate) path: String,
    pub(crate) query: PageQuery,
    pub(crate) search: CallSearch,
    /// The whole query, for the page of a declared list.
    pub(crate) pairs: Vec<(String, String)>,
}

/// The filters of all other pages. An omitted filter is empty.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PageQuery {
    number: String,
    search: String,
    cursor: String,
    /// The position in the second list of a page.
    second_cursor: String,
    profile: String,
    role: String,
    kind: String,
    actor: String,
    by: String,
    since: String,
    month: String,
    trunk: String,
    user: String,
    tenant: String,
    name: String,
}

impl PageQuery {
    /// Returns the filters of most lists, as parameters of a page and as options of a command.
    fn filters(&self) -> [(&str, &str); 2] {
        [("search", self.search.trim()), ("tenant", self.tenant.trim())]
    }

    /// Returns the request for one page of a list with those filters.
    fn resources(&self) -> ResourceQuery {
        ResourceQuery {
            search: given(self.search.trim()),
            tenant: given(self.tenant.trim()),
            limit: Some(PAGE_ROWS),
            cursor: given(&self.cursor),
        }
    }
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
    group: &'static str,
    /// The keyboard shortcut, typed after `g`.
    pub(crate) key: char,
    /// The entry is shown to users who may read this endpoint.
    needs: fn() -> api::Endpoint,
}

const fn section(
    group: &'static str,
    path: &'static str,
    title: &'static str,
    key: char,
    needs: fn() -> api::Endpoint,
) -> NavSection {
    NavSection { path, title, group, key, needs }
}

pub(crate) const SECTIONS: &[NavSection] = &[
    section("Monitor", "overview", "Overview", 'o', || api::cluster_health::ENDPOINT),
    section("Monitor", "calls", "Calls", 'c', || api::list_cdrs::ENDPOINT),
    section("Monitor", "stats", "Statistics", 's', || api::show_stats::ENDPOINT),
    section("Monitor", "alarms", "Alarms", 'a', || api::list_alarms::ENDPOINT),
    section("Service", "tenants", "Customers", 'e', || api::list_tenants::ENDPOINT),
    section("Service", "billing", "Billing", 'h', || api::summarize_cdrs::ENDPOINT),
    section("Service", "alerts", "Customer alerts", 'v', || api::list_alerts::ENDPOINT),
    section("Service", "numbers", "Numbers", 'd', || api::list_numbers::ENDPOINT),
    section("Service", "users", "Users", 'i', || api::list_users::ENDPOINT),
    section("Service", "applications", "Applications", 'p', || listing(Resource::Application)),
    section("Service", "webhooks", "Webhooks", 'w', || api::list_webhooks::ENDPOINT),
    section("Service", "profiles", "Profiles", 'q', || listing(Resource::Profile)),
    section("Routing", "trunks", "Trunks", 't', || api::list_trunks::ENDPOINT),
    section("Routing", "routes", "Routes", 'r', || api::get_config::ENDPOINT),
    section("Routing", "decks", "Rate decks", 'm', || api::list_decks::ENDPOINT),
    section("Protection", "limits", "Limits", 'l', || api::get_limits::ENDPOINT),
    section("Protection", "barrings", "Barring", 'b', || listing(Resource::Barring)),
    section("Protection", "fraud", "Fraud rules", 'z', || listing(Resource::FraudRule)),
    section("Protection", "bans", "Bans", 'j', || api::list_bans::ENDPOINT),
    section("System", "nodes", "Nodes", 'n', || api::cluster_health::ENDPOINT),
    section("System", "config", "Configuration", 'f', || api::get_config::ENDPOINT),
    section("System", "sinks", "Sinks", 'x', || api::list_sinks::ENDPOINT),
    section("System", "tokens", "Tokens", 'y', || api::list_tokens::ENDPOINT),
    section("System", "audit", "Audit", 'u', || api::list_audit::ENDPOINT),
];

fn listing(resource: Resource) -> api::Endpoint {
    Kind::of(resource).listing()
}

impl NavSection {
    fn title_for(&self, identity: &IdentityView) -> &'static str {
        match self.path {
            "tenants" if identity.tenant.is_some() => "Your service",
            "alerts" if identity.tenant.is_some() => "Alerts",
            _ => self.title,
        }
    }
}

/// The pages that consist of a list of resources, each with what those are for.
const RESOURCE_PAGES: [(&str, Resource, &str); 3] = [
    (
        "applications",
        Resource::Application,
        "An application is a URL that controls the calls of a number, a trunk or a route.",
    ),
    (
        "profiles",
        Resource::Profile,
        "A profile holds the settings that many customers share. A change applies to all of them.",
    ),
    (
        "barrings",
        Resource::Barring,
        "A barring rule rejects calls to some destinations. The rules of a profile are on its form.",
    ),
];

/// The pages whose reads are audited, because they show personal data.
const AUDITED: [&str; 9] =
    ["billing", "calls", "limits", "numbers", "users", "audit", "barrings", "fraud", "bans"];

/// Returns the declared lists that have no entry in [`SECTIONS`].
fn declared_lists() -> impl Iterator<Item = DeclaredList> {
    DeclaredList::all().filter(|list| SECTIONS.iter().all(|section| section.path != list.path))
}

/// Renders the part of the navigation bar that links to declared lists.
fn declared_links(identity: &IdentityView, current: &str) -> Html {
    let offered: Vec<_> = declared_lists().filter(|list| list.is_offered_to(identity)).collect();
    html! { @if !offered.is_empty() { div {
        h2 { "More" }
        @for list in offered {
            a href={ "#/" (list.path) } aria-current=[(list.path == current).then_some("page")] {
                (list.title())
            }
        }
    } } }
}

impl PageRequest {
    /// Returns the interval between updates.
    pub(crate) fn every(&self) -> Duration {
        Duration::from_secs(match self.path.split_once('/').unwrap_or((&self.path, "")) {
            ("calls", "") if self.search == CallSearch::default() => 2,
            ("calls", "") => 10,
            ("billing", "") => 60,
            ("home" | "overview" | "nodes" | "alarms" | "trunks" | "limits", "") | ("calls", _) => {
                1
            }
            _ => 5,
        })
    }

    pub(crate) async fn frame(&self, user: &ConsoleUser, stale: bool) -> Frame {
        let offered: Vec<_> =
            SECTIONS.iter().filter(|section| user.identity.may(&(section.needs)())).collect();
        let is_tenant = user.identity.tenant.is_some();
        let path = match (self.path.as_str(), offered.first()) {
            ("home", _) if is_tenant => "tenants",
            ("home", Some(first)) => first.path,
            (path, _) => path,
        };
        let (name, rest) = path.split_once('/').unwrap_or((path, ""));
        let (body, alarms) =
            tokio::join!(self.body(user, name, rest), user.part(api::list_alarms()));
        let alarms = alarms.and_then(Result::ok).map(|page| page.items).unwrap_or_default();
        let declared = declared_lists().find(|list| list.path == name);
        let title = match SECTIONS.iter().find(|section| section.path == name) {
            Some(section) => section.title_for(&user.identity).to_owned(),
            None => declared.map_or_else(|| "Not found".to_owned(), DeclaredList::title),
        };
        let node = user.client.host.node().0;
        let nav = html! { @for group in offered.chunk_by(|one, other| one.group == other.group) { div {
            h2 { (group[0].group) }
            @for section in group {
                a href={ "#/" (section.path) } data-key=(section.key)
                    aria-current=[(section.path == name).then_some("page")] {
                    (section.title_for(&user.identity))
                    @if let ("alarms", Some(worst)) = (section.path, alarms.first()) {
                        " " span.count.(alarms::tone(worst)) { (alarms.len()) }
                    }
                }
            }
        } } (declared_links(&user.identity, name)) };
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
            title: if alarms.is_empty() { title } else { format!("({}) {title}", alarms.len()) },
            who: format!(
                "{who}: {} for {}",
                role.as_str(),
                tenant.as_deref().unwrap_or("all tenants")
            ),
            nav: nav.into_string(),
            // The editor's text must be sent back unchanged, so it is not escaped.
            main: if path == "config/edit" {
                main.into_string()
            } else {
                visible(&main.into_string())
            },
            node,
            stale,
            audited: AUDITED.contains(&name)
                || path == "tenants/show"
                || (is_tenant && path == "tenants")
                || declared.is_some_and(DeclaredList::is_audited),
        }
    }

    fn body<'a>(&'a self, user: &'a ConsoleUser, name: &str, rest: &'a str) -> BoxFuture<'a, Html> {
        if let Some(form) = Form::at(&self.path) {
            let subject = Subject { name: &self.query.name, tenant: &self.query.tenant };
            return form.page(user, subject).boxed();
        }
        if let Some((path, resource, about)) =
            RESOURCE_PAGES.into_iter().find(|(path, ..)| *path == self.path)
        {
            return ResourceList::new(resource, path, &self.query).page(user, about).boxed();
        }
        match (name, rest) {
            ("overview", "") => overview::page(user).boxed(),
            ("nodes", "") => cluster::page(user).boxed(),
            ("calls", "") => calls::page(user, &self.search).boxed(),
            ("calls", id) => call::page(user, id).boxed(),
            ("trunks", "") => trunks::page(user, &self.query).boxed(),
            ("numbers", "") => numbers::page(user, &self.query).boxed(),
            ("stats", "") => stats::page(user, &self.query).boxed(),
            ("limits", "") => limits::page(user).boxed(),
            ("config", "") => config::page(user).boxed(),
            ("tenants", "") => match &user.identity.tenant {
                Some(own) => customer::page(user, own).boxed(),
                None => tenants::page(user, &self.query).boxed(),
            },
            ("tenants", "show") if !self.query.name.is_empty() => {
                customer::page(user, &self.query.name).boxed()
            }
            ("webhooks", "") => webhooks::page(user, &self.query).boxed(),
            ("fraud", "") => fraud::page(user, &self.query).boxed(),
            ("bans", "") => bans::page(user, &self.query).boxed(),
            ("routes", "") => routes::page(user, &self.query).boxed(),
            ("decks", "") => decks::page(user, &self.query).boxed(),
            ("decks", "show") => deck::page(user, &self.query).boxed(),
            ("billing", "") => billing::page(user, &self.query).boxed(),
            ("users", "") => users::page(user, &self.query).boxed(),
            ("sinks", "") => sinks::page(user).boxed(),
            ("tokens", "") => tokens::page(user, &self.query).boxed(),
            ("alarms", "") => alarms::page(user, &self.query).boxed(),
            ("audit", "") => audit::page(user, &self.query).boxed(),
            _ => match DeclaredList::all().find(|list| list.path == self.path) {
                Some(list) => list.page(user, &self.pairs).boxed(),
                None => {
                    let next_step = "choose one from the navigation bar";
                    ready(notice(Tone::Plain, "this page does not exist", next_step)).boxed()
                }
            },
        }
    }
}

/// Renders the link to a list's next page.
fn older(page: &str, next: Option<&str>) -> Html {
    html! { @if let Some(cursor) = next {
        a.more href=(crate::text::with_query(page, &[("cursor", cursor)])) { "Older" }
    } }
}
