//! The web console: pages built on the admin API, served on the admin port.
//!
//! | Path under `/console` | Purpose |
//! |---|---|
//! | `/`, `/console.css`, `/console.js` | the shell, which contains no cluster state |
//! | `/live/PAGE` | a page, as server-sent events |
//! | `/act` | button actions |
//! | `/plan/FORM`, `/apply/FORM` | the steps of a form |
//! | `/calls.csv`, `/pcap/ID` | downloads |
//! | `/oidc/begin`, `/oidc/finish`, `/sign-out` | sessions |
//!
//! Invariants: everything that a page shows or changes goes through the admin API with the user's
//! token. The token is sent only in `Authorization`, never in a cookie or a URL, so another site
//! cannot make a browser send it.

mod action;
mod budget;
mod client;
mod form;
mod live;
mod oidc;
mod origins;
mod page;
mod problem;
mod search;
mod shell;
mod state;
mod text;
mod widget;

use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::response::Redirect;
use axum::routing::{get, post};

pub use state::ConsoleOptions;

/// Returns a router that serves the console and passes all other requests to `api`.
pub fn router(api: Router, options: ConsoleOptions) -> Router {
    let console = Arc::new(state::WebConsole {
        api: api.clone(),
        options,
        budget: budget::ConsoleBudget::default(),
        shared: state::ResponseCache::default(),
    });
    let home = get(async || Redirect::temporary("/console/"));
    Router::new()
        .route("/", home.clone())
        .route("/console", home)
        .route("/console/", get(shell::document))
        .route("/console/{asset}", get(shell::asset))
        .route("/console/live/{*page}", get(live::stream))
        .route("/console/act", post(action::act))
        .route("/console/plan/{*form}", post(form::plan))
        .route("/console/apply/{*form}", post(form::apply))
        .route("/console/calls.csv", post(search::download))
        .route("/console/pcap/{id}", post(page::call::pcap))
        .route("/console/oidc/begin", post(oidc::begin))
        .route("/console/oidc/finish", post(oidc::finish))
        .route("/console/sign-out", post(oidc::sign_out))
        .layer(from_fn_with_state(Arc::clone(&console), origins::guard))
        .with_state(console)
        .fallback_service(api)
}
