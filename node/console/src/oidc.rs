//! Signing in by OpenID Connect: the authorization code flow (Core 1.0, section 3.1) with PKCE (RFC 7636).
//!
//! The node keeps nothing between the two steps. The browser's tab keeps the verifier and checks `state`. The nonce
//! is a hash of the verifier, so a code is of use only to the tab that asked for it, even if a provider ignores PKCE.

mod id_token;
mod provider;

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdline_admin::{ClientConnection, Problem, Sessions};
use holdline_config::OidcConfig;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::client::{FORM_BYTES, Visitor, receive};
use crate::text::with_query;
use crate::{WebConsole, malformed, problem};
use provider::{Provider, ProviderError};

/// What the tab brings back from the provider, and what it kept.
#[derive(Deserialize)]
struct CodeGrant {
    code: String,
    verifier: String,
}

/// Where the browser is to go, and what it keeps meanwhile.
pub(crate) async fn begin(
    State(console): State<Arc<WebConsole>>,
    connection: ClientConnection,
    headers: HeaderMap,
) -> Result<Json<Value>, Problem> {
    let (config, redirect) = (config(&console)?, redirect_uri(&headers)?);
    let endpoint =
        ask(&console, &connection, |provider| Ok(provider.endpoints.authorization_endpoint))
            .await?;
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| problem(StatusCode::SERVICE_UNAVAILABLE, error, "ask another node"))?;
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
        ask(&console, &connection, move |provider| provider.redeem(&grant, &redirect)).await;
    let person = redeemed.and_then(|(token, keys)| {
        id_token::verify(&token, &keys, config, &nonce, api.now()).map_err(|error| {
            problem(StatusCode::FORBIDDEN, error, "ask an admin to look at [admin.oidc]")
        })
    });
    let sessions = Sessions { api, connection: &connection };
    if let Err(problem) = &person {
        sessions.refuse(problem).await;
    }
    Ok(Json(json!({ "token": sessions.open(person?, config.session).await? })))
}

pub(crate) async fn sign_out(Visitor { client, .. }: Visitor) -> Result<StatusCode, Problem> {
    let shown = client.authorization.to_str().unwrap_or_default();
    let sessions =
        Sessions { api: &*client.console.options.cluster, connection: &client.connection };
    sessions.close(shown.rsplit(' ').next().unwrap_or_default()).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Nothing is cached: sign-ins are rare, and so a provider's new keys count at once.
async fn ask<T: Send + 'static>(
    console: &WebConsole,
    connection: &ClientConnection,
    question: impl FnOnce(Provider) -> Result<T, ProviderError> + Send + 'static,
) -> Result<T, Problem> {
    // Strangers get this far: one address cannot fill the lane.
    let share = console.budget.share(format!("sign-in of {:?}", connection.source()), 2);
    let share = share.ok_or_else(|| console.budget.sign_ins.refuse())?;
    let (config, turn) = (config(console)?.clone(), console.budget.sign_ins.turn_soon().await?);
    let answer = tokio::task::spawn_blocking(move || {
        let _held = (turn, share);
        question(Provider::discover(config)?)
    });
    let next_step = "try again, or sign in with a token and look at [admin.oidc]";
    let answer = answer.await.map_err(|it| problem(StatusCode::BAD_GATEWAY, it, next_step))?;
    answer.map_err(|error| problem(StatusCode::BAD_GATEWAY, error, next_step))
}

fn config(console: &WebConsole) -> Result<&OidcConfig, Problem> {
    console.options.oidc.as_ref().ok_or_else(|| {
        problem(StatusCode::NOT_FOUND, "this node has no [admin.oidc]", "sign in with a token")
    })
}

/// The provider takes only those that are registered with it.
fn redirect_uri(headers: &HeaderMap) -> Result<String, Problem> {
    let origin = headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
    Ok(format!("{}/console/", origin.ok_or_else(|| malformed("the request has no Origin"))?))
}

fn hash(purpose: &str, verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::new().chain_update(purpose).chain_update(verifier).finalize())
}
