//! Basic authentication (RFC 7617) with an Account SID and the tenant's auth token. It is accepted
//! only on the Twilio-compatible paths, and nothing else is accepted there.
//!
//! Failures are counted and audited, but lock no account: a token has 128 random bits, and anyone
//! who knows a tenant's name knows its SID.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::{HeaderValue, Method};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdline_api::kind::{Unauthorized, Unavailable};
use holdline_api::{self as api, Problem, Right};
use holdline_control::NodeApi;
use holdline_model::Name;
use holdline_model::access::Sha256Hash;
use holdline_twiml::twilio::account_sid;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::Caller;

/// The credentials in a request.
pub(super) struct Basic {
    sid: String,
    /// The digest of the password, so that timing reveals neither its content nor its length.
    digest: Sha256Hash,
}

impl Basic {
    pub(super) fn parse(authorization: Option<&HeaderValue>) -> Result<Self, Problem> {
        let parse = || {
            let (scheme, encoded) = authorization?.to_str().ok()?.split_once(' ')?;
            let pair = String::from_utf8(BASE64.decode(encoded.trim()).ok()?).ok()?;
            let (sid, token) =
                pair.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
            Some(Self { sid: sid.to_owned(), digest: Sha256::digest(token).into() })
        };
        parse().ok_or_else(|| unauthorized("the request has no Basic credentials"))
    }
}

/// The tenant of each Account SID, as of a configuration version. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accounts(Arc<Mutex<(u64, BTreeMap<String, Name>)>>);

impl Accounts {
    /// Resolves credentials to their caller. The token may just have been rotated on another node,
    /// so this node catches up first.
    pub(super) async fn identify(&self, api: &NodeApi, basic: &Basic) -> Result<Caller, Problem> {
        api.linearize().await.map_err(|_| {
            let detail = "cannot validate the auth token: this node has no quorum";
            Unavailable::problem(detail, "retry, or try another node")
        })?;
        let invalid = || unauthorized("the Account SID or the auth token is not valid");
        let tenant = self.tenant(api, &basic.sid).await?.ok_or_else(invalid)?;
        let token = api.tenants().stored_auth_token(&tenant).await?.ok_or_else(invalid)?;
        match basic.digest.ct_eq(Sha256::digest(token).as_slice()).into() {
            true => Ok(Caller::account(&basic.sid, tenant, basic.digest)),
            false => Err(invalid()),
        }
    }

    async fn tenant(&self, api: &NodeApi, sid: &str) -> Result<Option<Name>, Problem> {
        let version = api.tenants().config_version();
        if self.0.lock().0 != version {
            let tenants = api.tenants().defined().await?.into_iter();
            let by_sid = tenants.map(|tenant| (account_sid(&tenant), tenant)).collect();
            *self.0.lock() = (version, by_sid);
        }
        Ok(self.0.lock().1.get(sid).cloned())
    }
}

/// Returns the right that a request to a Twilio-compatible route needs, which is that of `/v1/calls`.
pub(super) fn right(method: &Method, route: &str) -> Right {
    match *method {
        Method::GET | Method::HEAD => api::list_calls::ENDPOINT.right,
        Method::POST if route.ends_with("/Calls.json") => api::create_call::ENDPOINT.right,
        _ => api::hang_up_call::ENDPOINT.right,
    }
}

fn unauthorized(detail: &str) -> Problem {
    holdline_metrics::admin_requests_rejected_total("token").increment(1);
    Unauthorized::problem(detail, "use the credentials from holdline tenant auth-token NAME")
}
