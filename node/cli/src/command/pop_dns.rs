//! `holdline pop dns`: the DNS records with which peers find every PoP (RFC 3263).
//!
//! The domain lists all PoPs as equals. `POP.DOMAIN` prefers one PoP and falls back to the others.
//! The records describe the layout, not its health: a PoP that is down stays in them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use clap::Args;
use holdline_api as api;
use holdline_api::enums::SipTransport;
use serde::Serialize;

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Args)]
pub(crate) struct DnsArgs {
    /// Domain under which the records are published, such as sip.example.com
    #[arg(value_parser = domain)]
    domain: String,
    /// Time to live of the records
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = human::seconds)]
    ttl: u64,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Record {
    name: String,
    ttl: u64,
    #[serde(rename = "type")]
    kind: &'static str,
    data: String,
}

/// A listener as peers see it.
struct Server<'a> {
    pop: &'a str,
    transport: SipTransport,
    address: SocketAddr,
}

/// Each transport with its NAPTR service and SRV prefix, most preferred first. WebSocket clients
/// are configured with a URL, so they need only address records.
const SERVICES: [(SipTransport, &str, &str); 3] = [
    (SipTransport::Tls, "SIPS+D2T", "_sips._tcp"),
    (SipTransport::Tcp, "SIP+D2T", "_sip._tcp"),
    (SipTransport::Udp, "SIP+D2U", "_sip._udp"),
];

pub(super) fn run(
    target: &ClusterTarget,
    args: &DnsArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let nodes = client.fetch(api::list_nodes())?;
    let listeners = client.fetch(api::list_listeners())?;
    let pops: BTreeMap<_, _> =
        nodes.items.iter().map(|node| (node.id, node.pop.as_str())).collect();
    let servers = listeners.items.iter().filter_map(|listener| {
        // The addresses of a removed node are not published.
        let pop = *pops.get(&listener.preferred_owner)?;
        Some(Server {
            pop,
            transport: listener.transport,
            address: listener.advertised.unwrap_or(listener.address),
        })
    });
    let records = records(args, &servers.collect::<Vec<_>>());
    if target.is_json() {
        return Ok(output.line(&serde_json::json!({ "items": records }).to_string())?);
    }
    let width = records.iter().map(|record| record.name.len()).max().unwrap_or(0);
    for Record { name, ttl, kind, data } in &records {
        output.line(&format!("{name:width$} {ttl} IN {kind:5} {data}"))?;
    }
    Ok(())
}

fn records(DnsArgs { domain, ttl }: &DnsArgs, servers: &[Server<'_>]) -> Vec<Record> {
    let record = |name: &str, kind, data| Record { name: name.to_owned(), ttl: *ttl, kind, data };
    let address = |name: &str, server: &Server<'_>| {
        let ip = server.address.ip();
        record(name, if ip.is_ipv4() { "A" } else { "AAAA" }, ip.to_string())
    };
    let host = |server: &Server<'_>| format!("{}.{domain}.", label(server.address.ip()));
    let pops: BTreeSet<_> = servers.iter().map(|server| server.pop).collect();
    let mut all = Vec::new();
    for preferred in [None].into_iter().chain(pops.into_iter().map(Some)) {
        let name = match preferred {
            Some(pop) => format!("{}.{domain}.", pop.to_ascii_lowercase().replace('_', "-")),
            None => format!("{domain}."),
        };
        let is_preferred = |server: &Server<'_>| preferred.is_none_or(|pop| pop == server.pop);
        // For clients that do not look up SRV records.
        let mut group: BTreeSet<_> = servers
            .iter()
            .filter(|server| is_preferred(server))
            .map(|server| address(&name, server))
            .collect();
        for ((transport, service, prefix), order) in SERVICES.into_iter().zip([10, 20, 30]) {
            let srv = format!("{prefix}.{name}");
            for server in servers.iter().filter(|server| server.transport == transport) {
                let priority = if is_preferred(server) { 10 } else { 20 };
                let data = format!("{priority} 10 {} {}", server.address.port(), host(server));
                group.insert(record(&srv, "SRV", data));
                let data = format!("{order} 10 \"s\" \"{service}\" \"\" {srv}");
                group.insert(record(&name, "NAPTR", data));
            }
        }
        all.extend(group);
    }
    all.extend(
        servers.iter().map(|server| address(&host(server), server)).collect::<BTreeSet<_>>(),
    );
    all
}

/// Names a host after its address, so that the name stays valid when a node is replaced.
fn label(ip: IpAddr) -> String {
    let parts = match ip {
        IpAddr::V4(ip) => ip.octets().map(|octet| octet.to_string()).to_vec(),
        IpAddr::V6(ip) => ip.segments().map(|segment| format!("{segment:x}")).to_vec(),
    };
    format!("ip-{}", parts.join("-"))
}

fn domain(text: &str) -> Result<String, &'static str> {
    let name = text.trim_suffix('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let is_valid = name.split('.').all(is_label) && name.parse::<IpAddr>().is_err();
    is_valid.then_some(name).ok_or("use a domain name such as sip.example.com")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pops_name_prefers_it_and_falls_back_to_the_others() {
        let server =
            |pop, transport, text: &str| Server { pop, transport, address: text.parse().unwrap() };
        let servers = [
            server("ams", SipTransport::Udp, "192.0.2.1:5060"),
            server("ams", SipTransport::Wss, "192.0.2.1:443"),
            server("US_1", SipTransport::Udp, "[2001:db8::]:5070"),
        ];
        let args = DnsArgs { domain: domain("X.test.").unwrap(), ttl: 60 };
        let records = records(&args, &servers);
        let lines: Vec<_> = records
            .iter()
            .map(|record| format!("{} {} {}", record.name, record.kind, record.data))
            .collect();
        let expected = r#"_sip._udp.x.test. SRV 10 10 5060 ip-192-0-2-1.x.test.
_sip._udp.x.test. SRV 10 10 5070 ip-2001-db8-0-0-0-0-0-0.x.test.
x.test. A 192.0.2.1
x.test. AAAA 2001:db8::
x.test. NAPTR 30 10 "s" "SIP+D2U" "" _sip._udp.x.test.
_sip._udp.us-1.x.test. SRV 10 10 5070 ip-2001-db8-0-0-0-0-0-0.x.test.
_sip._udp.us-1.x.test. SRV 20 10 5060 ip-192-0-2-1.x.test.
us-1.x.test. AAAA 2001:db8::
us-1.x.test. NAPTR 30 10 "s" "SIP+D2U" "" _sip._udp.us-1.x.test.
_sip._udp.ams.x.test. SRV 10 10 5060 ip-192-0-2-1.x.test.
_sip._udp.ams.x.test. SRV 20 10 5070 ip-2001-db8-0-0-0-0-0-0.x.test.
ams.x.test. A 192.0.2.1
ams.x.test. NAPTR 30 10 "s" "SIP+D2U" "" _sip._udp.ams.x.test.
ip-192-0-2-1.x.test. A 192.0.2.1
ip-2001-db8-0-0-0-0-0-0.x.test. AAAA 2001:db8::"#;
        assert_eq!(lines.join("\n"), expected);
        assert!(["", "a..b", "192.0.2.1", "sip:a.test"].iter().all(|text| domain(text).is_err()));
    }
}
