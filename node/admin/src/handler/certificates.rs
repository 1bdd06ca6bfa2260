//! `GET /v1/certificates`: this node's certificates and their expiry.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::{CertificateView, PageView, Problem, time};
use holdline_control::NodeCertificate;
use holdline_model::Millis;

use crate::AdminOptions;

/// List this node's certificates, including their chains
#[utoipa::path(
    get, path = api::list_certificates::PATH, operation_id = "listCertificates", tag = "node",
    responses(
        (status = 200, description = "All certificates, on one page", body = PageView<CertificateView>),
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<CertificateView>>, Problem> {
    let now = options.api.now();
    let all = options.api.certificates();
    let items = all.iter().map(|each| view(each, now)).collect();
    Ok(Json(PageView { items, next: None }))
}

/// Returns the view of a certificate at time `now`.
fn view(certificate: &NodeCertificate, now: Millis) -> CertificateView {
    let NodeCertificate { path, trunk, contents } = certificate;
    let not_after = Millis::from(contents.not_after);
    CertificateView {
        file: path.display().to_string(),
        trunk: trunk.clone(),
        subject: contents.subject.clone(),
        issuer: contents.issuer.clone(),
        names: contents.names.clone(),
        sip_domains: contents.sip_domains.clone(),
        not_after: time::format(not_after),
        days_left: days_left(certificate, now),
    }
}

/// Returns the days until a certificate expires, rounded down.
fn days_left(certificate: &NodeCertificate, now: Millis) -> i64 {
    let end = i64::try_from(certificate.contents.not_after.as_millis()).unwrap_or(i64::MAX);
    end.saturating_sub(i64::try_from(now.0).unwrap_or(i64::MAX)).div_euclid(DAY_MS)
}

const DAY_MS: i64 = 86_400_000;
