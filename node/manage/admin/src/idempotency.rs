//! `Idempotency-Key` for POST requests (draft-ietf-httpapi-idempotency-key-header): a retry, on any
//! node, has no further effect and returns the first response.
//!
//! Invariants: a request starts only after its claim on the key is committed, and its response is
//! committed before it is sent.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::kind::{
    BadRequest, KeyReused, RequestInProgress, ResponseNotStored, Unavailable,
};
use holdline_api::{Problem, time};
use holdline_control::AccessStore;
use holdline_model::UtcOffset;
use holdline_model::access::{AccessCommand, AttemptState, IdempotencyRecord, Sha256Hash};
use holdline_runtime::{Replica, ReplicaError};
use sha2::{Digest as _, Sha256};

use super::consistency::catch_up;
use super::{Caller, audience, guard};

/// The state of [`check`].
pub(super) struct Attempts {
    pub(super) access: AccessStore,
    pub(super) replica: Replica,
    pub(super) max_body_bytes: usize,
}

/// Middleware that runs a request at most once per key.
pub(super) async fn check(
    State(attempts): State<Arc<Attempts>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let path = request.uri().path();
    // These can be repeated safely, and their requests and responses must not be stored.
    let is_exempt =
        ["/v1/route-tests", "/v1/privacy/"].iter().any(|prefix| path.starts_with(prefix));
    // A call's key is committed in the entry that admits the call.
    let is_call = audience::places_call(path);
    let changes = request.method() == Method::POST && !is_exempt && !is_call;
    let key = if changes { key(request.headers())? } else { None };
    let (Some(key), Some(caller)) = (key, request.extensions().get::<Caller>()) else {
        return Ok(next.run(request).await);
    };
    let key = IdempotencyRecord::key(&caller.name, caller.role, caller.tenant.as_deref(), key);
    let (head, body) = request.into_parts();
    let limit = attempts.max_body_bytes;
    let body = to_bytes(body, limit).await.map_err(|_| guard::too_large(limit))?;
    let claim = IdempotencyRecord {
        attempt: getrandom::u64()
            .map_err(|error| Unavailable::problem(error.to_string(), "retry"))?,
        fingerprint: hash(&head.uri.to_string(), &body),
        at: attempts.replica.clock.read().now,
        state: AttemptState::InProgress,
    };
    once(&attempts, key, claim, Request::from_parts(head, body.into()), next).await
}

/// Returns the request's key, if it has one.
pub(crate) fn key(headers: &HeaderMap) -> Result<Option<&[u8]>, Problem> {
    match headers.get(KEY).map(HeaderValue::as_bytes) {
        Some(key) if !(1..=MAX_KEY_BYTES).contains(&key.len()) => {
            let detail = format!(
                "the Idempotency-Key is {} bytes long; it must be 1 to {MAX_KEY_BYTES}",
                key.len()
            );
            Err(BadRequest::problem(detail, "use a UUID"))
        }
        key => Ok(key),
    }
}

async fn once(
    Attempts { access, replica, .. }: &Attempts,
    key: Sha256Hash,
    claim: IdempotencyRecord,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let commit = |state| {
        let record = IdempotencyRecord { state, ..claim.clone() };
        access.change(AccessCommand::Attempt { key, record })
    };
    let holder = || async {
        catch_up(replica).await?;
        Ok::<_, Problem>(access.attempt(key).await?.filter(|last| last.holds(claim.at)))
    };
    if let Some(first) = holder().await? {
        return replay(first, &claim, replica.clock.read().offset);
    }
    let claimed = async {
        commit(AttemptState::InProgress).await?;
        holder().await?.ok_or_else(|| Problem::from(ReplicaError::Overloaded))
    };
    let (response, state) = match claimed.await {
        Ok(first) if first.attempt != claim.attempt => {
            return replay(first, &claim, replica.clock.read().offset);
        }
        Ok(_) => buffer_response(next.run(request).await).await?,
        Err(problem) => (problem.into_response(), AttemptState::Released),
    };
    // If this fails, the response is still correct, and a retry is reported as in progress.
    let _stored = commit(state).await;
    Ok(response)
}

/// Buffers a response, and returns it together with the state to store for its key.
async fn buffer_response(response: Response) -> Result<(Response, AttemptState), Problem> {
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        return Ok((response, AttemptState::Released));
    }
    let (head, body) = response.into_parts();
    let bytes = to_bytes(body, usize::MAX).await.map_err(|_| ReplicaError::Undecided)?;
    let is_secret =
        head.headers.get(header::CACHE_CONTROL).is_some_and(|value| value == "no-store");
    let is_kept = !is_secret && bytes.len() <= IdempotencyRecord::MAX_BODY_BYTES;
    let body = std::str::from_utf8(&bytes).ok().filter(|_| is_kept).map(str::to_owned);
    let fields = head.headers.iter();
    let fields =
        fields.filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.into())));
    let state =
        AttemptState::Completed { status: head.status.into(), headers: fields.collect(), body };
    Ok((Response::from_parts(head, bytes.into()), state))
}

fn replay(
    first: IdempotencyRecord,
    again: &IdempotencyRecord,
    offset: UtcOffset,
) -> Result<Response, Problem> {
    let at = time::format(offset.to_utc(first.at));
    if first.fingerprint != again.fingerprint {
        let detail = format!("this Idempotency-Key was used at {at} for a different path or body");
        return Err(KeyReused::problem(detail, "use a new key for each request"));
    }
    let AttemptState::Completed { status, headers, body } = first.state else {
        return Err(RequestInProgress::problem(
            format!("this request started at {at} and has no response yet"),
            "retry in ten seconds; if this persists, its node has failed: check whether the \
             request took effect, and if not, retry with a new key",
        ));
    };
    let body = body.ok_or_else(|| {
        ResponseNotStored::problem(
            format!(
                "this request completed with status {status} at {at}; the response was not \
                 stored because it contained a secret or an erased number, or was too large"
            ),
            "look up the result; if a token's secret was lost, revoke the token and create a new one",
        )
    })?;
    let mut response =
        Response::builder().status(status).header(REPLAYED, HeaderValue::from_static("true"));
    for (name, value) in headers {
        response = response.header(name, value);
    }
    response.body(Body::from(body)).map_err(|_| ReplicaError::Undecided.into())
}

fn hash(line: &str, rest: &[u8]) -> Sha256Hash {
    Sha256::new_with_prefix(line).chain_update("\n").chain_update(rest).finalize().into()
}

pub(super) const KEY: &str = "Idempotency-Key";
pub(super) const MAX_KEY_BYTES: usize = 255;
const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
