//! The SIP listeners and their TLS certificates.

use std::net::SocketAddr;

use holdline_derive::{View, endpoints};
use holdline_model::Name;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::enums::SipTransport;
use crate::operation::status;
use crate::page::PageView;
use crate::schema;
use crate::time::Timestamp;

endpoints! {
    handler: ListenerApi,
    tag: "node",

    /// List the SIP listeners of all nodes, with their current owners
    fn list_listeners() -> PageView<ListenerView> {
        route: GET "/v1/listeners",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "All listeners, on one page")],
        command: "listener list",
    }

    /// List this node's certificates, including their chains
    fn list_certificates() -> PageView<CertificateView> {
        route: GET "/v1/certificates",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "All certificates, on one page")],
        command: "certificate list",
    }
}

/// A certificate loaded by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CertificateView {
    /// The file that it was loaded from.
    pub file: String,
    /// The trunk that it is presented to; `null` for the listeners' default certificate.
    #[view(column = "Trunk", cell = Self::trunk_or_all)]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk: Option<Name>,
    #[view(column = "Subject")]
    pub subject: String,
    #[view(column = "Issuer")]
    pub issuer: String,
    /// The DNS names and IP addresses that it is valid for.
    #[view(column = "Names", cell = Self::all_names)]
    pub names: Vec<String>,
    /// The domains of its SIP URIs. If there are any, the DNS names are ignored (RFC 5922).
    pub sip_domains: Vec<String>,
    /// When the certificate expires.
    #[view(column = "Expires")]
    pub not_after: Timestamp,
    /// Whole days until expiry; negative if it has expired.
    #[view(column = "Days left")]
    pub days_left: i64,
}

/// A SIP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct ListenerView {
    /// The bound address.
    #[view(column = "Address", cell = Self::address_with_aliases)]
    #[schema(value_type = schema::SocketAddr)]
    pub address: SocketAddr,
    /// The address advertised to peers, if it differs.
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub advertised: Option<SocketAddr>,
    /// The host name in our Contact, if there is one.
    pub contact_host: Option<String>,
    #[view(column = "Transport")]
    pub transport: SipTransport,
    /// The node that normally holds the address.
    #[view(column = "Preferred")]
    pub preferred_owner: u64,
    /// The node that currently holds the address; `null` if none does.
    #[view(column = "Owner")]
    pub owner: Option<u64>,
    /// Whether the listener is open on the responding node.
    #[view(column = "Bound here")]
    pub open_here: bool,
    /// Open connections on the responding node; `null` for UDP, or if the listener is not open
    /// there.
    #[view(column = "Connections")]
    pub connections: Option<usize>,
}

impl CertificateView {
    fn trunk_or_all(&self) -> &str {
        self.trunk.as_deref().unwrap_or("(all)")
    }

    fn all_names(&self) -> String {
        let domains = self.sip_domains.iter().map(|domain| format!("sip:{domain}"));
        domains.chain(self.names.iter().cloned()).collect::<Vec<_>>().join(" ")
    }
}

impl ListenerView {
    fn address_with_aliases(&self) -> String {
        let advertised = self.advertised.map(|address| format!(" (advertised as {address})"));
        let contact = self.contact_host.as_ref().map(|host| format!(" (Contact {host})"));
        format!("{}{}{}", self.address, advertised.unwrap_or_default(), contact.unwrap_or_default())
    }
}
