//! What the registrar is told.

use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use holdline_model::{Cidr, Flow, RegisterBounds, limits};
use holdline_sip::message::{Address, Uri};

/// Domains, times and limits of the registrar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrarOptions {
    /// The domains whose users register here, in lower case. None: there is no registrar.
    pub domains: Vec<String>,
    /// Proxies between devices and us, which may name each other in a Path.
    pub edge_proxies: Vec<Cidr>,
    /// Shorter expiries are refused with 423, except 0.
    pub min_expires: Duration,
    /// Longer ones are cut to this.
    pub max_expires: Duration,
    /// What a REGISTER gets that names none.
    pub default_expires: Duration,
    /// How many bindings there may be.
    pub bounds: RegisterBounds,
    /// How long a nonce may be used.
    pub nonce_life: Duration,
    /// Nonces in use that are remembered; when there are more, the oldest becomes stale.
    pub max_nonces: NonZeroUsize,
    /// Bindings of one user that ring at the same time, at most; the others are tried afterwards.
    pub max_branches: NonZeroUsize,
    /// REGISTERs that may wait for their commit; more are dropped and counted, and come again.
    pub max_pending: NonZeroUsize,
}

impl Default for RegistrarOptions {
    fn default() -> Self {
        Self {
            domains: Vec::new(),
            edge_proxies: Vec::new(),
            min_expires: Duration::from_secs(60),
            max_expires: Duration::from_secs(3600),
            default_expires: Duration::from_secs(3600),
            bounds: RegisterBounds {
                per_aor: 8,
                replace_oldest: true,
                total: limits::MAX_BINDINGS,
            },
            nonce_life: Duration::from_secs(300),
            max_nonces: NonZeroUsize::new(65_536).unwrap_or(NonZeroUsize::MIN),
            max_branches: NonZeroUsize::new(8).unwrap_or(NonZeroUsize::MIN),
            max_pending: NonZeroUsize::new(8_192).unwrap_or(NonZeroUsize::MIN),
        }
    }
}

impl RegistrarOptions {
    /// The part of a REGISTER's Path that is believed: what names the host that it came from, which gets the calls
    /// anyway; and if that is a proxy between devices and us, what names such proxies by their addresses. With more a
    /// phone would have us, or them, send calls wherever it likes.
    pub(crate) fn trusted_path<'a, T: AsRef<str>>(&self, path: &'a [T], flow: Flow) -> Vec<&'a str> {
        let sender = flow.peer.ip().to_canonical();
        let is_edge = |ip: IpAddr| self.edge_proxies.iter().any(|block| block.contains(ip));
        let may_name = |ip: IpAddr| ip.to_canonical() == sender || is_edge(ip) && is_edge(sender);
        let is_trusted = |route: &&str| {
            let address = Address::parse(route.as_bytes()).ok();
            let host = address.and_then(|address| Uri::parse(address.uri).ok()?.host_ip());
            host.is_some_and(may_name)
        };
        path.iter().map(AsRef::as_ref).take_while(is_trusted).collect()
    }

    /// Whether a domain, in whatever case, is one of ours.
    #[must_use]
    pub fn is_local(&self, domain: &str) -> bool {
        self.domains.iter().any(|local| local.eq_ignore_ascii_case(domain))
    }
}
