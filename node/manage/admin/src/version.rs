//! Response headers for the API version and the Holdline version.

use axum::extract::Request;
use axum::http::HeaderValue;
use axum::middleware::Next;
use axum::response::Response;

use super::Caller;

/// The API version, as in `/v1`.
pub(super) const API: &str = "1";

pub(super) async fn add_headers(request: Request, next: Next) -> Response {
    let is_authenticated = request.extensions().get::<Caller>().is_some();
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.append("holdline-api-version", HeaderValue::from_static(API));
    // The software version is not disclosed to unauthenticated clients.
    if is_authenticated {
        headers.append("holdline-version", HeaderValue::from_static(env!("CARGO_PKG_VERSION")));
    }
    response
}
