//! `POST /v1/route-tests`: explains how a call would be routed, without placing it.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound, RecordsGone};
use holdline_api::{Problem, RouteTargetView, RouteTestBody, RouteTestView, time};
use holdline_call::{TestedCall, USERS};
use holdline_control::{CdrQuery, ClusterApiError};
use holdline_model::{CallId, Cdr, CdrId, Name};
use holdline_sip::message::Uri;

use crate::AdminOptions;
use crate::params::{self, RequestBody};

/// Explain how a call would be routed, without placing it
#[utoipa::path(
    post, path = api::test_route::PATH, operation_id = "testRoute", tag = "configuration",
    request_body(content = RouteTestBody, example = json!({"to": "+4969123", "trunk": "carrier-a"})),
    responses((status = 200, description = "The routing decisions", body = RouteTestView), BadRequest, NotFound, RecordsGone),
)]
pub(crate) async fn test(
    State(options): State<AdminOptions>,
    RequestBody(body): RequestBody,
) -> Result<Json<RouteTestView>, Problem> {
    let body: RouteTestBody = serde_json::from_slice(&body).map_err(|error| {
        let detail = format!("invalid request body: {error}");
        BadRequest::problem(detail, "send, for example, {\"to\": \"+4969123\"}")
    })?;
    let old = match &body.cdr {
        Some(id) => Some(record(&options, id).await?),
        None => None,
    };
    let found = options.api.test_route(tested_call(body, old.as_ref())?).await?;
    let rejected = found
        .rejection
        .as_ref()
        .map(|cause| format!("rejected with {}: {}", cause.status, cause.text));
    let targets = found.targets.into_iter().map(|(target, headers)| RouteTargetView {
        trunk: target.trunk.to_string(),
        uri: target.uri,
        address: format!("{} {}", target.flow.transport.param(), target.flow.peer),
        headers,
    });
    Ok(Json(RouteTestView {
        config_version: found.version,
        steps: old.iter().map(describe_cdr).chain(found.steps).chain(rejected).collect(),
        targets: targets.collect(),
        limits: found.limits,
        status: found.rejection.map(|cause| cause.status),
    }))
}

fn tested_call(body: RouteTestBody, old: Option<&Cdr>) -> Result<TestedCall, Problem> {
    let (from, to) = old.map(Cdr::received).unzip();
    let to = body.to.as_deref().or(to).ok_or_else(|| {
        BadRequest::problem("the request does not specify a call", "set `to` or `cdr`")
    })?;
    let headers = body.headers.iter().map(|field| match field.split_once(':') {
        Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
        None => Err(BadRequest::problem(
            format!("\"{}\" is not a header field", params::shortened(field)),
            "use the form Name: value",
        )),
    });
    let name =
        |given: Option<String>, was: Option<&Name>| given.map(Name::from).or_else(|| was.cloned());
    Ok(TestedCall {
        from: uri(body.from.as_deref().or(from).unwrap_or("sip:anonymous@anonymous.invalid"))?,
        to: uri(to)?,
        trunk: name(body.trunk, old.map(|cdr| &cdr.trunk_in)).filter(|name| name.as_str() != USERS),
        tenant: name(body.tenant, old.map(|cdr| &cdr.tenant)).unwrap_or_else(|| "default".into()),
        headers: headers.collect::<Result<_, _>>()?,
        pop: name(body.pop, old.map(|cdr| &cdr.pop)),
        at: body
            .at
            .map(|at| params::time("at", &at))
            .transpose()?
            .or(old.map(|cdr| cdr.started_at)),
    })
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
            "use a number such as +4969123, or a SIP URI",
        )),
    }
}

async fn record(options: &AdminOptions, id: &str) -> Result<Cdr, Problem> {
    let found = if let Ok(call) = id.parse::<CallId>() {
        options.api.cdr_search().cdr_of(call).await?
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
    NotFound::problem(format!("CDR {id} does not exist"), "see holdline cdr list")
}

/// Describes how a past call was routed.
fn describe_cdr(cdr: &Cdr) -> String {
    let by = cdr
        .decision
        .as_ref()
        .map(|it| format!(" with configuration version {}", it.version))
        .unwrap_or_default();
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
