//! `[sip]` in the node file: listeners, TLS, connections and call capacity.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use holdline_guard::CapacityOptions;
use holdline_leg::CallOptions;
use holdline_model::{AddressScope, Listener, Name, NodeRole, Transport};
use holdline_sip::locate::LocateRequest;
use holdline_transport::{ClientCertificates, StreamOptions, TlsFiles};

use super::NodeConfig;
use super::virtual_ip::{self, VirtualIpConfig};
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, duplicate, keys, ty};

const MAX_CALLS: u64 = 1_000_000;
const MAX_CERTIFICATES: usize = 1_000;
const MAX_CONNECTIONS: u64 = 1_000_000;

/// The memory of a typical video call, including its provisional and final responses.
const USER_CALL_BYTES: NonZeroUsize = NonZeroUsize::new(80 << 10).expect("it is not zero");
const MIB: NonZeroUsize = NonZeroUsize::new(1 << 20).expect("it is not zero");

/// The `[sip]` section of the node file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SipConfig {
    /// The distinct addresses of `listeners`.
    pub addresses: Vec<SocketAddr>,
    /// Which other nodes can take the addresses over.
    pub address_scope: AddressScope,
    pub listeners: Vec<Listener>,
    pub tls: Option<TlsFiles>,
    pub connections: StreamOptions,
    pub virtual_ip: VirtualIpConfig,
    /// The number of tasks that process calls.
    pub shards: NonZeroUsize,
    pub max_calls: NonZeroUsize,
    /// The memory and per-user limits of the whole node.
    pub capacity: CapacityOptions,
}

/// Parses the IP address of a SIP peer. The port defaults to 5060.
///
/// # Errors
/// The text is not an IP address with an optional, non-zero port.
pub fn sip_address(text: &str) -> Result<SocketAddr, InvalidValue> {
    ty::parse_address(text, Some(Transport::Udp.default_port()))
}

pub(super) fn read(table: &Table<'_>, node: Option<&NodeConfig>) -> Option<SipConfig> {
    let mut capacity = CapacityOptions::default();
    keys! { table:
        /// The UDP addresses on which this node receives SIP. If this node fails, another node
        /// within `address_scope` takes them over.
        addresses: ty::list(ty::address_with_default(Transport::Udp.default_port())).length(1..=64), or_default();
        /// How far this node's SIP addresses can move: to any node in the `cluster`, within the
        /// `pop`, or not at all (`node`). Where an address cannot follow its calls, they are moved to
        /// another address by re-INVITE.
        address_scope: ty::choice(AddressScope::ALL.map(|scope| (scope.as_str(), scope))), defaults_to("`\"pop\"` if `virtual_ip` is set or all addresses are loopback addresses, otherwise `\"node\"`");
        /// The number of tasks that process calls.
        shards: ty::int(1..=256), defaults_to("`node.threads`");
        /// The maximum number of concurrent calls on this node. Further calls are rejected with 503.
        max_calls: ty::int(1..=MAX_CALLS), or(CallOptions::default().max_calls);
        /// The maximum number of concurrent calls that one registered user may place on this node.
        max_calls_per_user: ty::int(1..=MAX_CALLS) => capacity.user_calls;
        /// The memory limit for all calls on this node. Further calls are rejected with 503.
        max_call_memory_mib: ty::int(1..=1 << 20), or(NonZeroUsize::new(capacity.bytes.get() / MIB).unwrap_or(MIB));
        /// How a node acquires the SIP addresses of a failed node. `virtual_ip = "bind"` means that
        /// every host can already bind them, for example on loopback or through routing. Otherwise
        /// set exactly one of the two tables.
        virtual_ip: virtual_ip::ty(), defaults_to("`\"bind\"`");
        /// An additional listener, for a transport other than UDP or for an address behind NAT. A
        /// UDP listener can share its port with one other transport. Calls to a trunk need a
        /// listener for the trunk's transport.
        listener: ty::tables(read_listener), or_default();
        /// The certificate for `tls` and `wss` listeners. The files are reloaded when they change.
        tls: ty::table(read_tls);
        /// Limits for TCP, TLS and WebSocket connections.
        connections: ty::table(read_connections), or_default();
    }
    capacity.bytes = max_call_memory_mib.saturating_mul(MIB);
    // The per-user memory limit must not be reached before the per-user call limit.
    capacity.user_bytes =
        capacity.user_bytes.max(capacity.user_calls.saturating_mul(USER_CALL_BYTES));
    let node = node?;
    let listeners = merge_listeners(table, &addresses, listener);
    match (node.role, table.has("addresses") || !listeners.is_empty()) {
        (NodeRole::Full, false) if table.is_valid() => {
            let fix = "set sip.addresses, or add a [[sip.listener]]";
            table.error("", invalid("this node has no SIP address", fix));
        }
        (NodeRole::Witness, true) => {
            table.error("", invalid("a witness does not handle SIP", "remove its SIP addresses"));
        }
        (NodeRole::Full | NodeRole::Witness, _) => {}
    }
    // A scope that is too wide strands calls on a node that cannot bind their address.
    let can_move = virtual_ip.is_some() || listeners.iter().all(|it| it.addr.ip().is_loopback());
    let address_scope =
        address_scope.unwrap_or(if can_move { AddressScope::Pop } else { AddressScope::Node });
    let mut seen = BTreeSet::new();
    Some(SipConfig {
        addresses: listeners
            .iter()
            .map(|listener| listener.addr)
            .filter(|address| seen.insert(*address))
            .collect(),
        address_scope,
        listeners,
        tls,
        connections,
        virtual_ip: virtual_ip.unwrap_or(VirtualIpConfig::Bind),
        shards: shards.unwrap_or(node.threads),
        max_calls,
        capacity,
    })
}

/// Returns a UDP listener for each of `addresses`, followed by the explicit listeners. An explicit
/// UDP listener may repeat one of `addresses` to give it an advertised address or a name.
fn merge_listeners(
    table: &Table<'_>,
    addresses: &[SocketAddr],
    explicit: Vec<Listener>,
) -> Vec<Listener> {
    let udp = |addr| Listener::new(Transport::Udp, addr);
    let implicit =
        addresses.iter().enumerate().map(|(i, addr)| (format!("addresses.{i}"), udp(*addr)));
    let explicit =
        explicit.into_iter().enumerate().map(|(i, listener)| (format!("listener.{i}"), listener));
    let mut listeners: Vec<Listener> = Vec::new();
    for (key, listener) in implicit.chain(explicit) {
        if listener.transport.is_secure() && !table.has("tls") {
            let fix = "add [sip.tls] with a certificate and key";
            table.error(&key, invalid("this transport needs a certificate", fix));
        }
        // All transports other than UDP run over TCP, so they compete for the same port.
        let socket = |listener: &Listener| (listener.addr, listener.transport.is_reliable());
        match listeners.iter_mut().find(|other| socket(other) == socket(&listener)) {
            None => listeners.push(listener),
            Some(other) if *other == udp(listener.addr) && listener.has_alias() => {
                *other = listener
            }
            Some(_) => table.error(&key, duplicate(listener.addr)),
        }
    }
    listeners
}

fn read_listener(table: &Table<'_>) -> Option<Listener> {
    keys! { table:
        /// The transport. `tls` and `wss` require `[sip.tls]`.
        transport: ty::transport(Transport::ALL), or(Transport::Udp);
        /// The virtual IP and port to listen on. The port defaults to 5060 for `udp` and `tcp`, 5061
        /// for `tls`, 80 for `ws` and 443 for `wss`.
        address: ty::address_with_default(transport.default_port()), required();
        /// The address or host name to put in Via and Contact, such as the public address of a
        /// listener behind NAT. The port has the same default as in `address`.
        advertise: ty::text("address or host name", move |text| parse_advertise(text, transport));
        /// The peers on this side of the NAT, which see `address` instead of `advertise`. Use `[]`
        /// for none.
        local_networks: ty::list(ty::cidr()).length(0..=16), defaults_to("all private networks, if `address` is private and `advertise` is a public IP address");
        /// A host name to put in Contact instead of the address, such as `fra.sip.example.com`.
        /// Unless you append a port, peers use its SRV records or the transport's default port.
        contact_host: ty::text("host name", parse_contact_host), defaults_to("for `tls` and `wss`, a name of the certificate that resolves to the address, unless the certificate has the address");
    }
    table.requires("local_networks", "advertise");
    let addr = address?;
    let (advertise, via_host) = advertise.unwrap_or_default();
    if let Some(public) = advertise.filter(|public| public.is_ipv4() != addr.is_ipv4()) {
        let problem = format!("{public} and {addr} are of different IP versions");
        table.error("advertise", invalid(problem, "add a separate listener for each IP version"));
    }
    Some(Listener {
        transport,
        addr,
        advertised: advertise,
        contact_host,
        via_host,
        local_networks,
    })
}

/// Returns either an address, or a host name with a port.
fn parse_advertise(
    text: &str,
    transport: Transport,
) -> Result<(Option<SocketAddr>, Option<Name>), InvalidValue> {
    let port = transport.default_port();
    match ty::parse_address(text, Some(port)) {
        Ok(address) => Ok((Some(ty::unicast(address)?), None)),
        Err(error) => {
            let name = LocateRequest::name(text, None).map_err(|_| error)?;
            Ok((None, Some(format!("{}:{}", name.host, name.port.unwrap_or(port)).as_str().into())))
        }
    }
}

fn parse_contact_host(text: &str) -> Result<Name, InvalidValue> {
    let fix = "use a DNS name with an optional port; for an IP address, set advertise";
    LocateRequest::name(text, None)
        .map(|_| text.into())
        .map_err(|_| is_not(text, "a host name", fix))
}

fn read_tls(table: &Table<'_>) -> Option<TlsFiles> {
    let modes = [
        ("off", ClientCertificates::Ignored),
        ("optional", ClientCertificates::Optional),
        ("required", ClientCertificates::Required),
    ];
    keys! { table:
        /// The certificate and its intermediate certificates, in PEM.
        certificate: ty::path(), required();
        /// The private key, in PEM.
        key: ty::path(), required();
        /// The CA certificates for verifying servers and client certificates, in PEM.
        ca: ty::path(), defaults_to("the host's bundle of public CAs");
        /// Further certificates. A client that requests one of their names (SNI) gets that
        /// certificate, and any other client gets `certificate`.
        others: ty::tables(read_other).length(0..=MAX_CERTIFICATES), or_default();
        /// Whether to request a client certificate. With `optional`, a client with an untrusted
        /// certificate is treated like one without. `required` disconnects both, and needs `ca`.
        /// Trunks with `auth = ["certificate"]` need `optional` or `required`.
        verify_client: ty::choice(modes), or(ClientCertificates::Ignored);
    }
    Some(TlsFiles { certificate: certificate?, key: key?, ca, clients: verify_client, others })
}

fn read_other(table: &Table<'_>) -> Option<(PathBuf, PathBuf)> {
    keys! { table:
        /// The certificate and its intermediate certificates, in PEM.
        certificate: ty::path(), required();
        /// The private key, in PEM.
        key: ty::path(), required();
    }
    certificate.zip(key)
}

fn read_connections(table: &Table<'_>) -> Option<StreamOptions> {
    let mut options = StreamOptions::default();
    keys! { table:
        /// The maximum number of connections on all listeners. The limit on open files can lower it.
        max: ty::int(1..=MAX_CONNECTIONS) => options.max_connections;
        /// The maximum number of connections from one IP address that does not belong to a trunk.
        max_per_source: ty::int(1..=MAX_CONNECTIONS), or(options.max_connections_per_source.min(options.max_connections));
        /// The web pages that may open WebSocket connections: origins such as
        /// `https://phone.example.com`, domains including their subdomains, or `*`.
        web_origins: ty::list(ty::string()), defaults_to("the `[[domain]]` names");
        /// A connection without traffic in either direction is closed after this time.
        idle_timeout_ms: ty::timeout() => options.idle_timeout;
    }
    Some(StreamOptions { max_connections_per_source: max_per_source, web_origins, ..options })
}
