//! Extractors and parsers for request parameters. They reject with problems instead of axum's plain
//! text.

use std::str::FromStr;

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use holdline_api::kind::BadRequest;
use holdline_api::{Problem, time};
use holdline_model::{Aor, CallCriteria, CallId, Millis, NodeId, NumberPattern};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use super::{AdminOptions, guard};

/// A query string. Unknown and repeated keys are rejected.
#[derive(Debug)]
pub(super) struct QueryParams<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Problem> {
        match Query::try_from_uri(&parts.uri) {
            Ok(Query(params)) => Ok(Self(params)),
            Err(error) => {
                let detail = format!("invalid query string: {}", innermost(&error));
                Err(BadRequest::problem(
                    detail,
                    "see GET /v1/openapi.json for the endpoint's parameters",
                ))
            }
        }
    }
}

/// The named segments of a path.
#[derive(Debug)]
pub(super) struct PathParams<T>(pub(super) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for PathParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match Path::from_request_parts(parts, state).await {
            Ok(Path(params)) => Ok(Self(params)),
            Err(error) => {
                let detail = format!("invalid path: {}", error.body_text());
                Err(BadRequest::problem(detail, "percent-encode non-ASCII characters as UTF-8"))
            }
        }
    }
}

/// A complete request body within the size limit.
#[derive(Debug)]
pub(super) struct RequestBody(pub(super) Bytes);

impl FromRequest<AdminOptions> for RequestBody {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &AdminOptions) -> Result<Self, Problem> {
        Bytes::from_request(request, state).await.map(Self).map_err(|rejection| {
            if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE {
                return guard::too_large(state.limits.config_bytes);
            }
            BadRequest::problem(rejection.body_text(), "send the complete body")
        })
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct NodePath {
    /// The node id
    #[param(value_type = u64, minimum = 1, example = 2)]
    id: String,
}

impl NodePath {
    pub(super) fn node(&self) -> Result<NodeId, Problem> {
        parse("id", &self.id, "2")
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct CallPath {
    /// The call's id, or its Twilio Call SID
    #[param(pattern = "^([0-9a-f]{20}|CA[0-9a-f]{20}0{12})$", example = "000100c0ffee00000001")]
    id: String,
}

impl CallPath {
    pub(super) fn call(&self) -> Result<CallId, Problem> {
        let of_sid = holdline_twiml::twilio::parse_call_sid(&self.id);
        of_sid.map_or_else(|| parse("id", &self.id, "003f0123456789abcdef"), Ok)
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct UserPath {
    /// The user's address of record
    #[param(example = "alice@example.com")]
    id: String,
}

impl UserPath {
    pub(super) fn aor(&self) -> Result<Aor, Problem> {
        parse("id", &self.id, "alice@example.com")
    }
}

/// Parses the parameter `name`. `example` is shown in the error.
pub(super) fn parse<T>(name: &str, text: &str, example: &str) -> Result<T, Problem>
where
    T: FromStr<Err: std::fmt::Display>,
{
    text.parse().map_err(|error| {
        BadRequest::problem(
            format!("invalid {name} \"{}\": {error}", shortened(text)),
            format!("use the form {name}={example}"),
        )
    })
}

/// Parses a time: RFC 3339, a date, or Unix milliseconds.
pub(super) fn time(name: &str, text: &str) -> Result<Millis, Problem> {
    time::parse(text).ok_or_else(|| {
        BadRequest::problem(
            format!("{name} \"{}\" is not a time", shortened(text)),
            format!("use the form {name}=2026-11-23T00:00:00Z, {name}=2026-11-23 or {name}=1795392000000"),
        )
    })
}

/// Parses a phone number, or a prefix followed by `*`.
pub(super) fn number(name: &str, text: Option<&str>) -> Result<Option<NumberPattern>, Problem> {
    text.map(|text| parse(name, text, "%2B4930* (encode + as %2B)")).transpose()
}

/// Parses the filters that all call searches share.
pub(super) fn criteria(
    [phone, trunk, status, address]: [&Option<String>; 4],
) -> Result<CallCriteria, Problem> {
    Ok(CallCriteria {
        number: number("number", phone.as_deref())?,
        trunk: trunk.as_deref().map(Into::into),
        is_for_tenant: false,
        status: status.as_deref().map(|text| parse("status", text, "486")).transpose()?,
        address: address.as_deref().map(|text| parse("address", text, "192.0.2.7")).transpose()?,
    })
}

/// Parses a duration such as `30m` or `1h30m` into milliseconds.
pub(super) fn duration_ms(name: &str, text: &str) -> Result<u64, Problem> {
    time::seconds(text).map(|seconds| seconds.saturating_mul(1_000)).ok_or_else(|| {
        let detail = format!("invalid duration \"{}\" in {name}", shortened(text));
        BadRequest::problem(detail, "use a number with a unit, such as 30m, 36h or 90d")
    })
}

/// Parses a time range, given either as `since` (a duration back from `now`) or as `from` and `to`.
pub(super) fn time_range(
    now: Millis,
    since: Option<&str>,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(Option<Millis>, Option<Millis>), Problem> {
    let Some(since) = since else { return period(from, to) };
    if from.is_some() || to.is_some() {
        let detail = "since cannot be combined with from or to";
        return Err(BadRequest::problem(detail, "use either since, or from and to"));
    }
    Ok((Some(Millis(now.0.saturating_sub(duration_ms("since", since)?))), None))
}

/// Parses `from` (inclusive) and `to` (exclusive).
pub(super) fn period(
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(Option<Millis>, Option<Millis>), Problem> {
    let from = from.map(|text| time("from", text)).transpose()?;
    let to = to.map(|text| time("to", text)).transpose()?;
    match (from, to) {
        (Some(from), Some(to)) if from >= to => Err(BadRequest::problem(
            format!("from ({from}) is not before to ({to})"),
            "swap them; to is exclusive",
        )),
        period => Ok(period),
    }
}

/// Validates the page size, and applies the default.
pub(super) fn limit(limit: Option<usize>) -> Result<usize, Problem> {
    match limit {
        None => Ok(DEFAULT_PAGE),
        Some(limit) if (1..=MAX_PAGE).contains(&limit) => Ok(limit),
        Some(limit) => Err(BadRequest::problem(
            format!("limit {limit} is out of range"),
            format!("use 1 to {MAX_PAGE}, and continue with cursor"),
        )),
    }
}

/// Truncates client input for use in an error message.
pub(super) fn shortened(text: &str) -> String {
    text.chars().take(64).collect()
}

/// Returns the root cause of an error, which is the part that the client can act on.
fn innermost(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

const DEFAULT_PAGE: usize = 100;

/// The maximum page size.
pub(super) const MAX_PAGE: usize = 1000;
