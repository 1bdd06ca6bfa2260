//! A blocking HTTP client for the OpenID provider: discovery (Discovery 1.0, section 4), the token
//! endpoint and the key set.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdline_config::{OidcConfig, SecureUrl};
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::http::Response;
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};
use ureq::{Agent, Body};

use super::CodeGrant;
use crate::text::encoded;

pub(super) struct Provider {
    agent: Agent,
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
    Unusable { url: String, cause: Box<ureq::Error> },
    #[error("the identity provider returned {status} at {url}: {code:.100}")]
    Rejected { url: String, status: u16, code: String },
    #[error("the identity provider's issuer is {0:.200}, which does not match admin.oidc.issuer")]
    OtherIssuer(String),
}

impl Provider {
    pub(super) fn discover(config: OidcConfig) -> Result<Self, ProviderError> {
        let roots = config.ca.as_deref().map_or(RootCerts::WebPki, |pem| {
            RootCerts::from(parse_pem(pem.as_bytes()).filter_map(|item| match item {
                Ok(PemItem::Certificate(certificate)) => Some(certificate),
                _ => None,
            }))
        });
        let agent = Agent::config_builder()
            .tls_config(TlsConfig::builder().root_certs(roots).build())
            .timeout_global(Some(TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .build()
            .new_agent();
        let issuer = config.issuer.as_str();
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let endpoints: ProviderMetadata = read(&url, agent.get(&url).call())?;
        if endpoints.issuer != issuer {
            return Err(ProviderError::OtherIssuer(endpoints.issuer));
        }
        Ok(Self { agent, config, endpoints })
    }

    /// Exchanges a code for an ID token, and fetches the provider's signing keys.
    pub(super) fn redeem(
        &self,
        grant: &CodeGrant,
        redirect: &str,
    ) -> Result<(String, Vec<Jwk>), ProviderError> {
        let (url, client) = (self.endpoints.token_endpoint.as_str(), &self.config.client_id);
        let mut request = self.agent.post(url);
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", &grant.code),
            ("code_verifier", &grant.verifier),
            ("redirect_uri", redirect),
        ];
        match &self.config.client_secret {
            // RFC 6749, section 2.3.1.
            Some(secret) => {
                let pair = STANDARD.encode(format!("{}:{}", encoded(client), encoded(secret)));
                request = request.header("authorization", format!("Basic {pair}"));
            }
            None => form.push(("client_id", client)),
        }
        let tokens: Value = read(url, request.send_form(form))?;
        let url = self.endpoints.jwks_uri.as_str();
        let set: Value = read(url, self.agent.get(url).call())?;
        // Keys of unknown types are ignored (RFC 7517, section 5).
        let keys = set["keys"].as_array().into_iter().flatten().flat_map(Jwk::deserialize);
        Ok((tokens["id_token"].as_str().unwrap_or_default().to_owned(), keys.collect()))
    }
}

fn read<T: DeserializeOwned>(
    url: &str,
    response: Result<Response<Body>, ureq::Error>,
) -> Result<T, ProviderError> {
    let unusable = |cause| ProviderError::Unusable { url: url.to_owned(), cause: Box::new(cause) };
    let response = response.map_err(unusable)?;
    let status = response.status().as_u16();
    let body = response.into_body().into_with_config().limit(RESPONSE_BYTES);
    if status != 200 {
        let error: Value = body.read_json().unwrap_or_default();
        let code = error["error"].as_str().unwrap_or("no reason given").to_owned();
        return Err(ProviderError::Rejected { url: url.to_owned(), status, code });
    }
    body.read_json().map_err(unusable)
}

const TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BYTES: u64 = 256 << 10;
