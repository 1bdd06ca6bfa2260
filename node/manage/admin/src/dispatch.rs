//! The one HTTP handler of all declared endpoints. It builds the request's [`Context`], calls the
//! endpoint's route, and applies the token's [`View`] to the request and the response.
//!
//! It is not generic, because axum's extractors are slow to compile for each handler.

use std::sync::Arc;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{FromRequestParts as _, Path, Request, State};
use axum::http::request::Parts;
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use holdline_api::kind::BadRequest;
use holdline_api::{Authentication, Problem, RouteRequest};
use holdline_runtime::active_config::ActiveConfig;
use tokio::sync::watch;

use crate::Caller;
use crate::view::View;

/// What a handler gets besides its declared arguments.
pub(crate) struct Context {
    pub(crate) caller: Caller,
    pub(crate) view: View,
    /// The URI, the header fields, and the extensions that middleware has added.
    pub(crate) head: Parts,
}

pub(crate) type Route = holdline_api::Route<Context>;

struct Dispatcher {
    route: Route,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

pub(crate) fn router(routes: Vec<Route>, config: &watch::Receiver<Arc<ActiveConfig>>) -> Router {
    let mut router = Router::new();
    for route in routes {
        let endpoint = &route.operation.endpoint;
        let method = MethodFilter::try_from(endpoint.method.clone());
        let method = method.expect("endpoints use only standard methods");
        let dispatcher = Arc::new(Dispatcher { route, config: config.clone() });
        router = router.route(endpoint.path, on(method, serve).with_state(dispatcher));
    }
    router
}

async fn serve(
    State(dispatcher): State<Arc<Dispatcher>>,
    request: Request,
) -> Result<Response, Problem> {
    let operation = dispatcher.route.operation;
    let (mut head, body) = request.into_parts();
    let caller = match (head.extensions.get::<Caller>(), operation.authentication) {
        (None, Authentication::Optional | Authentication::Probe) => Caller::anonymous(),
        _ => Caller::from_request_parts(&mut head, &()).await?,
    };
    let view = View::new(&caller, &dispatcher.config);
    view.check_filters(operation, &head.uri)?;
    let mut request = RouteRequest {
        segments: segments(&mut head).await?,
        uri: head.uri.clone(),
        tenant: view.tenant_filter(),
        ..RouteRequest::default()
    };
    if operation.has_json_body() {
        // `guard` has received the body, and has limited its size.
        request.json = to_bytes(body, usize::MAX)
            .await
            .map_err(|error| BadRequest::problem(error.to_string(), "send the complete body"))?;
    } else {
        request.file = body;
    }
    let context = Context { caller, view: view.clone(), head };
    match dispatcher.route.call(context, request).await {
        Ok(reply) => Ok(view.reply(operation, reply)?.into_response(operation)),
        Err(problem) => Err(view.problem(problem)),
    }
}

/// Returns the decoded values of the path's parameters.
async fn segments(head: &mut Parts) -> Result<Vec<String>, Problem> {
    match Path::<Vec<(String, String)>>::from_request_parts(head, &()).await {
        Ok(Path(pairs)) => Ok(pairs.into_iter().map(|(_, value)| value).collect()),
        Err(error) => {
            let detail = format!("invalid path: {}", error.body_text());
            Err(BadRequest::problem(detail, "percent-encode non-ASCII characters as UTF-8"))
        }
    }
}
