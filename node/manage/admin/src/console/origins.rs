//! Origin policy (RFC 6454): which pages may send requests to this node (CORS), and to which nodes
//! its pages may fail over. Both are limited to the cluster's members.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use holdline_api::console::problem;
use holdline_config::SecureUrl;
use holdline_control::ClusterMonitor;
use holdline_model::NodeAddress;

use crate::auth::browser::is_address_or_localhost;
use crate::connection::ClientConnection;

pub(super) struct Origins {
    /// If empty, the members' admin addresses are used.
    pub(super) urls: Vec<SecureUrl>,
    pub(super) cluster: Arc<ClusterMonitor>,
}

impl Origins {
    /// Returns the origins that a page may fail over to. The list is empty if this node was reached
    /// through a tunnel or proxy, because the members' addresses may then belong to other hosts on
    /// the browser's network.
    pub(super) fn fallbacks(&self, headers: &HeaderMap) -> Vec<String> {
        let members = self.members();
        if members.iter().any(|origin| is_same_origin(origin, headers)) {
            members
        } else {
            Vec::new()
        }
    }

    fn members(&self) -> Vec<String> {
        if !self.urls.is_empty() {
            return self.urls.iter().map(|url| url.origin().to_owned()).collect();
        }
        let members = self.cluster.status_without_calls().members;
        let records = members.iter().filter_map(|member| member.record.as_ref());
        records.flat_map(|record| of_member(record.admin, &record.rpc)).collect()
    }
}

/// Returns a member's origins. There are none for an IPv6 address, which a CSP cannot express, or
/// for the loopback address of a remote host.
fn of_member(admin: SocketAddr, rpc: &NodeAddress) -> Vec<String> {
    let admin = rpc.of_service(admin);
    if admin.socket().is_some_and(|socket| socket.is_ipv6())
        || admin.is_loopback() && !rpc.is_loopback()
    {
        return Vec::new();
    }
    let urls = ["https", "http"].map(|scheme| SecureUrl::try_from(format!("{scheme}://{admin}")));
    urls.iter().flatten().map(|url| url.origin().to_owned()).collect()
}

/// Middleware for all console routes: redirects to HTTPS, enforces CORS and adds security headers.
pub(super) async fn guard(
    State(origins): State<Arc<Origins>>,
    connection: ClientConnection,
    request: Request,
    next: Next,
) -> Response {
    let origin = request.headers().get(header::ORIGIN).cloned();
    let is_allowed = match origin.as_ref().map(|origin| origin.to_str().unwrap_or_default()) {
        Some(origin) if !is_same_origin(origin, request.headers()) || may_be_rebound(origin) => {
            origins.members().iter().any(|member| member == origin)
        }
        Some(_) | None => true,
    };
    let mut response = if connection.is_exposed() {
        Redirect::to(&format!("https://{}/console/", host(request.headers()))).into_response()
    } else if !is_allowed {
        let next_step =
            "open the console at a member's address, or add this URL to admin.console_urls";
        problem(
            StatusCode::FORBIDDEN,
            "the page's origin is not a member of this cluster",
            next_step,
        )
        .into_response()
    } else if request.method() == Method::OPTIONS {
        (StatusCode::NO_CONTENT, PREFLIGHT).into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    if let Some(origin) = origin.filter(|_| is_allowed) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    for (name, value) in ALWAYS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let nothing = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(nothing);
    response
}

fn is_same_origin(origin: &str, headers: &HeaderMap) -> bool {
    origin.split_once("://").is_some_and(|(_, authority)| authority == host(headers))
}

/// Returns whether the origin could be a foreign page whose host name now resolves to this node.
/// Over HTTPS, the node's certificate would not match that name.
fn may_be_rebound(origin: &str) -> bool {
    origin.strip_prefix("http://").is_some_and(|authority| !is_address_or_localhost(authority))
}

fn host(headers: &HeaderMap) -> &str {
    headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

const PREFLIGHT: [(&str, &str); 2] = [
    ("access-control-allow-headers", "authorization, last-event-id"),
    ("access-control-max-age", "60"),
];

const ALWAYS: [(&str, &str); 6] = [
    // An idle connection would use up the admin port's connection quota.
    ("connection", "close"),
    ("cache-control", "no-store"),
    ("referrer-policy", "strict-origin"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-opener-policy", "same-origin"),
    // Otherwise nginx buffers the events.
    ("x-accel-buffering", "no"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_token_is_sent_in_plaintext_or_to_the_browsers_own_host() {
        let of = |admin: &str| of_member(admin.parse().unwrap(), &"10.0.0.2:7060".parse().unwrap());
        assert_eq!(of("0.0.0.0:8060"), ["https://10.0.0.2:8060"]);
        assert!(of("127.0.0.1:8060").is_empty());
        for url in [
            "http://idp.example",
            "http://localhost:1@idp.example",
            "javascript://a",
            "https://a; b",
        ] {
            assert!(SecureUrl::try_from(url.to_owned()).is_err(), "{url}");
        }
    }
}
