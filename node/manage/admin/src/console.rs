//! The middleware of the web console: the origin policy ([`origins`]), sign-in ([`oidc`]) and
//! admission control ([`budget`]). The pages are in `node/manage/console`, and reach the node only through
//! the [`ConsoleHost`] that this module adds to their requests.
//!
//! Invariant: a page's requests to the API pass through all of its middleware, like those of any
//! other client.

mod budget;
mod keys;
mod oidc;
mod origins;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use holdline_api::console::{ConsoleHost, EditableResource, KeyDescription, Pending, Permit, Work};
use holdline_api::{IdentityView, Problem};
use holdline_config::{OidcConfig, SecureUrl};
use holdline_model::access::Holder;
use holdline_model::{Millis, NodeId};
use holdline_runtime::Replica;
use tokio::time::timeout;
use tower::ServiceExt as _;

use self::budget::Budget;
use self::origins::Origins;
use crate::connection::ClientConnection;
use crate::{AdminOptions, router};

/// The pages and the settings of the console.
#[derive(Debug)]
pub struct ConsoleOptions {
    pub pages: Router,
    /// The URLs at which browsers reach the nodes. If empty, the members' admin addresses are used.
    pub urls: Vec<SecureUrl>,
    /// The identity provider for single sign-on, if any.
    pub oidc: Option<OidcConfig>,
}

/// Returns a router that serves the console, and passes all other requests to the admin API.
pub fn router_with_console(options: &AdminOptions, console: ConsoleOptions) -> Router {
    let ConsoleOptions { pages, urls, oidc } = console;
    let control = &*options.control;
    let api = router(options.clone());
    let origins = Arc::new(Origins { urls, cluster: Arc::clone(&control.cluster) });
    let shared = Arc::new(Shared {
        api: api.clone(),
        replica: control.replica.clone(),
        origins: Arc::clone(&origins),
        budget: Budget::default(),
        has_identity_provider: oidc.is_some(),
    });
    pages
        .layer(from_fn_with_state(shared, add_host))
        .merge(oidc::router(control, api.clone(), oidc))
        .layer(from_fn_with_state(origins, origins::guard))
        .fallback_service(api)
}

/// What the hosts of all connections share.
struct Shared {
    api: Router,
    replica: Replica,
    origins: Arc<Origins>,
    budget: Budget,
    has_identity_provider: bool,
}

struct Host {
    shared: Arc<Shared>,
    connection: ClientConnection,
}

async fn add_host(
    State(shared): State<Arc<Shared>>,
    connection: ClientConnection,
    mut request: Request,
    next: Next,
) -> Response {
    request.extensions_mut().insert::<Arc<dyn ConsoleHost>>(Arc::new(Host { shared, connection }));
    next.run(request).await
}

impl ConsoleHost for Host {
    fn node(&self) -> NodeId {
        self.shared.replica.node
    }

    fn now(&self) -> Millis {
        self.shared.replica.clock.utc()
    }

    fn has_identity_provider(&self) -> bool {
        self.shared.has_identity_provider
    }

    fn fallbacks(&self, headers: &HeaderMap) -> Vec<String> {
        self.shared.origins.fallbacks(headers)
    }

    fn send(&self, request: Request) -> Pending<'_, Response> {
        let response = self.shared.api.clone().oneshot(self.connection.carry(request));
        Box::pin(async move {
            let Ok(response) = response.await;
            response
        })
    }

    fn catch_up(&self) -> Pending<'_, bool> {
        let caught_up = timeout(CATCH_UP, self.shared.replica.linearize());
        Box::pin(async move { matches!(caught_up.await, Ok(Ok(()))) })
    }

    fn reserve_stream(&self, user: &IdentityView) -> Option<Permit> {
        Some(Box::new(self.shared.budget.stream(&holder(user))?))
    }

    fn turn(&self, user: &IdentityView, work: Work) -> Pending<'_, Result<Permit, Problem>> {
        let holder = holder(user);
        let is_tenant = user.tenant.is_some();
        Box::pin(async move {
            let turn = self.shared.budget.turn(&holder, is_tenant, work).await;
            turn.map(|turn| Box::new(turn) as Permit)
        })
    }

    fn keys(&self, resource: EditableResource) -> Vec<KeyDescription> {
        keys::describe("", keys::section(resource).keys())
    }

    fn read_value(&self, resource: EditableResource, key: &str, text: &str) -> toml::Value {
        keys::section(resource).read_value(key, text)
    }
}

fn holder(user: &IdentityView) -> Holder {
    Holder::token(&user.name, user.role, user.tenant.as_deref())
}

/// How long a page waits for this node to catch up, before it is shown as stale.
const CATCH_UP: Duration = Duration::from_secs(1);
