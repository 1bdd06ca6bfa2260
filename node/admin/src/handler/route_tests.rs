//! `POST /v1/route-tests`: where a call would go, and why. None is placed.

use axum::Json;
use axum::extract::State;
use holdline_call::{TestedCall, USERS};
use holdline_model::{CallId, Cdr, CdrId, Name};
use holdline_sip::message::Uri;
use holdline_storage::CdrQuery;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster_api::ClusterApiError;
use crate::params::{self, RequestBody};
use crate::problem::kind::{BadRequest, NotFound, RecordsGone};
use crate::view::time;
use crate::{AdminOptions, Problem};

/// A call that nobody places. It needs `to` or `record`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteTestBody {
    /// The number that is dialled, or a SIP URI.
    pub to: Option<String>,
    /// The calling number, or a SIP URI; without it, the caller is anonymous.
    pub from: Option<String>,
    /// The trunk that it comes from; without it, it is a user's.
    pub trunk: Option<String>,
    /// Whose it is, if neither a trunk nor a known user says so.
    pub tenant: Option<String>,
    /// The PoP that it comes in at; without it, that of the node that is asked.
    pub pop: Option<String>,
    /// When it comes (RFC 3339); without it, now.
    pub at: Option<String>,
    /// Further header fields of its INVITE, each `Name: value`.
    #[serde(default)]
    pub headers: Vec<String>,
    /// The id of a CDR, or of its call: what is not given is as it was then.
    pub cdr: Option<String>,
}

/// What would become of it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RouteTestView {
    /// The version of the configuration that decided.
    pub config_version: u64,
    /// What was decided, in order, a sentence each.
    pub steps: Vec<String>,
    /// Where it would be sent, in the order of trying; empty if it would be refused.
    pub targets: Vec<RouteTargetView>,
    /// The limits that would be asked.
    pub limits: Vec<String>,
    /// The status that it would be refused with; the last step says why.
    pub status: Option<u16>,
}

/// A target of a call that nobody places.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RouteTargetView {
    /// The trunk.
    pub trunk: String,
    /// The Request-URI.
    pub uri: String,
    /// Where it goes, with its transport.
    pub address: String,
    /// The header fields as they would leave, without Via, Call-ID, CSeq and tags.
    pub headers: Vec<String>,
}

/// Where a call would go, and why; none is placed
#[utoipa::path(
    post, path = "/v1/route-tests", operation_id = "testRoute", tag = "configuration",
    request_body(content = RouteTestBody, example = json!({"to": "+4969123", "trunk": "carrier-a"})),
    responses((status = 200, description = "What was decided", body = RouteTestView), BadRequest, NotFound, RecordsGone),
)]
pub(crate) async fn test(
    State(options): State<AdminOptions>,
    RequestBody(body): RequestBody,
) -> Result<Json<RouteTestView>, Problem> {
    let body: RouteTestBody = serde_json::from_slice(&body).map_err(|error| {
        let detail = format!("the body names no call: {error}");
        BadRequest::problem(detail, "send, for example, {\"to\": \"+4969123\"}")
    })?;
    let old = match &body.cdr {
        Some(id) => Some(record(&options, id).await?),
        None => None,
    };
    let found = options.api.test_route(body.call(old.as_ref())?).await?;
    let refused = found
        .refusal
        .as_ref()
        .map(|cause| format!("refused with {}: {}", cause.status, cause.text));
    let targets = found.targets.into_iter().map(|(target, headers)| RouteTargetView {
        trunk: target.trunk.to_string(),
        uri: target.uri,
        address: format!("{} {}", target.hop.transport.param(), target.hop.peer),
        headers,
    });
    Ok(Json(RouteTestView {
        config_version: found.version,
        steps: old.iter().map(then).chain(found.steps).chain(refused).collect(),
        targets: targets.collect(),
        limits: found.limits,
        status: found.refusal.map(|cause| cause.status),
    }))
}

impl RouteTestBody {
    fn call(self, old: Option<&Cdr>) -> Result<TestedCall, Problem> {
        let (from, to) = old.map(Cdr::received).unzip();
        let to = self.to.as_deref().or(to).ok_or_else(|| {
            BadRequest::problem("the body names no call", "set `to` or `cdr`")
        })?;
        let headers = self.headers.iter().map(|field| match field.split_once(':') {
            Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
            None => Err(BadRequest::problem(
                format!("\"{}\" is no header field", params::shortened(field)),
                "write Name: value",
            )),
        });
        let name = |given: Option<String>, was: Option<&Name>| {
            given.map(Name::from).or_else(|| was.cloned())
        };
        Ok(TestedCall {
            from: uri(self.from.as_deref().or(from).unwrap_or("sip:anonymous@anonymous.invalid"))?,
            to: uri(to)?,
            trunk: name(self.trunk, old.map(|cdr| &cdr.trunk_in))
                .filter(|name| name.as_str() != USERS),
            tenant: name(self.tenant, old.map(|cdr| &cdr.tenant))
                .unwrap_or_else(|| "default".into()),
            headers: headers.collect::<Result<_, _>>()?,
            pop: name(self.pop, old.map(|cdr| &cdr.pop)),
            at: self
                .at
                .map(|at| params::time("at", &at))
                .transpose()?
                .or(old.map(|cdr| cdr.started_at)),
        })
    }
}

fn uri(text: &str) -> Result<String, Problem> {
    let uri = match text.find([':', '@']).map(|at| text[at..].starts_with(':')) {
        Some(true) => text.to_owned(),
        Some(false) => format!("sip:{text}"),
        None => format!("sip:{}{}", text.replace(' ', ""), TestedCall::HERE),
    };
    match Uri::parse(&uri) {
        Ok(_) => Ok(uri),
        Err(error) => Err(BadRequest::problem(
            format!("\"{}\": {error}", params::shortened(text)),
            "write a number, such as +4969123, or a SIP URI",
        )),
    }
}

async fn record(options: &AdminOptions, id: &str) -> Result<Cdr, Problem> {
    let found = if let Ok(call) = id.parse::<CallId>() {
        options.api.cdr_of(call).await?
    } else {
        let id: CdrId = params::parse("cdr", id, "1234.0")?;
        let after = match id.position.checked_sub(1) {
            Some(position) => CdrId { position, ..id },
            None => CdrId { index: id.index.saturating_sub(1), position: u32::MAX },
        };
        let query = CdrQuery { after: Some(after), limit: 1, ..CdrQuery::default() };
        match options.api.cdrs(&query).await {
            Err(ClusterApiError::BeyondRecords(..)) => None,
            page => page?.items.into_iter().find(|cdr| cdr.id == id),
        }
    };
    found.ok_or_else(|| no_record(id))
}

fn no_record(id: &str) -> Problem {
    NotFound::problem(format!("there is no record {id}"), "see holdline cdr list")
}

/// What became of an old call.
fn then(cdr: &Cdr) -> String {
    let by =
        cdr.decision.as_ref().map(|it| format!(" by version {}", it.version)).unwrap_or_default();
    format!(
        "at {} the call from {} to {} went to {}{by} ({} {}); today:",
        time::format(cdr.started_at),
        cdr.caller(),
        cdr.callee(),
        cdr.trunk_out.as_deref().unwrap_or("no trunk"),
        cdr.cause.status,
        cdr.cause.text
    )
}
