//! TLS identities of SIP peers: the name to verify and the certificate to present on outgoing
//! connections, and the certificates that peers have presented.
//!
//! A trunk is matched by the host in the request's Route or Request-URI, and otherwise by its
//! address. If the request names no host, the trunk's sources and DNS results count too, because
//! many carriers put an IP address in their Contact. Any other peer must have the name that the
//! request is addressed to (RFC 5922 section 4).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use holdline_config::TrunkConfig;
use holdline_model::{Flow, Name};
use holdline_routing::{Certificates, Cidr, Names, TrunkAddress};
use holdline_sip::message::Message;
use holdline_transport::{Ports, Tls};

use crate::next_hop;

/// The certificates that peers have presented on this node's connections.
#[derive(Clone, Debug)]
pub(crate) struct PeerCertificates(pub(crate) Ports);

impl Certificates for PeerCertificates {
    fn identities(&self, flow: Flow) -> Option<Arc<[String]>> {
        self.0.identities(&flow)
    }
}

/// The TLS settings of the trunks, replaced atomically with the configuration.
#[derive(Debug, Default)]
pub struct TlsPeers(ArcSwap<TrunkCertificates>);

/// The TLS settings of the trunks in one configuration version.
#[derive(Debug, Default)]
pub(crate) struct TrunkCertificates {
    by_host: BTreeMap<String, TlsPeer>,
    /// The secure trunks of `by_host`, each with its next hop and its sources.
    by_address: Vec<(TrunkAddress, Vec<Cidr>, TlsPeer)>,
}

/// The TLS settings of one peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsPeer {
    /// The name that its certificate must have, or `None` to verify its IP address.
    pub(crate) name: Option<String>,
    /// The certificate to present to it, if not the node's default.
    pub(crate) identity: Option<Tls>,
}

impl TrunkCertificates {
    /// Combines the trunks' settings with their loaded client certificates.
    pub(crate) fn new(trunks: &[TrunkConfig], loaded: &BTreeMap<Name, (PathBuf, Tls)>) -> Self {
        let mut all = Self::default();
        for trunk in trunks {
            let (host, is_name) = match trunk.next().0 {
                TrunkAddress::Socket(address) => (address.ip().to_canonical().to_string(), false),
                TrunkAddress::Name(query) => {
                    (query.host.clone(), query.host.parse::<IpAddr>().is_err())
                }
            };
            let identity = loaded.get(&trunk.name).map(|(_, tls)| tls.clone());
            let name = trunk.tls.name.clone().or_else(|| is_name.then(|| host.clone()));
            if name.is_some() || identity.is_some() {
                let (peer, (next, transport)) = (TlsPeer { name, identity }, trunk.next());
                if transport.is_secure() {
                    let sources = trunk.sources.clone().unwrap_or_default();
                    all.by_address.push((next.clone(), sources, peer.clone()));
                }
                all.add(&host, peer);
            }
        }
        all
    }

    /// Adds a trunk. `host` is a host name or an IP address.
    fn add(&mut self, host: &str, peer: TlsPeer) {
        self.by_host.insert(host.to_ascii_lowercase(), peer);
    }

    /// Returns the trunk whose host name resolves to `ip`, or else one that has it among its sources.
    fn at(&self, ip: IpAddr, names: &dyn Names) -> Option<&TlsPeer> {
        let resolved = self.by_address.iter().find(|(next, ..)| match next {
            TrunkAddress::Name(host) => names.location(host).is_some_and(|found| found.has(ip)),
            TrunkAddress::Socket(_) => false,
        });
        let mut trunks = self.by_address.iter();
        let found = resolved
            .or_else(|| trunks.find(|(_, sources, _)| sources.iter().any(|it| it.contains(ip))));
        found.map(|(.., peer)| peer)
    }
}

impl TlsPeers {
    /// Switches to the settings of a new configuration version.
    pub(crate) fn replace(&self, certificates: TrunkCertificates) {
        self.0.store(Arc::new(certificates));
    }

    /// Returns the TLS settings for sending a message to `ip`.
    pub(crate) fn find(&self, message: &Message, ip: IpAddr, names: &dyn Names) -> TlsPeer {
        let host = next_hop::host(message);
        let all = self.0.load();
        let known = host.as_ref().and_then(|host| all.by_host.get(&host.to_ascii_lowercase()));
        let known = known.or_else(|| all.by_host.get(&ip.to_canonical().to_string()));
        match (known, host.filter(|host| host.parse::<IpAddr>().is_err())) {
            (Some(peer), _) => peer.clone(),
            (None, None) => all.at(ip, names).cloned().unwrap_or_default(),
            (None, name) => TlsPeer { name, identity: None },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expected(peers: &TlsPeers, uri: &str, more: &str) -> Option<String> {
        let text = format!(
            "INVITE {uri} SIP/2.0\r\nVia: SIP/2.0/TLS 192.0.2.1;branch=z9hG4bK1\r\n{more}\
             From: <sip:a@h>;tag=1\r\nTo: <sip:b@h>\r\nCall-ID: c\r\nCSeq: 1 INVITE\r\n\
             Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
        );
        let message = Message::parse(text.into_bytes().into()).unwrap();
        peers.find(&message, [192, 0, 2, 9].into(), &holdline_routing::NoNames).name
    }

    #[test]
    fn expects_the_configured_name_or_else_the_host_of_the_request() {
        let (peers, mut trunks) = (TlsPeers::default(), TrunkCertificates::default());
        let named = |name: &str| TlsPeer { name: Some(name.to_owned()), identity: None };
        trunks.add("Carrier.test", named("sip.carrier.test"));
        trunks.add("192.0.2.9", named("by-address.test"));
        peers.replace(trunks);
        let sip = "sip.carrier.test".to_owned();
        assert_eq!(expected(&peers, "sip:b@carrier.TEST;transport=tls", ""), Some(sip.clone()));
        let route = "Route: <sip:carrier.test;lr>\r\n";
        assert_eq!(expected(&peers, "sip:b@elsewhere.test", route), Some(sip));
        let by_address = Some("by-address.test".to_owned());
        assert_eq!(expected(&peers, "sip:b@192.0.2.9:5061", ""), by_address);
        assert_eq!(expected(&peers, "sip:b@elsewhere.test", ""), by_address);
        let none = TlsPeers::default();
        assert_eq!(expected(&none, "sip:b@a.test", ""), Some("a.test".to_owned()));
        assert_eq!(expected(&none, "sip:b@192.0.2.9", ""), None);
    }
}
