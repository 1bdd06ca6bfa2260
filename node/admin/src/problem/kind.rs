//! The kinds of problems: what stands in `type`, the status and the title, each declared once. A handler
//! names those that it may answer with among its `responses`.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use utoipa::IntoResponses;
use utoipa::openapi::{RefOr, Response};

use super::Problem;

macro_rules! problem_kinds {
    ($($kind:ident: $status:ident $slug:literal $title:literal;)+) => {$(
        #[doc = $title]
        pub(crate) struct $kind;

        impl $kind {
            /// What `type` ends with.
            pub(crate) const SLUG: &str = $slug;

            /// A problem of this kind: what happened this time, and what to do about it.
            pub(crate) fn problem(
                detail: impl Into<String>,
                next_step: impl Into<String>,
            ) -> Problem {
                Problem::new(StatusCode::$status, Self::SLUG, $title, detail.into(), next_step.into())
            }
        }

        /// The status and the slug, until [`crate::document`] has put those of one status together.
        impl IntoResponses for $kind {
            fn responses() -> BTreeMap<String, RefOr<Response>> {
                let key = format!("{} {}", StatusCode::$status.as_str(), $slug);
                BTreeMap::from([(key, Response::new($title).into())])
            }
        }
    )+};
}

problem_kinds! {
    BadRequest: BAD_REQUEST "bad-request" "Malformed request";
    TokenNeeded: UNAUTHORIZED "unauthorized" "Token needed";
    ForbiddenToWebPages: FORBIDDEN "cross-origin" "Not for web pages";
    RoleNeeded: FORBIDDEN "forbidden" "Not allowed";
    HttpsNeeded: FORBIDDEN "https-required" "HTTPS needed";
    NotFound: NOT_FOUND "not-found" "Not found";
    MethodNotAllowed: METHOD_NOT_ALLOWED "method-not-allowed" "Method not allowed";
    NoHeir: CONFLICT "no-successor" "Nobody to take over";
    TrustedPeer: CONFLICT "trusted-peer" "A trusted peer is never banned";
    TooManyBans: CONFLICT "too-many-bans" "Too many bans";
    ExistsAlready: CONFLICT "already-exists" "Exists already";
    ChangeRefused: CONFLICT "change-rejected" "Refused";
    KeyNotExchanged: CONFLICT "key-rotation-failed" "Key not exchanged";
    MembersNotChanged: CONFLICT "membership-change-rejected" "Members not changed";
    CdrsHeld: CONFLICT "cdr-conflict" "Not as things stand";
    StillNeeded: CONFLICT "in-use" "Still needed";
    ConfigChanged: CONFLICT "version-conflict" "Changed meanwhile";
    Lockout: CONFLICT "lockout" "This would cut you off";
    PreconditionFailed: PRECONDITION_FAILED "precondition-failed" "Changed meanwhile";
    KeyInUse: CONFLICT "idempotency-in-progress" "Begun already";
    AnswerNotKept: CONFLICT "idempotency-response-not-stored" "Answered already";
    KeyReused: UNPROCESSABLE_ENTITY "idempotency-key-reused" "Key of another request";
    RecordsGone: GONE "cdrs-gone" "Call detail records are missing";
    BodyTooLarge: PAYLOAD_TOO_LARGE "body-too-large" "Body too large";
    FaultyLimits: UNPROCESSABLE_ENTITY "invalid-limits" "Faulty limits";
    FaultyConfig: UNPROCESSABLE_ENTITY "invalid-config" "Faulty configuration";
    FaultyDeck: UNPROCESSABLE_ENTITY "invalid-deck" "Faulty rate deck";
    TooManyRequests: TOO_MANY_REQUESTS "rate-limited" "Too many requests";
    StateUnreadable: INTERNAL_SERVER_ERROR "storage-error" "State cannot be read";
    NotAvailable: SERVICE_UNAVAILABLE "unavailable" "Not available now";
    TookTooLong: GATEWAY_TIMEOUT "timeout" "Took too long";
    OutcomeUnknown: GATEWAY_TIMEOUT "outcome-unknown" "Outcome unknown";
}
