//! `GET /v1/listeners`: the SIP listeners and the nodes that hold them.

use std::net::SocketAddr;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster_api::ListenerStatus;
use crate::view::{PageView, enums};
use crate::{AdminOptions, Problem};

/// List the SIP listeners of all nodes, with their current owners
#[utoipa::path(
    get, path = "/v1/listeners", operation_id = "listListeners", tag = "node",
    responses((status = 200, description = "All listeners, on one page", body = PageView<ListenerView>)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<ListenerView>>, Problem> {
    let items = options.api.listeners().iter().map(ListenerView::from).collect();
    Ok(Json(PageView { items, next: None }))
}

/// A SIP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListenerView {
    /// The bound address.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// The address advertised to peers, if it differs.
    #[schema(value_type = Option<String>)]
    pub advertised: Option<SocketAddr>,
    /// `udp`, `tcp`, `tls`, `ws` or `wss`.
    #[schema(value_type = enums::SipTransport)]
    pub transport: String,
    /// The node that normally holds the address.
    pub preferred_owner: u64,
    /// The node that currently holds the address; `null` if none does.
    pub owner: Option<u64>,
    /// Whether the listener is open on the responding node.
    pub open_here: bool,
    /// Open connections on the responding node; `null` for UDP, or if the listener is not open
    /// there.
    pub connections: Option<usize>,
}

impl From<&ListenerStatus> for ListenerView {
    fn from(status: &ListenerStatus) -> Self {
        Self {
            address: status.listener.addr,
            advertised: status.listener.advertised,
            transport: status.listener.transport.param().to_owned(),
            preferred_owner: status.preferred_owner.0,
            owner: status.owner.map(|node| node.0),
            open_here: status.is_open_here,
            connections: status.connections,
        }
    }
}
