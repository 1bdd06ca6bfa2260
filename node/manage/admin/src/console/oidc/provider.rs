//! A blocking HTTP client for the OpenID provider: discovery (Discovery 1.0, section 4), the token
//! endpoint and the key set.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdline_api::encoded;
use holdline_config::{OidcConfig, SecureUrl};
use holdline_http::{Client, Request, certificates};
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::CodeGrant;

pub(super) struct Provider {
    http: Client,
    config: OidcConfig,
    pub(super) endpoints: ProviderMetadata,
}

#[derive(Deserialize)]
pub(super) struct ProviderMetadata {
    issuer: String,
    pub(super) authorization_endpoint: SecureUrl,
    token_endpoint: SecureUrl,
    jwks_uri: SecureUrl,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ProviderError {
    #[error("the request to the identity provider at {url} failed: {cause}")]
    Unusable { url: String, cause: String },
    #[error("the identity provider returned {status} at {url}: {code:.100}")]
    Rejected { url: String, status: u16, code: String },
    #[error("the identity provider's issuer is {0:.200}, which does not match admin.oidc.issuer")]
    OtherIssuer(String),
}

impl Provider {
    pub(super) fn discover(config: OidcConfig) -> Result<Self, ProviderError> {
        let roots = certificates(config.ca.as_deref().unwrap_or_default().as_bytes());
        let http = Client { roots, max_body_bytes: RESPONSE_BYTES, ..Client::new(TIMEOUT) };
        let issuer = config.issuer.as_str();
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let endpoints: ProviderMetadata = read(&url, http.call(Request::get(&url)))?;
        if endpoints.issuer != issuer {
            return Err(ProviderError::OtherIssuer(endpoints.issuer));
        }
        Ok(Self { http, config, endpoints })
    }

    /// Exchanges a code for an ID token, and fetches the provider's signing keys.
    pub(super) fn redeem(
        &self,
        grant: &CodeGrant,
        redirect: &str,
    ) -> Result<(String, Vec<Jwk>), ProviderError> {
        let url = self.endpoints.token_endpoint.as_str();
        let client = &self.config.client_id;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", &grant.code),
            ("code_verifier", &grant.verifier),
            ("redirect_uri", redirect),
        ];
        let secret = self.config.client_secret.as_ref();
        form.extend(secret.is_none().then_some(("client_id", client.as_str())));
        let mut request = Request::post(url, serde_urlencoded::to_string(form).unwrap_or_default())
            .header("content-type", "application/x-www-form-urlencoded");
        if let Some(secret) = secret {
            // RFC 6749, section 2.3.1.
            let pair = STANDARD.encode(format!("{}:{}", encoded(client), encoded(secret)));
            request = request.header("authorization", format!("Basic {pair}"));
        }
        let tokens: Value = read(url, self.http.call(request))?;
        let url = self.endpoints.jwks_uri.as_str();
        let set: Value = read(url, self.http.call(Request::get(url)))?;
        // Keys of unknown types are ignored (RFC 7517, section 5).
        let keys = set["keys"].as_array().into_iter().flatten().flat_map(Jwk::deserialize);
        Ok((tokens["id_token"].as_str().unwrap_or_default().to_owned(), keys.collect()))
    }
}

fn read<T: DeserializeOwned>(
    url: &str,
    response: Result<holdline_http::Response, holdline_http::Error>,
) -> Result<T, ProviderError> {
    let unusable = |cause| ProviderError::Unusable { url: url.to_owned(), cause };
    let holdline_http::Response { status, body, .. } =
        response.map_err(|error| unusable(error.to_string()))?;
    if status != 200 {
        let error: Value = serde_json::from_slice(&body).unwrap_or_default();
        let code = error["error"].as_str().unwrap_or("no reason given").to_owned();
        return Err(ProviderError::Rejected { url: url.to_owned(), status, code });
    }
    serde_json::from_slice(&body).map_err(|error| unusable(error.to_string()))
}

const TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BYTES: u64 = 256 << 10;
