//! `GET /v1/listeners`: what listens for calls, and who has it. As many as are configured, so it is one page.

use std::net::SocketAddr;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster_api::ListenerFacts;
use crate::view::{PageView, words};
use crate::{AdminOptions, Problem};

/// What listens for calls in the whole cluster, and which node has it
#[utoipa::path(
    get, path = "/v1/listeners", operation_id = "listListeners", tag = "node",
    responses((status = 200, description = "All of them", body = PageView<ListenerView>)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<ListenerView>>, Problem> {
    let items = options.api.listeners().iter().map(ListenerView::from).collect();
    Ok(Json(PageView { items, next: None }))
}

/// What listens for calls at an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListenerView {
    /// Where.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// Where peers reach it, if that is another address.
    #[schema(value_type = Option<String>)]
    pub advertised: Option<SocketAddr>,
    /// `udp`, `tcp`, `tls`, `ws` or `wss`.
    #[schema(value_type = words::SipTransport)]
    pub transport: String,
    /// The node whose address it is.
    pub preferred_owner: u64,
    /// The node that has it now; `null` if none does.
    pub owner: Option<u64>,
    /// Whether it is open at the node that answers.
    pub open_here: bool,
    /// Connections of this transport at the node that answers; `null` if it is not open there, or has
    /// none (UDP).
    pub connections: Option<usize>,
}

impl From<&ListenerFacts> for ListenerView {
    fn from(facts: &ListenerFacts) -> Self {
        Self {
            address: facts.listener.addr,
            advertised: facts.listener.advertised,
            transport: facts.listener.transport.param().to_owned(),
            preferred_owner: facts.home.0,
            owner: facts.owner.map(|node| node.0),
            open_here: facts.is_open_here,
            connections: facts.connections,
        }
    }
}
