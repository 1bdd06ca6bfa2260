//! Chooses the host in the Contact of a TLS or WSS listener that has none in the node file.
//!
//! A peer that reconnects verifies our certificate against that host. If it is an IP address that the
//! certificate lacks, the peer can send no further request, not even its BYE.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use holdline_model::Listener;
use holdline_sip::locate::{DnsAnswer, DnsQuery, DnsRecordKind, DnsReply};
use holdline_transport::Tls;
use holdline_transport::dns::Resolver;

/// How long the start of a node waits for its name servers.
const DNS_TIMEOUT: Duration = Duration::from_secs(3);

/// Gives each secure listener that needs one a name of our certificates that resolves to its address.
/// `resolver` must not consult `/etc/hosts`, which peers do not share.
pub(crate) async fn choose(listeners: &mut [Listener], tls: &Tls, resolver: Option<&dyn Resolver>) {
    let names = tls.names();
    // A peer that connects to an address requests no name, and so gets the first certificate.
    let is_covered = |ip: IpAddr| names.first().is_some_and(|it| it.contains(&ip.to_string()));
    let unnamed = listeners.iter_mut().filter(|listener| {
        listener.transport.is_secure()
            && listener.contact_host.is_none()
            && listener.via_host.is_none()
            && !is_covered(listener.advertised.unwrap_or(listener.addr).ip())
    });
    let unnamed: Vec<&mut Listener> = unnamed.collect();
    if unnamed.is_empty() {
        return;
    }
    let is_host = |name: &&String| !name.starts_with('*') && name.parse::<IpAddr>().is_err();
    let hosts = names.iter().flatten().filter(is_host);
    let hosts = join_all(hosts.map(async |name| (name, addresses(resolver, name).await))).await;
    for listener in unnamed {
        let public = listener.advertised.unwrap_or(listener.addr);
        // Behind NAT, our name servers may return the inside address.
        let is_ours = |ip: &IpAddr| [public.ip(), listener.addr.ip()].contains(ip);
        let reaching = hosts.iter().filter(|(_, addresses)| addresses.iter().any(is_ours));
        // A name of the whole cluster may also lead to a node that is down.
        let host = reaching.min_by_key(|(_, addresses)| addresses.len());
        listener.contact_host =
            host.map(|(name, _)| format!("{name}:{}", public.port()).as_str().into());
        if host.is_none() {
            tracing::warn!(
                event = "sip.contact_not_certified", listener = %listener.addr,
                "the certificate neither has this listener's address nor a name that resolves to it, \
                 so a peer that verifies it cannot reconnect or hang up: set sip.listener.contact_host"
            );
        }
    }
}

async fn addresses(resolver: Option<&dyn Resolver>, name: &str) -> Vec<IpAddr> {
    let Some(resolver) = resolver else { return Vec::new() };
    let query = DnsQuery { name: name.to_owned(), kind: DnsRecordKind::Host };
    match tokio::time::timeout(DNS_TIMEOUT, resolver.query(&query)).await {
        Ok(DnsReply::Answer { answer: DnsAnswer::Host(addresses), .. }) => addresses,
        Ok(DnsReply::Answer { .. } | DnsReply::NoRecords { .. } | DnsReply::Failed { .. })
        | Err(_) => Vec::new(),
    }
}
