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
use holdline_control::{Control, Tenants};
use holdline_model::Name;
use holdline_model::access::Sha256Hash;
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::{Replica, ReplicaError};
use holdline_twiml::twilio::account_sid;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::Caller;
use crate::audience;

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

pub(super) struct Accounts {
    replica: Replica,
    auth_tokens: AuthTokens,
    tenants: Arc<Tenants>,
    known: Mutex<Arc<KnownAccounts>>,
    /// Held while `known` is built again, so that unknown SIDs cause that work only once.
    rebuilding: tokio::sync::Mutex<()>,
}

/// The tenant of each Account SID, as of a configuration version and a revision of the rows.
#[derive(Default)]
struct KnownAccounts {
    version: u64,
    revision: u64,
    tenants: BTreeMap<String, Name>,
}

impl Accounts {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            auth_tokens: control.services.auth_tokens.clone(),
            tenants: Arc::clone(&control.tenants),
            known: Mutex::default(),
            rebuilding: tokio::sync::Mutex::default(),
        }
    }

    /// Resolves credentials to their caller. The token may just have been rotated on another node,
    /// so this node catches up first.
    pub(super) async fn identify(&self, basic: &Basic) -> Result<Caller, Problem> {
        self.replica.linearize().await.map_err(|_| {
            let detail = "cannot validate the auth token: this node has no quorum";
            Unavailable::problem(detail, "retry, or try another node")
        })?;
        let invalid = || unauthorized("the Account SID or the auth token is not valid");
        let tenant = self.tenant(&basic.sid).await?.ok_or_else(invalid)?;
        let token = self.auth_tokens.stored(&tenant).await.map_err(ReplicaError::from)?;
        let token = token.ok_or_else(invalid)?;
        match basic.digest.ct_eq(Sha256::digest(token).as_slice()).into() {
            true => Ok(Caller::account(&basic.sid, tenant, basic.digest)),
            false => Err(invalid()),
        }
    }

    /// A SID is derived from the tenant's name, so a known one stays right when tenants change.
    async fn tenant(&self, sid: &str) -> Result<Option<Name>, Problem> {
        let active = self.tenants.active().await;
        let mut known = Arc::clone(&self.known.lock());
        if !known.tenants.contains_key(sid) {
            let _turn = self.rebuilding.lock().await;
            known = Arc::clone(&self.known.lock());
            if known.version < active.version || known.revision < active.revision {
                let active = Arc::clone(&active);
                let rebuilt = self.replica.run(move |_| {
                    let names = active.tenants.names(None);
                    let tenants = names.map(|name| (account_sid(name), name.clone())).collect();
                    KnownAccounts { version: active.version, revision: active.revision, tenants }
                });
                known = Arc::new(rebuilt.await?);
                *self.known.lock() = Arc::clone(&known);
            }
        }
        Ok(known.tenants.get(sid).filter(|tenant| active.tenants.has(tenant)).cloned())
    }
}

/// Returns the right that a request to a Twilio-compatible route needs, which is that of its
/// counterpart in `/v1`.
pub(super) fn right(method: &Method, route: &str) -> Right {
    let is_number = route.contains("/IncomingPhoneNumbers");
    let is_recording = route.contains("/Recordings") || route.contains("/Transcriptions");
    match *method {
        Method::GET | Method::HEAD if is_number => api::list_numbers::ENDPOINT.right,
        _ if is_number => api::put_number::ENDPOINT.right,
        Method::GET | Method::HEAD if is_recording => api::get_recording_audio::ENDPOINT.right,
        Method::GET | Method::HEAD => api::list_calls::ENDPOINT.right,
        Method::POST if audience::places_call(route) => api::create_call::ENDPOINT.right,
        _ => api::hang_up_call::ENDPOINT.right,
    }
}

fn unauthorized(detail: &str) -> Problem {
    holdline_metrics::admin_requests_rejected_total("token").increment(1);
    Unauthorized::problem(detail, "use the credentials from holdline tenant auth-token NAME")
}
