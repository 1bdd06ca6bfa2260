//! The location service. Bindings are tried in descending q-value, and those with the same q-value
//! in parallel (RFC 3261 sections 16.6 and 10.2.1.2).
//!
//! Invariant: a call to a user goes to the source host of the REGISTER or to a configured edge
//! proxy. Contact and Path cannot direct it to a trunk, a node or an internal network.

use std::net::{IpAddr, SocketAddr};

use holdline_model::{Binding, Flow, Millis, Target, limits};
use holdline_sip::message::{Address, Uri};

use crate::state::{Registrar, USERS};

/// The result of looking up a Request-URI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocatedUri {
    /// The URI is not in one of our domains.
    Foreign,
    /// The user does not exist.
    Unknown,
    /// The user has no usable binding.
    Absent,
    /// The state cannot be read.
    Unreadable,
    /// The user's bindings as targets, in the order in which they are tried.
    Targets(Vec<Target>),
}

impl Registrar {
    /// Looks up the bindings of a Request-URI. `is_reserved` returns whether an address belongs to a
    /// trunk or to this node.
    pub fn locate(
        &self,
        now: Millis,
        uri: &str,
        is_reserved: &dyn Fn(IpAddr) -> bool,
    ) -> LocatedUri {
        let is_local =
            Uri::parse(uri).is_ok_and(|uri| uri.is_sip() && self.options.is_local(uri.host));
        if !is_local {
            return LocatedUri::Foreign;
        }
        let Some(aor) = self.local_aor(uri) else { return LocatedUri::Unknown };
        match self.directory.location(&aor) {
            Err(_) => LocatedUri::Unreadable,
            Ok(Some(location)) if location.live(now).next().is_some() => {
                let max_parallel = self.options.max_branches.get();
                let bindings = location.live(now).cloned().collect();
                match self.targets(bindings, max_parallel, is_reserved) {
                    targets if targets.is_empty() => LocatedUri::Absent,
                    targets => LocatedUri::Targets(targets),
                }
            }
            Ok(_) => match self.directory.user(&aor) {
                Err(_) => LocatedUri::Unreadable,
                Ok(None) => LocatedUri::Unknown,
                Ok(Some(_)) => LocatedUri::Absent,
            },
        }
    }

    /// Converts bindings to targets, with at most `max_parallel` in parallel.
    fn targets(
        &self,
        mut bindings: Vec<Binding>,
        max_parallel: usize,
        is_reserved: &dyn Fn(IpAddr) -> bool,
    ) -> Vec<Target> {
        // Highest q-value first, then newest first.
        bindings.sort_by(|a, b| b.q.cmp(&a.q).then(b.at.cmp(&a.at)));
        let (mut previous_q, mut count) = (None, 0);
        let target = |binding: Binding| {
            let (flow, routes) = self.flow_to(&binding, is_reserved)?;
            let parallel = previous_q.replace(binding.q) == Some(binding.q) && count < max_parallel;
            count = if parallel { count + 1 } else { 1 };
            Some(Target { parallel, routes, ..Target::new(USERS.into(), flow, binding.contact) })
        };
        bindings.into_iter().filter_map(target).take(limits::MAX_TARGETS).collect()
    }

    /// Returns the flow and routes for a binding.
    ///
    /// A trusted Path is used if present. Otherwise the Contact is used if it names the REGISTER's
    /// source host. In all other cases (NAT, a host name, a connection) the REGISTER's flow is
    /// reused. Returns `None` if a proxy would forward the call to a trunk or to this node.
    fn flow_to(
        &self,
        binding: &Binding,
        is_reserved: &dyn Fn(IpAddr) -> bool,
    ) -> Option<(Flow, Vec<String>)> {
        let flow = binding.flow;
        let contact = address(&binding.contact, flow);
        let routes = self.options.trusted_path(&binding.path, flow);
        if let Some(first) = routes.first() {
            if contact.is_some_and(|contact| is_reserved(contact.ip())) {
                return None;
            }
            let next = Address::parse(first.as_bytes()).ok();
            let next = next.and_then(|next| address(next.uri, flow)).unwrap_or(flow.peer);
            return Some((flow.to(next), routes.into_iter().map(str::to_owned).collect()));
        }
        let is_direct = |contact: &SocketAddr| {
            contact.ip() == flow.peer.ip()
                && !flow.transport.is_reliable()
                && !is_reserved(contact.ip())
        };
        Some((contact.filter(is_direct).map_or(flow, |contact| flow.to(contact)), Vec::new()))
    }
}

/// Returns the socket address of a URI whose host is an IP address.
fn address(uri: &str, flow: Flow) -> Option<SocketAddr> {
    let uri = Uri::parse(uri).ok()?;
    Some(SocketAddr::new(uri.host_ip()?, uri.port.unwrap_or(flow.transport.default_port())))
}
