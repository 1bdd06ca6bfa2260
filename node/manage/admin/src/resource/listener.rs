//! The SIP listeners of all nodes, and the TLS certificates of this one.

use std::sync::Arc;

use holdline_api::{CertificateView, ListenerApi, ListenerView, PageView, Problem, time};
use holdline_control::{Control, Listeners, NodeCertificate};
use holdline_model::Millis;
use holdline_runtime::clock::Clock;

use crate::dispatch::Context;

pub(super) struct SipListeners {
    listeners: Arc<Listeners>,
    clock: Clock,
}

impl ListenerApi<Context> for SipListeners {
    async fn list_listeners(&self, _: &Context) -> Result<PageView<ListenerView>, Problem> {
        let items = self.listeners.status().iter().map(ListenerView::from).collect();
        Ok(PageView { items, next: None })
    }

    async fn list_certificates(&self, _: &Context) -> Result<PageView<CertificateView>, Problem> {
        let now = self.clock.utc();
        let certificates = self.listeners.certificates();
        let items =
            certificates.iter().map(|certificate| certificate_view(certificate, now)).collect();
        Ok(PageView { items, next: None })
    }
}

impl SipListeners {
    pub(super) fn new(control: &Control) -> Self {
        Self { listeners: Arc::clone(&control.listeners), clock: control.replica.clock.clone() }
    }
}

/// Returns the view of a certificate at time `now`.
fn certificate_view(certificate: &NodeCertificate, now: Millis) -> CertificateView {
    let NodeCertificate { path, trunk, contents } = certificate;
    let not_after = Millis::from(contents.not_after);
    CertificateView {
        file: path.display().to_string(),
        trunk: trunk.as_deref().map(Into::into),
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
