//! The web console: pages built on the admin API, served on the admin port.
//!
//! | Path under `/console` | Purpose |
//! |---|---|
//! | `/`, `/console.css`, `/console.js` | the shell, which contains no cluster state |
//! | `/live/PAGE` | a page, as server-sent events |
//! | `/act` | button actions |
//! | `/plan/FORM`, `/apply/FORM` | the steps of a form |
//! | `/progress` | how far an upload is |
//! | `/calls.csv`, `/billing.csv`, `/statement.csv`, `/deck/NAME`, `/pcap/ID`, `/audio/ID` | downloads |
//!
//! The crate depends only on `node/platform/api`. `node/manage/admin` wraps its routes with the origin policy, adds
//! those for sign-in, and gives each request a [`holdline_api::console::ConsoleHost`].
//!
//! Invariants: everything that a page shows or changes goes through the admin API with the user's
//! token. The token is sent only in `Authorization`, never in a cookie or a URL, so another site
//! cannot make a browser send it.

mod action;
mod client;
mod form;
mod list;
mod live;
mod page;
mod problem;
mod resource;
mod search;
mod shell;
mod state;
mod text;
mod widget;

use std::sync::Arc;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{get, post};
use tokio_util::sync::CancellationToken;

/// Returns the console's pages. Cancelling `stop` ends all streams, so that browsers reconnect to
/// another node.
pub fn router(stop: CancellationToken) -> Router {
    let console = Arc::new(state::WebConsole { shared: state::ResponseCache::default(), stop });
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
        .route("/console/billing.csv", post(page::billing::totals_csv))
        .route("/console/statement.csv", post(page::billing::statement_csv))
        .route("/console/deck/{name}", post(page::deck::csv))
        .route("/console/progress", post(form::progress))
        .route("/console/pcap/{id}", post(page::call::pcap))
        .route("/console/audio/{id}", post(page::recordings::audio))
        .with_state(console)
}
