//! Versions in header fields: the API's and the program's on each answer, and deprecation (RFC 9745, RFC 8594).

use axum::extract::{MatchedPath, Request, State};
use axum::http::HeaderValue;
use axum::middleware::Next;
use axum::response::Response;

use super::Caller;

/// A path that is going to be removed.
#[derive(Debug)]
pub(super) struct DeprecatedPath {
    /// As the OpenAPI document has it.
    pub(super) path: &'static str,
    /// Since when, as `@` and seconds since 1970.
    since: &'static str,
    /// Until when it is served at least, as an HTTP date.
    sunset: &'static str,
    /// What to use instead, as a `Link`.
    successor: &'static str,
}

/// No path is deprecated today. `docs/api.md` promises a year between an entry here and the path's removal.
pub(super) const DEPRECATED: &[DeprecatedPath] = &[];

/// The number in the paths.
pub(super) const API: &str = "1";

pub(super) async fn tell(
    State(deprecated): State<&'static [DeprecatedPath]>,
    request: Request,
    next: Next,
) -> Response {
    let mut fields = vec![("holdline-api-version", API)];
    // Strangers do not learn which program runs here.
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
    async fn a_deprecated_path_says_since_when_until_when_and_what_follows() {
        const OLD: &[DeprecatedPath] = &[DeprecatedPath {
            path: "/old/{id}",
            since: "@1798761600",
            sunset: "Sat, 01 Jan 2028 00:00:00 GMT",
            successor: "</new>; rel=\"successor-version\"",
        }];
        let router = axum::Router::new().route("/old/{id}", get("")).route("/new", get(""));
        let router = router.layer(axum::middleware::from_fn_with_state(OLD, tell));
        for (path, is_old) in [("/old/7", true), ("/new", false)] {
            let request = Request::get(path).body(String::new()).unwrap();
            let answer = router.clone().oneshot(request).await.unwrap();
            let told =
                ["deprecation", "sunset", "link"].map(|it| answer.headers().contains_key(it));
            assert_eq!(told, [is_old; 3], "{path}");
            assert_eq!(answer.headers()["holdline-api-version"], "1");
        }
    }
}
