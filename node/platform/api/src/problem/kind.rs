//! The problem types, each declared once with its status, name, title and description. An endpoint
//! lists the types that it can return in its `problems`.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use utoipa::IntoResponses;
use utoipa::openapi::{RefOr, Response};

use super::Problem;

macro_rules! problem_kinds {
    ($(#[doc = $doc:literal] $kind:ident: $status:ident $slug:literal $title:literal;)+) => {
        /// The name, status and description of every problem type, for the API reference.
        pub const PROBLEM_TYPES: &[(&str, StatusCode, &str)] =
            &[$(($slug, StatusCode::$status, $doc)),+];
    $(
        #[doc = $doc]
        #[derive(Debug)]
        pub struct $kind;

        impl $kind {
            /// The last part of `type`.
            pub const SLUG: &str = $slug;

            /// Returns a problem of this type.
            pub fn problem(
                detail: impl Into<String>,
                next_step: impl Into<String>,
            ) -> Problem {
                Problem::new(StatusCode::$status, Self::SLUG, $title, detail.into(), next_step.into())
            }
        }

        /// Keyed by status and slug, until the OpenAPI document merges the types of each status.
        impl IntoResponses for $kind {
            fn responses() -> BTreeMap<String, RefOr<Response>> {
                let key = format!("{} {}", StatusCode::$status.as_str(), $slug);
                BTreeMap::from([(key, Response::new($title).into())])
            }
        }
    )+};
}

problem_kinds! {
    /// A parameter, header or body is malformed or out of range.
    BadRequest: BAD_REQUEST "bad-request" "Bad request";
    /// The token or client certificate is missing, unknown, revoked or expired.
    Unauthorized: UNAUTHORIZED "unauthorized" "Unauthorized";
    /// The request appears to come from a web page.
    CrossOrigin: FORBIDDEN "cross-origin" "Cross-origin request";
    /// The token's role or tenant does not permit the request.
    Forbidden: FORBIDDEN "forbidden" "Forbidden";
    /// The request used plain HTTP from another host.
    HttpsRequired: FORBIDDEN "https-required" "HTTPS required";
    /// The path or resource does not exist, or belongs to another tenant.
    NotFound: NOT_FOUND "not-found" "Not found";
    /// The path does not support the method.
    MethodNotAllowed: METHOD_NOT_ALLOWED "method-not-allowed" "Method not allowed";
    /// The body's Content-Type is not `application/json`, or `text/csv` for a rate deck or a number file.
    UnsupportedMediaType: UNSUPPORTED_MEDIA_TYPE "unsupported-media-type" "Unsupported media type";
    /// The node cannot be drained, because no other node can take over its calls.
    NoSuccessor: CONFLICT "no-successor" "No successor";
    /// The ban would include a trusted peer.
    TrustedPeer: CONFLICT "trusted-peer" "Trusted peer";
    /// The ban list is full.
    TooManyBans: CONFLICT "too-many-bans" "Too many bans";
    /// The resource exists, and the request did not allow replacing it.
    AlreadyExists: CONFLICT "already-exists" "Already exists";
    /// The change conflicts with the current state, or exceeds a quota.
    ChangeRejected: CONFLICT "change-rejected" "Change rejected";
    /// The cluster cannot be initialized, because a member already has data or other settings.
    InitRejected: CONFLICT "init-rejected" "Initialization rejected";
    /// A key rotation is already in progress, or the new key cannot be stored.
    KeyRotationFailed: CONFLICT "key-rotation-failed" "Key rotation failed";
    /// The membership change is not possible now, for example because it would lose the quorum.
    MembershipChangeRejected: CONFLICT "membership-change-rejected" "Membership change rejected";
    /// The request conflicts with the cursor of a sink or consumer.
    CdrsHeld: CONFLICT "cdr-conflict" "CDR conflict";
    /// The resource cannot be removed, because others refer to it.
    InUse: CONFLICT "in-use" "Resource in use";
    /// The active configuration version is not the one named in `version`.
    ConfigChanged: CONFLICT "version-conflict" "Version conflict";
    /// The request would remove or shorten something. Repeat it with `yes=true`, and with the problem's `version` if it has one.
    ConfirmationRequired: CONFLICT "confirmation-required" "Confirmation required";
    /// The active configuration version must be confirmed or rolled back before the next change.
    AwaitingConfirmation: CONFLICT "unconfirmed-version" "Unconfirmed version";
    /// `If-Match` or `If-None-Match` does not hold.
    PreconditionFailed: PRECONDITION_FAILED "precondition-failed" "Precondition failed";
    /// A request with the same `Idempotency-Key` has started but has no response yet.
    RequestInProgress: CONFLICT "idempotency-in-progress" "Request in progress";
    /// A request with the same `Idempotency-Key` has completed, but its response was not stored.
    ResponseNotStored: CONFLICT "idempotency-response-not-stored" "Response not stored";
    /// The `Idempotency-Key` was already used for a different request.
    KeyReused: UNPROCESSABLE_ENTITY "idempotency-key-reused" "Idempotency key reused";
    /// CDRs after the cursor have been purged, or the cursor is beyond the end of the log.
    RecordsGone: GONE "cdrs-gone" "CDRs gone";
    /// The request body exceeds the size limit.
    BodyTooLarge: PAYLOAD_TOO_LARGE "body-too-large" "Body too large";
    /// The limits are invalid, or the named limit does not exist.
    InvalidLimits: UNPROCESSABLE_ENTITY "invalid-limits" "Invalid limits";
    /// The resulting configuration is invalid. Nothing was changed.
    InvalidConfig: UNPROCESSABLE_ENTITY "invalid-config" "Invalid configuration";
    /// The rate file cannot be parsed. Nothing was changed.
    InvalidDeck: UNPROCESSABLE_ENTITY "invalid-deck" "Invalid rate deck";
    /// A number, its target or a row of a number file is invalid. Nothing was changed.
    InvalidNumbers: UNPROCESSABLE_ENTITY "invalid-numbers" "Invalid numbers";
    /// A file of users or CDRs cannot be read, or has an invalid row. Nothing was changed.
    InvalidFile: UNPROCESSABLE_ENTITY "invalid-file" "Invalid file";
    /// The tenant may not present this caller ID.
    CallerIdRejected: UNPROCESSABLE_ENTITY "caller-id-rejected" "Caller ID rejected";
    /// The party has no route, is barred or is not registered, or the tenant is suspended.
    CallRejected: UNPROCESSABLE_ENTITY "call-rejected" "Call rejected";
    /// The tenant's balance or daily spend limit does not cover the call.
    InsufficientFunds: PAYMENT_REQUIRED "insufficient-funds" "Insufficient funds";
    /// The call has ended, or its state does not allow the request.
    CallConflict: CONFLICT "call-conflict" "Call conflict";
    /// A CPS limit, a concurrent call limit or overload control rejects the call. `Retry-After` gives the delay.
    CallLimited: TOO_MANY_REQUESTS "call-limited" "Call limited";
    /// A rate limit for API requests was exceeded. `Retry-After` gives the delay.
    TooManyRequests: TOO_MANY_REQUESTS "rate-limited" "Too many requests";
    /// The token or its tenant holds its share of the node's connections, requests or exports.
    QuotaExceeded: TOO_MANY_REQUESTS "quota-exceeded" "Quota exceeded";
    /// The request body did not arrive in time. Nothing was changed.
    BodyTimeout: REQUEST_TIMEOUT "body-timeout" "Body timeout";
    /// The node cannot read the requested data. Try another node.
    StateUnreadable: INTERNAL_SERVER_ERROR "storage-error" "Storage error";
    /// The node has no quorum, is overloaded or is shutting down. Retry, or try another node.
    Unavailable: SERVICE_UNAVAILABLE "unavailable" "Unavailable";
    /// The request did not finish in time. A change may still take effect.
    Timeout: GATEWAY_TIMEOUT "timeout" "Timeout";
    /// The change was proposed but not confirmed in time. It may still take effect.
    OutcomeUnknown: GATEWAY_TIMEOUT "outcome-unknown" "Outcome unknown";
}

/// The problem types that every change of the configuration can return.
#[derive(Debug)]
pub struct AnyConfigChange;

impl IntoResponses for AnyConfigChange {
    fn responses() -> BTreeMap<String, RefOr<Response>> {
        let mut responses = ConfigChanged::responses();
        responses.extend(PreconditionFailed::responses());
        responses.extend(ConfirmationRequired::responses());
        responses.extend(AwaitingConfirmation::responses());
        responses.extend(InUse::responses());
        responses.extend(ChangeRejected::responses());
        responses.extend(InvalidConfig::responses());
        responses
    }
}
