//! The web console: pages built on the admin API, served on the admin port.
//!
//! | Path under `/console` | Purpose |
//! |---|---|
//! | `/`, `/console.css`, `/console.js` | the shell, which contains no cluster state |
//! | `/live/PAGE` | a page, as server-sent events |
//! | `/act`, `/plan`, `/pcap/ID` | button actions |
//! | `/oidc/begin`, `/oidc/finish`, `/sign-out` | sessions |
//!
//! Invariants: everything that a page shows or changes goes through the admin API with the user's
//! token. The token is sent only in `Authorization`, never in a cookie or a URL, so another site
//! cannot make a browser send it.

mod action;
mod budget;
mod client;
mod live;
mod oidc;
mod origins;
mod page;
mod shell;
#[cfg(test)]
mod tests;
mod text;
mod widget;

use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::Redirect;
use axum::routing::{get, post};
use holdline_admin::ClusterApi;
use holdline_api::Problem;
use holdline_config::{OidcConfig, SecureUrl};
use tokio_util::sync::CancellationToken;

/// The dependencies and settings of the console.
pub struct ConsoleOptions {
    /// Direct access to the cluster, for the clock, the members' addresses and sessions.
    pub cluster: Arc<dyn ClusterApi>,
    /// The URLs at which browsers reach the nodes. If empty, the members' admin addresses are used.
    pub urls: Vec<SecureUrl>,
    /// The identity provider for single sign-on, if any.
    pub oidc: Option<OidcConfig>,
    /// Ends all streams when cancelled, so that browsers reconnect to another node.
    pub stop: CancellationToken,
}

impl std::fmt::Debug for ConsoleOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsoleOptions").field("urls", &self.urls).finish_non_exhaustive()
    }
}

/// Returns a router that serves the console and passes all other requests to `api`.
pub fn router(api: Router, options: ConsoleOptions) -> Router {
    let console = Arc::new(WebConsole {
        api: api.clone(),
        options,
        budget: budget::ConsoleBudget::default(),
        shared: client::ResponseCache::default(),
    });
    let home = get(async || Redirect::temporary("/console/"));
    Router::new()
        .route("/", home.clone())
        .route("/console", home)
        .route("/console/", get(shell::document))
        .route("/console/{asset}", get(shell::asset))
        .route("/console/live/{*page}", get(live::stream))
        .route("/console/act", post(action::act))
        .route("/console/plan", post(page::editor::plan))
        .route("/console/pcap/{id}", post(page::call::pcap))
        .route("/console/oidc/begin", post(oidc::begin))
        .route("/console/oidc/finish", post(oidc::finish))
        .route("/console/sign-out", post(oidc::sign_out))
        .layer(from_fn_with_state(Arc::clone(&console), origins::guard))
        .with_state(console)
        .fallback_service(api)
}

/// The state shared by all console requests.
struct WebConsole {
    api: Router,
    options: ConsoleOptions,
    budget: budget::ConsoleBudget,
    shared: client::ResponseCache,
}

/// Returns a console error in the API's problem format.
fn problem(status: StatusCode, detail: impl std::fmt::Display, next_step: &str) -> Problem {
    Problem {
        kind: "urn:holdline:problem:console".to_owned(),
        title: status.canonical_reason().unwrap_or_default().to_owned(),
        status: status.as_u16(),
        detail: detail.to_string(),
        next_step: next_step.to_owned(),
        version: None,
    }
}

fn malformed(cause: impl std::fmt::Display) -> Problem {
    problem(StatusCode::BAD_REQUEST, cause, "reload the console")
}
