//! Response headers for the API version, the Holdline version and deprecation (RFC 9745, RFC 8594).

use axum::extract::{MatchedPath, Request, State};
use axum::http::HeaderValue;
use axum::middleware::Next;
use axum::response::Response;

use super::Caller;

/// A path that is scheduled for removal.
#[derive(Debug)]
pub(super) struct DeprecatedPath {
    /// The template from the OpenAPI document.
    pub(super) path: &'static str,
    /// The `Deprecation` value: `@` followed by Unix seconds.
    since: &'static str,
    /// The `Sunset` value: the earliest removal, as an HTTP date.
    sunset: &'static str,
    /// The `Link` value that points to the replacement.
    successor: &'static str,
}

/// The deprecated paths. The API reference promises a year between an entry here and the path's
/// removal.
pub(super) const DEPRECATED: &[DeprecatedPath] = &[];

/// The API version, as in `/v1`.
pub(super) const API: &str = "1";

pub(super) async fn add_headers(
    State(deprecated): State<&'static [DeprecatedPath]>,
    request: Request,
    next: Next,
) -> Response {
    let mut fields = vec![("holdline-api-version", API)];
    // The software version is not disclosed to unauthenticated clients.
    if request.extensions().get::<Caller>().is_some() {
        fields.push(("holdline-version", env!("CARGO_PKG_VERSION")));
    }
    let path = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    if let Some(old) = deprecated.iter().find(|old| Some(old.path) == path) {
        fields.extend([
            ("deprecation", old.since),
            ("sunset", old.sunset),
            ("link", old.successor),
        ]);
    }
    let mut response = next.run(request).await;
    for (name, value) in fields {
        response.headers_mut().append(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn a_deprecated_path_has_deprecation_sunset_and_link_headers() {
        const OLD: &[DeprecatedPath] = &[DeprecatedPath {
            path: "/old/{id}",
            since: "@1798761600",
            sunset: "Sat, 01 Jan 2028 00:00:00 GMT",
            successor: "</new>; rel=\"successor-version\"",
        }];
        let router = axum::Router::new().route("/old/{id}", get("")).route("/new", get(""));
        let router = router.layer(axum::middleware::from_fn_with_state(OLD, add_headers));
        for (path, is_old) in [("/old/7", true), ("/new", false)] {
            let request = Request::get(path).body(String::new()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            let output =
                ["deprecation", "sunset", "link"].map(|name| response.headers().contains_key(name));
            assert_eq!(output, [is_old; 3], "{path}");
            assert_eq!(response.headers()["holdline-api-version"], "1");
        }
    }
}
