//! `[[trunk]]`: a SIP peer.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use holdline_model::limit::Capacity;
use holdline_model::{CertificatePolicy, Name, Transport, USERS};
use holdline_routing::{
    Cidr, Country, DialogKeepalive, DiversionPolicy, LocalAddress, RedirectPolicy, ReferPolicy,
    RuleStage, Rules, Trunk, TrunkAddress, TrunkAuth, TrunkLocal, TrunkPolicy, TrunkProxy,
    TrunkRole, Trust,
};
use holdline_sip::locate::LocateRequest;
use holdline_transport::{ClientCertificates, TlsFiles};

use super::rules;
use super::trunk_account;
use super::trunk_auth::{self, AuthMethod};
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, Type, keys, ty};

const DEFAULT_KEEPALIVE: DialogKeepalive = DialogKeepalive {
    interval: Duration::from_secs(900),
    failures: NonZeroU16::new(3).expect("it is not zero"),
};

/// A `[[trunk]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrunkConfig {
    pub name: Name,
    /// The tenant that calls from this trunk belong to.
    pub tenant: Name,
    pub role: TrunkRole,
    pub address: TrunkAddress,
    /// The transport for `address` if that is an IP address.
    pub transport: Transport,
    pub proxy: Option<TrunkProxy>,
    /// The source addresses of calls from the trunk. Empty if it sends no calls. `None` stands for
    /// the addresses that its host name resolves to.
    pub sources: Option<Vec<Cidr>>,
    /// Whether `sources` derives from the next hop, because the key is not set.
    pub has_implied_sources: bool,
    /// Whether `inbound.callee` and `inbound.caller` are set, if only to an empty list.
    pub(crate) has_translations: [bool; 2],
    /// Whether the trunk is health-checked with OPTIONS.
    pub probe: bool,
    pub capacity: Capacity,
    pub policy: TrunkPolicy,
    pub tls: TrunkTls,
}

/// The TLS settings of a trunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrunkTls {
    /// What the trunk's certificate must satisfy when we connect to it.
    pub server: CertificatePolicy,
    /// The client certificate to present, and its key. `None` means those of `[sip.tls]`.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl TrunkTls {
    /// Returns the files for connections to the trunk, or `None` if all are those of the node.
    #[must_use]
    pub fn files(&self, node: Option<&TlsFiles>) -> Option<TlsFiles> {
        let ca = self.server.ca.as_ref().map(PathBuf::from);
        let of_node = node
            .filter(|_| ca.is_some())
            .map(|files| (files.certificate.clone(), files.key.clone()));
        let (certificate, key) = self.identity.clone().or(of_node)?;
        let ca = ca.or_else(|| node?.ca.clone());
        Some(TlsFiles {
            certificate,
            key,
            ca,
            clients: ClientCertificates::Ignored,
            others: Vec::new(),
        })
    }
}

impl TrunkConfig {
    /// Returns the next hop for calls to the trunk: its proxy if it has one, otherwise its address.
    #[must_use]
    pub fn next(&self) -> (&TrunkAddress, Transport) {
        match &self.proxy {
            Some(proxy) => (&proxy.address, proxy.transport),
            None => (&self.address, self.transport),
        }
    }

    /// Returns the trunk for the routing table.
    pub(crate) fn routed(&self) -> Trunk {
        let Self { name, tenant, role, address, transport, proxy, policy, sources, .. } =
            self.clone();
        let sources = match sources {
            // For `Routing`, an empty list means the trunk's own address. A trunk that sends no calls
            // therefore gets a source from which no packet can come (RFC 1122 section 3.2.1.3).
            Some(sources) if sources.is_empty() => vec![Cidr::host(Ipv4Addr::UNSPECIFIED.into())],
            sources => sources.unwrap_or_default(),
        };
        Trunk { name, tenant, role, address, transport, proxy, sources, policy }
    }
}

const ROLES: [(&str, TrunkRole); 2] =
    [("carrier", TrunkRole::Carrier), ("customer", TrunkRole::Customer)];

const REFER_POLICIES: [(&str, ReferPolicy); 4] = [
    ("auto", ReferPolicy::Auto),
    ("relay", ReferPolicy::Relay),
    ("handle", ReferPolicy::Handle),
    ("reject", ReferPolicy::Reject),
];

const DIVERSION_POLICIES: [(&str, DiversionPolicy); 5] = [
    ("relay", DiversionPolicy::Relay),
    ("diversion", DiversionPolicy::Diversion),
    ("history-info", DiversionPolicy::HistoryInfo),
    ("both", DiversionPolicy::Both),
    ("none", DiversionPolicy::None),
];

#[expect(clippy::too_many_lines, reason = "most of it is the list of keys")]
pub(super) fn read(table: &Table<'_>, applications: &[&str]) -> Option<TrunkConfig> {
    let redirects = [
        ("relay", RedirectPolicy::Relay),
        ("follow", RedirectPolicy::Follow),
        ("forward", RedirectPolicy::Forward),
    ];
    keys! { table:
        /// The trunk's name, as it appears in routes, CDRs and metrics. `users` is reserved.
        name: ty::text("name", parse_name), required();
        /// The tenant that calls from this trunk belong to. A carrier needs none.
        tenant: ty::name(), or("default".into());
        /// What the trunk is to us. Calls from a `carrier` reach only our own numbers. Calls from a
        /// `customer` also reach the carriers of its routes, and present only its own numbers.
        role: ty::choice(ROLES), defaults_to("`\"customer\"` if `tenant` is set, else `\"carrier\"`");
        /// The transport to the trunk, or to its proxy if it has one. Each node needs a listener
        /// for it.
        transport: ty::transport([Transport::Udp, Transport::Tcp, Transport::Tls]), defaults_to("`\"udp\"`; from DNS for a host name");
    }
    // With a proxy, `transport` describes the connection to the proxy and not the trunk's address.
    let direct_transport = transport.filter(|_| !table.has("proxy"));
    keys! { table:
        /// Where calls to the trunk are sent. It is also the host part of the Request-URI.
        address: sip_address(direct_transport), required();
        /// An outbound proxy. Calls are sent there with a Route header, and the Request-URI keeps
        /// `address`.
        proxy: sip_address(transport);
        /// The addresses that calls from the trunk come from. Use `[]` for a trunk that sends no
        /// calls. If the prefixes of two trunks overlap, the longer prefix wins. `IP:port`
        /// matches one source port only. UDP trunks whose `address` differs only in the port are
        /// distinguished that way by default.
        sources: ty::list(source()), defaults_to("the IPs of `proxy` or `address`");
        /// A technical prefix that the trunk dials before every number, such as `1234#`. It
        /// distinguishes trunks with the same source, and is removed before the inbound rules.
        tech_prefix: ty::text("string", parse_tech_prefix);
        /// How calls from the trunk are authenticated. All listed methods must succeed.
        /// `certificate` needs `sip.tls.verify_client` in the node files.
        auth: ty::list(ty::choice(AuthMethod::ALL)).non_empty(), defaults_to("`[\"source\"]`");
        /// The application that receives all calls from the trunk, except emergency calls.
        application: ty::reference("application", applications);
        /// The trunk's place in the trust domain (RFC 3325). By default a carrier's asserted
        /// identities are accepted and it receives private identities. `false` disables both. `true`
        /// enables both, sends it the identity of a calling user and the private headers of carriers,
        /// and lets it refer phones.
        trusted: ty::boolean(), defaults_to("`false` for a customer");
        /// The trunk is the voicemail server for the users of its tenant or, if it is a carrier
        /// without a tenant, for all users. Their phones' subscriptions for message waiting go to it.
        voicemail: ty::boolean(), or(false);
        /// Whether the calls from and to the trunk are recorded for its tenant. See
        /// `docs/how-to/record-calls.md`.
        recording: ty::choice(super::recording::MODES), defaults_to("the tenant's `recording.mode`; `\"off\"` for a carrier");
        /// Send this carrier the MESSAGE, SUBSCRIBE and NOTIFY requests that are routed to it outside
        /// a call. They have no CDR and are not billed. A customer's trunk always receives them.
        messages: ty::boolean(), or(false);
        /// Health-check the trunk with OPTIONS pings, as configured in `[probe]`.
        probe: ty::boolean(), or(false);
        /// The limit on post-dial delay for calls to the trunk. 0 disables it.
        progress_timeout_ms: ty::timeout().or_zero(), defaults_to("`sip.progress_timeout_ms`");
        /// The trunk's final responses after which a call tries the next target. A timeout and
        /// rejected credentials always do.
        failover_statuses: ty::list(ty::int::<u16>(300..=699)), defaults_to("`sip.failover_statuses`");
        /// Changes the status that the caller gets if a call fails with this trunk's response. The
        /// CDR's `attempts` keep the trunk's own status.
        status_map: ty::tables(read_status_rule).length(0..=32), or_default();
        /// How to handle a 300, 301 or 302 from the trunk: `relay` it to the caller, `follow` it
        /// by routing the call to its contacts, or `forward` the call as a phone does, with the
        /// rules and at the expense of this trunk's tenant.
        redirect: ty::choice(redirects), or(RedirectPolicy::Relay);
        /// Where calls from the trunk have the called number. Use `to` for a carrier that sends
        /// every call to the contact that we registered, or to one pilot number.
        called_number: ty::choice([("request_uri", false), ("to", true)]), or(false);
        /// The listeners that send to the trunk, as IP addresses, addresses with a port, or CIDR
        /// prefixes. The list must match a listener of every node.
        local: ty::list(ty::text("local address", parse_local)).length(1..=256), defaults_to("by the host's routing table");
        /// The host name or IP address that the trunk sees in our Via and Contact, such as
        /// `sbc.example.com`. The port defaults to that of the listener.
        advertise: ty::text("host", parse_advertise), defaults_to("that of the listener");
        /// How to handle a REFER that transfers this trunk's side of a call: `relay` it to the trunk,
        /// `handle` it in the switch, or `reject` it, and any REFER from the trunk too. `auto`
        /// handles it unless the sender may refer the trunk and the trunk accepts REFER.
        refer: ty::choice(REFER_POLICIES), or(ReferPolicy::Auto);
        /// The header in which the trunk receives the history of a forwarded call, translated from
        /// the other one if necessary. `relay` translates nothing, and `none` removes both.
        diversion: ty::choice(DIVERSION_POLICIES), or(DiversionPolicy::Relay);
        /// The name that the trunk's TLS certificate must have, for all requests to the trunk.
        tls_server_name: ty::text("host name", parse_server_name), defaults_to("the host of `proxy` or `address`");
        /// Whether a certificate for `*.example.com` is valid for `sip.example.com`. By default it
        /// is when we connect to the trunk, but not for `auth = ["certificate"]`. `true` accepts it
        /// for both, and `false` for neither (RFC 5922).
        tls_wildcards: ty::boolean(), defaults_to("unset");
        /// The CA certificates for verifying this trunk, in PEM. They are trusted for no other peer.
        /// The file must exist on every node.
        tls_ca: ty::absolute_path(), defaults_to("`sip.tls.ca`");
        /// Pins the trunk's certificate, which may be self-signed, by its SHA-256 fingerprint. Its
        /// issuer, names and expiry are then not checked. List two while it is being replaced.
        tls_fingerprints: ty::list(ty::text("string", parse_fingerprint)).length(1..=16), or_default();
        /// The client certificate to present to the trunk, in PEM. The file must exist on every
        /// node.
        tls_certificate: ty::absolute_path(), defaults_to("`sip.tls.certificate`");
        /// The private key for `tls_certificate`, in PEM.
        tls_key: ty::absolute_path(), defaults_to("`sip.tls.key`");
        /// The credentials for responding to the trunk's digest challenges (401 and 407). Set
        /// either `password` or the precomputed hashes.
        credentials: ty::table(trunk_auth::read_credentials);
        /// Register with the trunk, for a carrier that requires it. Trunks that register may share
        /// their source addresses.
        register: ty::boolean(), or(false);
        /// The details of the registration, if `register` is set.
        registration: ty::table(trunk_account::read), or_empty();
        /// The credentials that the trunk must present if `auth` includes `digest`.
        peer_credentials: ty::table(trunk_auth::read_peer_credentials);
        /// Sends in-dialog OPTIONS to the trunk during a call, to detect dead calls.
        dialog_keepalive: ty::table(read_keepalive), or_empty();
        /// When a SIP address is lost, the maximum number of this trunk's legs that each node moves
        /// each second. Set it if the carrier limits the rate of re-INVITEs.
        relocations_per_second: ty::int(1..=1_000_000), defaults_to("`sip.relocations_per_second`");
        /// STIR/SHAKEN signing and verification. See `docs/how-to/stir-shaken.md`.
        stir: ty::table(super::stir::read_trunk), or_default();
        /// The country in which the trunk dials.
        country: rules::country(), defaults_to("that of its tenant, or else the cluster's");
        /// Rules for calls from the trunk, applied before routing. For a customer, `caller_ids` is `["owned"]` by default.
        inbound: rules::ty(RuleStage::Inbound), or_default();
        /// Rules for calls to the trunk, applied after the rules of the route.
        outbound: rules::ty(RuleStage::Outbound), or_default();
    }
    table.unique("name", name.as_ref());
    let media = super::media::read(table);
    let capacity = super::fraud::read_of_trunk(table);
    table.requires("tls_certificate", "tls_key");
    table.requires("tls_key", "tls_certificate");
    table.requires("registration", "register");
    let mut proof = trunk_auth::combine(table, auth.as_deref(), peer_credentials);
    // The defaults in a profile are validated as a trunk with a placeholder for its identity.
    let is_partial = table.is_partial();
    let name = name.or_else(|| is_partial.then(|| "profile.trunk".into()))?;
    let nowhere = TrunkAddress::Socket(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0));
    let address = address.or(is_partial.then_some(nowhere))?;
    let next_hop = proxy.as_ref().unwrap_or(&address);
    let account = registration.filter(|_| register);
    let account =
        account.and_then(|keys| keys.account(table, credentials.as_ref(), &address, next_hop));
    let (next_host, implied_sources) = match next_hop {
        TrunkAddress::Socket(next) => {
            let ip = next.ip().to_canonical();
            (ip.to_string(), Some(vec![Cidr::host(ip)]))
        }
        TrunkAddress::Name(next) => (next.host.to_ascii_lowercase(), None),
    };
    if table.has("tls_ca") && table.has("tls_fingerprints") {
        let fix = "remove either tls_ca or tls_fingerprints";
        table.error("tls_ca", invalid("the CA of a pinned certificate is not checked", fix));
    }
    let is_named = next_host.parse::<std::net::IpAddr>().is_err();
    let server = CertificatePolicy {
        name: tls_server_name.or_else(|| is_named.then(|| next_host.clone())),
        wildcards: tls_wildcards != Some(false),
        ca: tls_ca.map(|path: PathBuf| path.display().to_string()),
        fingerprints: tls_fingerprints,
    };
    if auth.is_some_and(|auth| auth.contains(&AuthMethod::Certificate)) {
        let name = server.name.clone().or(Some(next_host));
        let wildcards = tls_wildcards == Some(true);
        proof.by_certificate = Some(CertificatePolicy { name, wildcards, ..server.clone() });
    }
    let is_owned = table.has("tenant") || is_partial;
    let implied_role = if is_owned { TrunkRole::Customer } else { TrunkRole::Carrier };
    let role = role.unwrap_or(implied_role);
    if let Some(statuses) = &failover_statuses {
        super::calls::check_failover(table, &format!("trunk \"{name}\""), statuses);
    }
    let trust = match trusted {
        None if role == TrunkRole::Carrier => Trust::Trusted,
        Some(true) => Trust::Internal,
        None | Some(false) => Trust::Untrusted,
    };
    let listed = sources.iter().flatten();
    let is_for_any_port = |block| listed.clone().any(|source| *source == (block, None));
    let with_port = listed.clone().filter(|(block, _)| !is_for_any_port(*block));
    let source_ports =
        with_port.filter_map(|(block, port)| Some((block.network(), (*port)?).into())).collect();
    let sources = sources.map(|all| all.into_iter().map(|(block, _)| block).collect());
    let alive = dialog_keepalive.filter(|keepalive| !keepalive.interval.is_zero());
    Some(TrunkConfig {
        name,
        tenant,
        role,
        address,
        transport: direct_transport.unwrap_or_default(),
        proxy: proxy
            .map(|address| TrunkProxy { address, transport: transport.unwrap_or_default() }),
        sources: if table.has("sources") { sources } else { implied_sources },
        has_implied_sources: !table.has("sources"),
        has_translations: ["inbound.callee", "inbound.caller"].map(|key| table.has(key)),
        capacity,
        probe,
        policy: TrunkPolicy {
            proof,
            source_ports,
            tech_prefix: tech_prefix.unwrap_or_default(),
            progress_timeout: progress_timeout_ms,
            failover_statuses,
            status_map: status_map.into_iter().flatten().collect(),
            credentials,
            local: TrunkLocal { addresses: local.unwrap_or_default(), advertise },
            account,
            redirect,
            refer,
            diversion,
            is_called_number_in_to: called_number,
            alive,
            relocation_rate: relocations_per_second,
            trust,
            application,
            media,
            stir: super::role::stir(role, stir),
            is_voicemail: voicemail,
            recording,
            accepts_messages: messages,
            inbound: super::role::screening(
                role,
                Rules { country: country.map(Country::of), ..inbound },
            ),
            outbound,
        },
        tls: TrunkTls { server, identity: tls_certificate.zip(tls_key) },
    })
}

/// Restricts UDP trunks that would share an implied source to the ports of their addresses, and
/// reports each source that two trunks still claim.
pub(super) fn with_distinct_sources(
    root: &Table<'_>,
    mut trunks: Vec<TrunkConfig>,
) -> Vec<TrunkConfig> {
    let implied = |trunk: &TrunkConfig| match trunk.next() {
        (TrunkAddress::Socket(next), Transport::Udp)
            if trunk.has_implied_sources
                && trunk.policy.account.is_none()
                && trunk.policy.proof == TrunkAuth::default() =>
        {
            Some((next.ip().to_canonical(), trunk.policy.tech_prefix.clone(), next.port()))
        }
        _ => None,
    };
    let all: Vec<_> = trunks.iter().filter_map(implied).collect();
    for trunk in &mut trunks {
        let Some((ip, prefix, port)) = implied(trunk) else { continue };
        if all.iter().any(|(other_ip, other_prefix, other_port)| {
            *other_ip == ip && *other_prefix == prefix && *other_port != port
        }) {
            let source = SocketAddr::new(ip, port);
            trunk.policy.source_ports.push(source);
            root.warn(format!(
                "trunk \"{}\" shares its IP address with another trunk, so only its calls from {source} are accepted: set `sources` to confirm or change this",
                trunk.name
            ));
        }
    }
    check_sources(root, &trunks);
    trunks
}

/// Reports each source that two trunks claim with nothing else to distinguish them. Building the
/// routing table finds the conflicts between ports and between user names, without a line number.
fn check_sources(root: &Table<'_>, trunks: &[TrunkConfig]) {
    let names = root.names("trunk");
    let mut owners = HashMap::new();
    for trunk in
        trunks.iter().filter(|trunk| trunk.policy.proof.by_source && trunk.policy.account.is_none())
    {
        let TrunkPolicy { proof, source_ports, tech_prefix, .. } = &trunk.policy;
        let username = proof.by_digest.as_ref().map(|secret| &secret.username);
        for source in trunk.sources.iter().flatten() {
            let key = (source, source_ports, tech_prefix, &proof.by_certificate, username);
            let owner = *owners.entry(key).or_insert(&trunk.name);
            if *owner != trunk.name {
                let index = names.iter().position(|name| *name == trunk.name.as_str()).unwrap_or(0);
                let problem = format!(
                    "{source} is a source of both trunk \"{owner}\" and trunk \"{}\"",
                    trunk.name
                );
                let fix = "distinguish them by sources = [\"IP:port\"] or by tech_prefix, or set sources = [] on one";
                root.error(&format!("trunk.{index}.sources"), invalid(problem, fix));
            }
        }
    }
}

/// A CIDR prefix, or one address with a port.
fn source() -> impl Type<Output = (Cidr, Option<u16>)> {
    ty::text("CIDR prefix or IP:port", |text| {
        if text.parse::<SocketAddr>().is_ok() {
            let address = ty::parse_address(text, None)?;
            return Ok((Cidr::host(address.ip().to_canonical()), Some(address.port())));
        }
        let fix = "use the form 192.0.2.7, 192.0.2.7:5062 or 192.0.2.0/24";
        text.parse().map(|block| (block, None)).map_err(|error| invalid(error, fix))
    })
}

fn parse_tech_prefix(text: &str) -> Result<String, InvalidValue> {
    let is_valid = (1..=32).contains(&text.len())
        && text.chars().all(|character| {
            character.is_ascii_alphanumeric() || matches!(character, '*' | '#' | '+')
        });
    let fix = "use 1 to 32 digits, letters or the characters * # +";
    is_valid.then(|| text.to_owned()).ok_or_else(|| is_not(text, "a technical prefix", fix))
}

/// Returns pairs of a trunk's status and the caller's.
fn read_status_rule(table: &Table<'_>) -> Option<Vec<(u16, u16)>> {
    keys! { table:
        /// The trunk's statuses. 408 also stands for a trunk that does not respond.
        from: ty::list(ty::int::<u16>(300..=699)).non_empty().or_single(), required();
        /// The status that the caller gets instead, without the headers of the trunk's response.
        to: ty::int::<u16>(400..=699), required();
    }
    let from = from?;
    let to = to?;
    for status in &from {
        table.unique("from", Some(status));
    }
    if matches!(to, 401 | 405 | 407 | 420..=423) {
        let problem = format!("a {to} response needs a header that tells the caller how to retry");
        table.error("to", invalid(problem, "use a status such as 403, 404, 486 or 503"));
    }
    Some(from.into_iter().map(|status| (status, to)).collect())
}

fn read_keepalive(table: &Table<'_>) -> Option<DialogKeepalive> {
    let mut keepalive = DEFAULT_KEEPALIVE;
    keys! { table:
        /// The interval between requests. 0 disables them, and every other OPTIONS because of a call.
        interval_s: ty::seconds(10..=86_400).or_zero() => keepalive.interval;
        /// The number of consecutive requests without a response that ends the call.
        failures: ty::int(1..=100) => keepalive.failures;
    }
    Some(keepalive)
}

/// An IP address or a host name, each with an optional port. An IP address gets the transport's
/// default port. A host name does not, because a port would disable the SRV lookup (RFC 3263).
fn sip_address(transport: Option<Transport>) -> impl Type<Output = TrunkAddress> {
    ty::text("SIP address", move |text| {
        match ty::parse_address(text, Some(transport.unwrap_or_default().default_port())) {
            Ok(address) => ty::unicast(address).map(TrunkAddress::Socket),
            Err(_) => LocateRequest::name(text, transport).map(TrunkAddress::Name).map_err(|_| {
                let fix = "use the form 192.0.2.10, 192.0.2.10:5060, sip.example.com or sip.example.com:5060";
                is_not(text, "a SIP address", fix)
            }),
        }
    })
}

fn parse_name(text: &str) -> Result<Name, InvalidValue> {
    if text == USERS {
        let problem = format!("{text:?} is reserved for the calls of registered users");
        return Err(invalid(problem, "choose another name"));
    }
    ty::parse_name(text)
}

fn parse_server_name(text: &str) -> Result<String, InvalidValue> {
    match LocateRequest::name(text, None) {
        Ok(_) => Ok(text.to_ascii_lowercase()),
        Err(_) => Err(is_not(text, "a host name", "use the form sip.example.com")),
    }
}

fn parse_local(text: &str) -> Result<LocalAddress, InvalidValue> {
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return Ok(LocalAddress { network: Cidr::host(addr.ip()), port: Some(addr.port()) });
    }
    let fix = "use the form 192.0.2.10, 192.0.2.10:5060 or 192.0.2.0/24";
    let network = text.parse().map_err(|_| is_not(text, "a local address", fix))?;
    Ok(LocalAddress { network, port: None })
}

fn parse_advertise(text: &str) -> Result<Name, InvalidValue> {
    let fix = "use the form sbc.example.com, sbc.example.com:5061 or 203.0.113.10";
    match (text.parse::<std::net::Ipv6Addr>(), ty::parse_address(text, Some(5060))) {
        (Ok(ip), _) => Ok(format!("[{ip}]").as_str().into()),
        (_, Ok(address)) => ty::unicast(address).map(|_| text.into()),
        _ if LocateRequest::name(text, None).is_ok() => Ok(text.into()),
        _ => Err(is_not(text, "a host", fix)),
    }
}

/// Accepts hexadecimal digits with or without the colons that `openssl` prints.
fn parse_fingerprint(text: &str) -> Result<[u8; 32], InvalidValue> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(text.replace(':', ""), &mut bytes).map(|()| bytes).map_err(|_| {
        let fix = "compute it with: openssl x509 -in FILE -noout -fingerprint -sha256";
        is_not(text, "a SHA-256 fingerprint", fix)
    })
}
