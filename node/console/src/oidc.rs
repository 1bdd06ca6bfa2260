//! Sign-in with OpenID Connect: the authorization code flow (Core 1.0, section 3.1) with PKCE (RFC
//! 7636).
//!
//! The node keeps no state between the two steps; the browser tab stores the verifier and checks
//! `state`. The nonce is a hash of the verifier, so only the tab that requested a code can use it,
//! even if the provider ignores PKCE.

mod id_token;
mod provider;

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdline_admin::{ClientConnection, Sessions};
use holdline_api::Problem;
use holdline_config::OidcConfig;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::client::{ConsoleUser, FORM_BYTES, receive};
use crate::problem::{malformed, problem};
use crate::state::WebConsole;
use crate::text::with_query;
use provider::{Provider, ProviderError};

/// The authorization code from the provider, and the verifier that the tab stored.
#[derive(Deserialize)]
struct CodeGrant {
    code: String,
    verifier: String,
}

/// Returns the provider's authorization URL, and the state and verifier for the tab to store.
pub(crate) async fn begin(
    State(console): State<Arc<WebConsole>>,
    connection: ClientConnection,
    headers: HeaderMap,
) -> Result<Json<Value>, Problem> {
    let (config, redirect) = (config(&console)?, redirect_uri(&headers)?);
    let endpoint = with_provider(&console, &connection, |provider| {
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
pub(crate) async fn finish(
    State(console): State<Arc<WebConsole>>,
    connection: ClientConnection,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, Problem> {
    let (config, redirect) = (config(&console)?, redirect_uri(&headers)?);
    let form = receive(body, FORM_BYTES).await?;
    let grant: CodeGrant = serde_urlencoded::from_bytes(&form).map_err(malformed)?;
    let (api, nonce) = (&*console.options.cluster, hash("nonce", &grant.verifier));
    let redeemed =
        with_provider(&console, &connection, move |provider| provider.redeem(&grant, &redirect))
            .await;
    let person = redeemed.and_then(|(token, keys)| {
        id_token::verify(&token, &keys, config, &nonce, api.now()).map_err(|error| {
            problem(StatusCode::FORBIDDEN, error, "have an admin check [admin.oidc]")
        })
    });
    let sessions = Sessions { api, connection: &connection };
    if let Err(problem) = &person {
        sessions.reject(problem).await;
    }
    Ok(Json(json!({ "token": sessions.open(person?, config.session).await? })))
}

pub(crate) async fn sign_out(
    ConsoleUser { client, .. }: ConsoleUser,
) -> Result<StatusCode, Problem> {
    let authorization = client.authorization.to_str().unwrap_or_default();
    let sessions =
        Sessions { api: &client.console.options.cluster, connection: &client.connection };
    sessions.close(authorization.rsplit(' ').next().unwrap_or_default()).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Discovers the provider and runs a blocking request against it. Nothing is cached: sign-ins are
/// rare, and rotated keys take effect immediately.
async fn with_provider<T: Send + 'static>(
    console: &WebConsole,
    connection: &ClientConnection,
    request: impl FnOnce(Provider) -> Result<T, ProviderError> + Send + 'static,
) -> Result<T, Problem> {
    // This is reachable without authentication, so one address must not be able to fill the lane.
    let holder = holdline_model::access::Holder::unauthenticated(connection.source());
    let config = config(console)?.clone();
    let turn = console.budget.sign_ins.turn_soon(&holder).await?;
    let response = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        request(Provider::discover(config)?)
    });
    let next_step = "try again, or sign in with a token and check [admin.oidc]";
    let response = response.await.map_err(|it| problem(StatusCode::BAD_GATEWAY, it, next_step))?;
    response.map_err(|error| problem(StatusCode::BAD_GATEWAY, error, next_step))
}

fn config(console: &WebConsole) -> Result<&OidcConfig, Problem> {
    console.options.oidc.as_ref().ok_or_else(|| {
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

fn hash(purpose: &str, verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::new().chain_update(purpose).chain_update(verifier).finalize())
}
