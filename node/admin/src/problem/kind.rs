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
    BadRequest: BAD_REQUEST "malformed" "Malformed request";
    TokenNeeded: UNAUTHORIZED "unauthorized" "Token needed";
    ForbiddenToWebPages: FORBIDDEN "web-page" "Not for web pages";
    RoleNeeded: FORBIDDEN "role" "Not allowed";
    HttpsNeeded: FORBIDDEN "https" "HTTPS needed";
    NotFound: NOT_FOUND "not-found" "Not found";
    MethodNotAllowed: METHOD_NOT_ALLOWED "method" "Method not allowed";
    NoHeir: CONFLICT "no-heir" "Nobody to take over";
    TrustedPeer: CONFLICT "protected" "A trusted peer is never banned";
    TooManyBans: CONFLICT "full" "Too many bans";
    ExistsAlready: CONFLICT "exists" "Exists already";
    ChangeRefused: CONFLICT "refused" "Refused";
    KeyNotExchanged: CONFLICT "key" "Key not exchanged";
    MembersNotChanged: CONFLICT "members" "Members not changed";
    CdrsHeld: CONFLICT "cdr-retention" "Not as things stand";
    StillNeeded: CONFLICT "needed" "Still needed";
    ConfigChanged: CONFLICT "config-version" "Changed meanwhile";
    Lockout: CONFLICT "lockout" "This would cut you off";
    PreconditionFailed: PRECONDITION_FAILED "precondition" "Changed meanwhile";
    KeyInUse: CONFLICT "idempotency-in-use" "Begun already";
    AnswerNotKept: CONFLICT "idempotency-answered" "Answered already";
    KeyReused: UNPROCESSABLE_ENTITY "idempotency-reused" "Key of another request";
    RecordsGone: GONE "records-gone" "Call detail records are missing";
    BodyTooLarge: PAYLOAD_TOO_LARGE "too-large" "Body too large";
    FaultyLimits: UNPROCESSABLE_ENTITY "limits-fault" "Faulty limits";
    FaultyConfig: UNPROCESSABLE_ENTITY "config-fault" "Faulty configuration";
    FaultyDeck: UNPROCESSABLE_ENTITY "deck-fault" "Faulty rate deck";
    TooManyRequests: TOO_MANY_REQUESTS "limited" "Too many requests";
    StateUnreadable: INTERNAL_SERVER_ERROR "unreadable" "State cannot be read";
    NotAvailable: SERVICE_UNAVAILABLE "unavailable" "Not available now";
    TookTooLong: GATEWAY_TIMEOUT "timeout" "Took too long";
    OutcomeUnknown: GATEWAY_TIMEOUT "undecided" "Outcome unknown";
}
