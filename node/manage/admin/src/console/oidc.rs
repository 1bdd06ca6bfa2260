//! Sign-in with OpenID Connect: the authorization code flow (Core 1.0, section 3.1) with PKCE (RFC
//! 7636).
//!
//! The node keeps no state between the two steps; the browser tab stores the verifier and checks
//! `state`. The nonce is a hash of the verifier, so only the tab that requested a code can use it,
//! even if the provider ignores PKCE.

mod id_token;
mod provider;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdline_api::console::{authorization, malformed, problem};
use holdline_api::{Problem, encoded};
use holdline_config::OidcConfig;
use holdline_control::Control;
use holdline_model::access::Holder;
use holdline_runtime::clock::Clock;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;
use tower::ServiceExt as _;

use self::provider::{Provider, ProviderError};
use super::budget::Lane;
use crate::auth::session::Sessions;
use crate::connection::ClientConnection;

struct SignIn {
    config: Option<OidcConfig>,
    sessions: Sessions,
    lane: Lane,
    clock: Clock,
    api: Router,
}

/// The authorization code from the provider, and the verifier that the tab stored.
#[derive(Deserialize)]
struct CodeGrant {
    code: String,
    verifier: String,
}

/// Returns the routes that open and close sessions.
pub(super) fn router(control: &Control, api: Router, config: Option<OidcConfig>) -> Router {
    let sign_in = SignIn {
        config,
        sessions: Sessions::new(control),
        lane: Lane::new("sign_in", 4, 10),
        clock: control.replica.clock.clone(),
        api,
    };
    Router::new()
        .route("/console/oidc/begin", post(begin))
        .route("/console/oidc/finish", post(finish))
        .route("/console/sign-out", post(sign_out))
        .with_state(Arc::new(sign_in))
}

/// Returns the provider's authorization URL, and the state and verifier for the tab to store.
async fn begin(
    State(sign_in): State<Arc<SignIn>>,
    connection: ClientConnection,
    headers: HeaderMap,
) -> Result<Json<Value>, Problem> {
    let config = config(&sign_in)?;
    let redirect = redirect_uri(&headers)?;
    let endpoint = with_provider(&sign_in, &connection, |provider| {
        Ok(provider.endpoints.authorization_endpoint)
    })
    .await?;
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| problem(StatusCode::SERVICE_UNAVAILABLE, error, "try another node"))?;
    let verifier = URL_SAFE_NO_PAD.encode(random);
    let state = hash("state", &verifier);
    let url = with_query(
        endpoint.as_str(),
        &[
            ("response_type", "code"),
            ("client_id", &config.client_id),
            ("redirect_uri", &redirect),
            ("scope", format!("openid {}", config.scopes.join(" ")).trim_end()),
            ("state", &state),
            ("nonce", &hash("nonce", &verifier)),
            ("code_challenge", &hash("", &verifier)),
            ("code_challenge_method", "S256"),
        ],
    );
    Ok(Json(json!({ "url": url, "state": state, "verifier": verifier })))
}

/// Exchanges the code for a session.
async fn finish(
    State(sign_in): State<Arc<SignIn>>,
    connection: ClientConnection,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, Problem> {
    let config = config(&sign_in)?;
    let redirect = redirect_uri(&headers)?;
    let form = timeout(FORM_TIME, to_bytes(body, FORM_BYTES)).await;
    let form = form.map_err(malformed)?.map_err(malformed)?;
    let grant: CodeGrant = serde_urlencoded::from_bytes(&form).map_err(malformed)?;
    let nonce = hash("nonce", &grant.verifier);
    let redeemed =
        with_provider(&sign_in, &connection, move |provider| provider.redeem(&grant, &redirect))
            .await;
    let person = redeemed.and_then(|(token, keys)| {
        id_token::verify(&token, &keys, config, &nonce, sign_in.clock.utc()).map_err(|error| {
            problem(StatusCode::FORBIDDEN, error, "have an admin check [admin.oidc]")
        })
    });
    if let Err(problem) = &person {
        sign_in.sessions.reject(problem, connection.source()).await;
    }
    let token = sign_in.sessions.open(person?, config.session, connection.source()).await?;
    Ok(Json(json!({ "token": token })))
}

async fn sign_out(
    State(sign_in): State<Arc<SignIn>>,
    connection: ClientConnection,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let authorization = authorization(&headers)?;
    // The API authenticates the token, charges it to its quotas, and audits a rejection.
    let mut whoami = Request::new(Body::empty());
    *whoami.uri_mut() = Uri::from_static(holdline_api::whoami::PATH);
    whoami.headers_mut().insert(header::AUTHORIZATION, authorization.clone());
    let Ok(identified) = sign_in.api.clone().oneshot(connection.carry(whoami)).await;
    if !identified.status().is_success() {
        return Ok(identified);
    }
    let secret = authorization.to_str().unwrap_or_default().rsplit(' ').next();
    sign_in.sessions.close(secret.unwrap_or_default(), connection.source()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Discovers the provider and runs a blocking request against it. Nothing is cached: sign-ins are
/// rare, and rotated keys take effect immediately.
async fn with_provider<T: Send + 'static>(
    sign_in: &SignIn,
    connection: &ClientConnection,
    request: impl FnOnce(Provider) -> Result<T, ProviderError> + Send + 'static,
) -> Result<T, Problem> {
    // This is reachable without authentication, so one address must not be able to fill the lane.
    let holder = Holder::unauthenticated(connection.source());
    let config = config(sign_in)?.clone();
    let turn = sign_in.lane.turn_soon(&holder).await?;
    let response = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        request(Provider::discover(config)?)
    });
    let next_step = "try again, or sign in with a token and check [admin.oidc]";
    let response =
        response.await.map_err(|error| problem(StatusCode::BAD_GATEWAY, error, next_step))?;
    response.map_err(|error| problem(StatusCode::BAD_GATEWAY, error, next_step))
}

fn config(sign_in: &SignIn) -> Result<&OidcConfig, Problem> {
    sign_in.config.as_ref().ok_or_else(|| {
        problem(
            StatusCode::NOT_FOUND,
            "[admin.oidc] is not configured on this node",
            "sign in with a token",
        )
    })
}

/// Derives the redirect URI from Origin. This is safe because the provider accepts only registered
/// URIs.
fn redirect_uri(headers: &HeaderMap) -> Result<String, Problem> {
    let origin = headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
    Ok(format!("{}/console/", origin.ok_or_else(|| malformed("the request has no Origin"))?))
}

/// The provider's URL may have a query of its own (RFC 6749, section 3.1).
fn with_query(endpoint: &str, parameters: &[(&str, &str)]) -> String {
    let pairs = parameters.iter().map(|(name, value)| format!("{name}={}", encoded(value)));
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    format!("{endpoint}{separator}{}", pairs.collect::<Vec<_>>().join("&"))
}

fn hash(purpose: &str, verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::new().chain_update(purpose).chain_update(verifier).finalize())
}

const FORM_BYTES: usize = 16 << 10;
const FORM_TIME: Duration = Duration::from_secs(10);
