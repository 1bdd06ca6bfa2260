//! Audit logging of requests.
//!
//! Invariants: a change starts only after its intent is in the audit log, and personal data is sent
//! only after the read has been spooled. Request bodies and headers are never recorded. Placing a
//! call is the exception: its CDR is its record.
//!
//! A phone number that a client searches for is shortened, because an erasure cannot edit the log.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::kind::{BadRequest, Unavailable};
use holdline_api::{AuditRule, Problem};
use holdline_control::{AuditTrail, Control};
use holdline_model::CallId;
use holdline_model::access::{AuditEvent, AuditKind};
use holdline_runtime::clock::Clock;

use super::Caller;
use crate::connection::RequestSource;
use crate::request_span::RequestId;
use crate::token::PREFIX;

#[derive(Clone, Debug)]
pub(super) struct Auditor {
    trail: Arc<AuditTrail>,
    clock: Clock,
}

impl Auditor {
    pub(super) fn new(control: &Control) -> Self {
        Self { trail: Arc::clone(&control.audit), clock: control.replica.clock.clone() }
    }

    /// Builds the event for a request, without its result.
    pub(super) fn event(&self, request: &Request, caller: Option<&Caller>) -> AuditEvent {
        let uri = request.uri();
        let is_read = request.method() == Method::GET;
        let path = if is_read { without_number(uri.path()) } else { uri.path().to_owned() };
        let target = if caller.is_some() { redacted(&path, uri) } else { path };
        let action = format!("{} {target}", request.method());
        let id = request.extensions().get().copied();
        self.action(&action, id, RequestSource::of(request.extensions()), caller)
    }

    /// Builds the event for any action, without its result.
    pub(super) fn action(
        &self,
        action: &str,
        id: Option<RequestId>,
        source: Option<IpAddr>,
        caller: Option<&Caller>,
    ) -> AuditEvent {
        let at = self.clock.utc();
        let tenant = caller.and_then(|caller| caller.tenant.as_deref());
        AuditEvent {
            at,
            request: id.map(|id| id.0).or_else(|| getrandom::u64().ok()).unwrap_or(at.0),
            actor: caller.map(|caller| caller.name.to_string()).unwrap_or_default(),
            tenant: tenant.unwrap_or_default().to_owned(),
            role: caller.map(|caller| caller.role),
            source: source.map(|source| source.to_canonical().to_string()).unwrap_or_default(),
            action: line(action),
            count: 1,
            ..AuditEvent::default()
        }
    }

    /// Audits a rejected request and returns the problem as the response.
    pub(super) async fn reject(&self, event: AuditEvent, problem: Problem) -> Response {
        self.record_rejection(event, &problem).await;
        problem.into_response()
    }

    pub(super) async fn record_rejection(&self, event: AuditEvent, problem: &Problem) {
        let status = Some(problem.status);
        let details = vec![line(&problem.detail)];
        let rejection = AuditEvent { kind: AuditKind::Rejection, status, details, ..event };
        let _counted = self.trail.record(rejection).await;
    }

    /// Runs an authorized request and audits it according to its rule.
    pub(super) async fn run(
        &self,
        caller: Caller,
        rule: AuditRule,
        mut request: Request,
        next: Next,
    ) -> Response {
        let event = self.event(&request, Some(&caller));
        request.extensions_mut().insert(caller.clone());
        match rule {
            AuditRule::Never => next.run(request).await,
            AuditRule::Cdr => {
                let response = next.run(request).await;
                if response.status() == StatusCode::FORBIDDEN {
                    let kind = AuditKind::Rejection;
                    let status = Some(response.status().as_u16());
                    let _counted = self.trail.record(AuditEvent { kind, status, ..event }).await;
                }
                response
            }
            // Otherwise a client could pad the query to push its real parameters out of the audit
            // entry.
            _ if request.uri().query().is_some() && request.uri().to_string().len() > URI_BYTES => {
                let detail =
                    format!("the path and query exceed the {URI_BYTES} bytes that can be audited");
                self.reject(event, BadRequest::problem(detail, "shorten the query")).await
            }
            AuditRule::Read => {
                let response = next.run(request).await;
                let is_rejected = response.status() == StatusCode::FORBIDDEN;
                let kind = if is_rejected { AuditKind::Rejection } else { AuditKind::Read };
                let status = Some(response.status().as_u16());
                match self.trail.record(AuditEvent { kind, status, ..event }).await {
                    Err(error) if !is_rejected => unrecorded("shown", &error),
                    Ok(()) | Err(_) => response,
                }
            }
            AuditRule::Change | AuditRule::Urgent => {
                if let Err(error) = self.trail.record(event.clone()).await {
                    return unrecorded("changed", &error);
                }
                let committed =
                    if rule == AuditRule::Change { self.trail.committed().await } else { Ok(()) };
                let response = match committed {
                    Ok(()) => next.run(request).await,
                    Err(error) => unrecorded("changed", &error),
                };
                let changes = caller.take_changes();
                let status = response.status().as_u16();
                self.record_result(event.clone(), status, bounded(&changes.lines)).await;
                // The log ignores an event whose request and status repeat an earlier one's.
                for (lines, part) in changes.continued.iter().zip(1..) {
                    let request = event.request.wrapping_add(part);
                    let continued = AuditEvent { request, ..event.clone() };
                    self.record_result(continued, status, bounded(lines)).await;
                }
                response
            }
        }
    }

    /// Runs a change that is not a request to the API. Commits its intent first, and then logs the
    /// result.
    pub(super) async fn change(
        &self,
        event: AuditEvent,
        details: Vec<String>,
        change: impl Future<Output = Result<u64, Problem>>,
    ) -> Result<(), Problem> {
        self.trail.record(event.clone()).await?;
        self.trail.committed().await?;
        let outcome = change.await;
        let status = outcome.as_ref().map_or_else(|problem| problem.status, |_| 200);
        self.record_result(event, status, details).await;
        outcome.map(drop)
    }

    async fn record_result(&self, intent: AuditEvent, status: u16, details: Vec<String>) {
        let result = AuditEvent { at: self.clock.utc(), status: Some(status), details, ..intent };
        // The change has happened and its intent is logged, so failing to log the result does not
        // fail the request.
        let _counted = self.trail.record(result).await;
    }
}

fn unrecorded(done: &str, cause: &dyn std::fmt::Display) -> Response {
    Unavailable::problem(
        format!("nothing was {done} because the audit log cannot be written: {cause}"),
        "check GET /v1/cluster/health for members that are down, and restore quorum",
    )
    .into_response()
}

/// Returns the path and query with secret-looking values removed. No parameter takes a secret, but
/// a client may send one by mistake.
fn redacted(path: &str, uri: &Uri) -> String {
    let Some(query) = uri.query().filter(|query| !query.is_empty()) else {
        return path.to_owned();
    };
    let is_secret = |key: &str| SECRETS.iter().any(|word| key.to_lowercase().contains(word));
    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((key, _)) if is_secret(key) => format!("{key}=..."),
        Some((key, value)) if SEARCHES.contains(&key) => {
            format!("{key}={}", shortened_number(value))
        }
        Some(_) | None => pair.to_owned(),
    });
    format!("{path}?{}", pairs.collect::<Vec<_>>().join("&"))
}

/// Returns a path in which a segment that can be a phone number is shortened.
fn without_number(path: &str) -> String {
    let mut segments: Vec<_> = path.split('/').map(str::to_owned).collect();
    if let [_, _, list, id, ..] = segments.as_mut_slice()
        && LISTS_BY_NUMBER.contains(&list.as_str())
        && id.parse::<CallId>().is_err()
    {
        *id = shortened_number(id);
    }
    segments.join("/")
}

fn shortened_number(value: &str) -> String {
    let is_number = value.bytes().filter(u8::is_ascii_digit).count() >= MIN_NUMBER_DIGITS;
    if is_number { format!("{value:.6}...") } else { value.to_owned() }
}

/// Returns `text` as one line of bounded length, without control characters or token secrets.
pub(crate) fn line(text: &str) -> String {
    let mut parts = text[..text.floor_char_boundary(LINE_BYTES)].split(PREFIX);
    let mut line = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|digit: char| digit.is_ascii_hexdigit());
        // Fewer than 16 hex digits after the prefix are part of a name, not a secret.
        line.extend(if part.len() - rest.len() < 16 {
            [PREFIX, "", part]
        } else {
            [PREFIX, "...", rest]
        });
    }
    line.replace(char::is_control, " ")
}

/// Returns the lines that fit into one event, followed by a count of those omitted.
fn bounded(lines: &[String]) -> Vec<String> {
    let mut bytes = 2 * LINE_BYTES;
    let fitting = lines.iter().map(|text| line(text)).take_while(|line| {
        bytes += line.len() + 1;
        bytes as u64 <= AuditEvent::MAX_BYTES
    });
    let mut kept: Vec<_> = fitting.collect();
    if kept.len() < lines.len() {
        kept.push(format!("and {} more", lines.len() - kept.len()));
    }
    kept
}

const LINE_BYTES: usize = 1024;
/// The longest audited URI: with the method in front it fits into [`LINE_BYTES`].
const URI_BYTES: usize = 1000;
const SECRETS: [&str; 5] = ["token", "password", "secret", "auth", "ha1"];

/// The query parameters and the lists in which a client can name a phone number.
const SEARCHES: [&str; 9] =
    ["number", "search", "caller", "callee", "call_id", "user", "q", "From", "To"];
const LISTS_BY_NUMBER: [&str; 4] = ["traces", "numbers", "users", "registrations"];
const MIN_NUMBER_DIGITS: usize = 7;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_event_is_within_the_limit_that_apply_accepts() {
        let name = "n".repeat(64);
        let long = "€\u{1b}hlt_".repeat(999);
        let event = AuditEvent {
            actor: name.clone(),
            tenant: name.clone(),
            source: name,
            action: line(&long),
            details: bounded(&[vec![long; 9], vec![String::new(); 20_000]].concat()),
            ..AuditEvent::default()
        };
        assert!(event.bytes() <= AuditEvent::MAX_BYTES && !event.action.contains('\u{1b}'));
        assert!(event.details.last().unwrap().ends_with(" more"));
    }
}
