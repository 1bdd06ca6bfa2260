//! `GET /v1/certificates`: this node's certificates and their expiry.

use axum::Json;
use axum::extract::State;

use crate::view::{CertificateView, PageView};
use crate::{AdminOptions, Problem};

/// List this node's certificates, including their chains
#[utoipa::path(
    get, path = "/v1/certificates", operation_id = "listCertificates", tag = "node",
    responses(
        (status = 200, description = "All certificates, on one page", body = PageView<CertificateView>),
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<CertificateView>>, Problem> {
    let now = options.api.now();
    let all = options.api.certificates();
    let items = all.iter().map(|each| CertificateView::new(each, now)).collect();
    Ok(Json(PageView { items, next: None }))
}
