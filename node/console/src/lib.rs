//! The console: web pages over the admin API, on the admin port.
//!
//! | path under `/console` | what |
//! |---|---|
//! | `/`, `/console.css`, `/console.js` | the shell: no state of the cluster is in it |
//! | `/live/PAGE` | a page as server-sent events |
//! | `/act`, `/plan`, `/pcap/ID` | what buttons do |
//! | `/oidc/begin`, `/oidc/finish`, `/sign-out` | sessions |
//!
//! Invariants: all that a page shows or changes goes through the admin API with a user's token. That token comes in
//! `Authorization` alone, never in a cookie or a URL, so no other site can make a browser show it.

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
use holdline_admin::{ClusterApi, Problem};
use holdline_config::{OidcConfig, SecureUrl};
use tokio_util::sync::CancellationToken;

/// What the console is made of.
pub struct ConsoleOptions {
    /// For what is no request of a user: the clock, the members' addresses, sessions.
    pub cluster: Arc<dyn ClusterApi>,
    /// Where browsers reach the nodes; if empty, at the members' addresses.
    pub urls: Vec<SecureUrl>,
    /// By whom people sign in, besides tokens.
    pub oidc: Option<OidcConfig>,
    /// Ends the streams, so that their pages go on at another node.
    pub stop: CancellationToken,
}

impl std::fmt::Debug for ConsoleOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsoleOptions").field("urls", &self.urls).finish_non_exhaustive()
    }
}

/// The admin API with the console beside it.
pub fn router(api: Router, options: ConsoleOptions) -> Router {
    let console = Arc::new(WebConsole {
        api: api.clone(),
        options,
        budget: budget::ConsoleBudget::default(),
        shared: client::SharedAnswers::default(),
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

/// What all requests share.
struct WebConsole {
    api: Router,
    options: ConsoleOptions,
    budget: budget::ConsoleBudget,
    shared: client::SharedAnswers,
}

/// An error of the console's own, in the form of the API's.
fn problem(status: StatusCode, detail: impl std::fmt::Display, next_step: &str) -> Problem {
    Problem {
        kind: "urn:holdline:problem:console".to_owned(),
        title: status.canonical_reason().unwrap_or_default().to_owned(),
        status: status.as_u16(),
        detail: detail.to_string(),
        next_step: next_step.to_owned(),
    }
}

fn malformed(cause: impl std::fmt::Display) -> Problem {
    problem(StatusCode::BAD_REQUEST, cause, "load the console again")
}
