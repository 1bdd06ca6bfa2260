//! Probes, metrics, SIP listeners and TLS certificates.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::{Raw, declare};
use crate::enums;
use crate::page::PageView;
use crate::time::Timestamp;

declare! {
    list_certificates() -> PageView<CertificateView>:
        GET "/v1/certificates", VIEWER, AllTenants, Never;
    list_listeners() -> PageView<ListenerView>: GET "/v1/listeners", VIEWER, AllTenants, Never;
    // The probes need no token.
    livez() -> Raw: GET "/livez", ANY, OwnTenant, Never;
    readyz() ?ReadyQuery -> Raw: GET "/readyz", ANY, OwnTenant, Never;
    metrics() -> Raw: GET "/metrics", VIEWER, AllTenants, Never;
    openapi() -> Value: GET "/v1/openapi.json", ANY, OwnTenant, Never;
}

/// A certificate loaded by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateView {
    /// The file that it was loaded from.
    pub file: String,
    /// The trunk that it is presented to; `null` for the listeners' default certificate.
    pub trunk: Option<String>,
    /// The subject.
    pub subject: String,
    /// The issuer.
    pub issuer: String,
    /// The DNS names and IP addresses that it is valid for.
    pub names: Vec<String>,
    /// The domains of its SIP URIs. If there are any, the DNS names are ignored (RFC 5922).
    pub sip_domains: Vec<String>,
    /// When the certificate expires.
    pub not_after: Timestamp,
    /// Whole days until expiry; negative if it has expired.
    pub days_left: i64,
}

/// A SIP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListenerView {
    /// The bound address.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// The address advertised to peers, if it differs.
    #[schema(value_type = Option<String>)]
    pub advertised: Option<SocketAddr>,
    /// The host name in our Contact, if there is one.
    pub contact_host: Option<String>,
    /// `udp`, `tcp`, `tls`, `ws` or `wss`.
    #[schema(value_type = enums::SipTransport)]
    pub transport: String,
    /// The node that normally holds the address.
    pub preferred_owner: u64,
    /// The node that currently holds the address; `null` if none does.
    pub owner: Option<u64>,
    /// Whether the listener is open on the responding node.
    pub open_here: bool,
    /// Open connections on the responding node; `null` for UDP, or if the listener is not open
    /// there.
    pub connections: Option<usize>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReadyQuery {
    /// List each check
    #[param(example = "")]
    pub verbose: Option<String>,
}
