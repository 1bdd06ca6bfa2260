//! Where a call to a user of ours goes: to all its bindings of the highest preference at once, then to
//! those of the next (RFC 3261 section 16.6, by section 10.2.1.2).
//!
//! Invariant: a call to a user goes to the host that the REGISTER came from, or to a proxy that is configured;
//! whatever Contact and Path say, it never goes to a trunk, to a node or into an inside network.

use std::net::{IpAddr, SocketAddr};

use holdline_model::{Binding, Flow, Millis, Target, limits};
use holdline_sip::message::{Address, Uri};

use super::{Registrar, USERS, request};

/// What is known of a Request-URI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LocatedUri {
    /// It is none of our domains'.
    Foreign,
    /// There is no such user.
    Unknown,
    /// The user is nowhere.
    Absent,
    /// The state cannot be read.
    Unreadable,
    /// These, in order; those of one preference at once.
    Targets(Vec<Target>),
}

impl Registrar {
    /// Finds the bindings of a Request-URI. `is_taken`: whether a host is a trunk's or our own.
    pub(crate) fn locate(
        &self,
        now: Millis,
        uri: &str,
        is_taken: &dyn Fn(IpAddr) -> bool,
    ) -> LocatedUri {
        let is_local =
            Uri::parse(uri).is_ok_and(|uri| uri.is_sip() && self.options.is_local(uri.host));
        if !is_local {
            return LocatedUri::Foreign;
        }
        let Some(aor) = request::local_aor(uri, &self.options) else { return LocatedUri::Unknown };
        match self.directory.location(&aor) {
            Err(_) => LocatedUri::Unreadable,
            Ok(Some(known)) if known.live(now).next().is_some() => {
                let at_once = self.options.max_branches.get();
                let bindings = known.live(now).cloned().collect();
                match self.targets(bindings, at_once, is_taken) {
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

    /// `at_once`: so many are tried together at most; when there are more of one preference, the newest come
    /// first.
    fn targets(
        &self,
        mut bindings: Vec<Binding>,
        at_once: usize,
        is_taken: &dyn Fn(IpAddr) -> bool,
    ) -> Vec<Target> {
        // The newest first among those of one preference; stable otherwise.
        bindings.sort_by(|a, b| b.q.cmp(&a.q).then(b.at.cmp(&a.at)));
        let (mut before, mut count) = (None, 0);
        let target = |binding: Binding| {
            let (flow, routes) = self.flow_to(&binding, is_taken)?;
            let parallel = before.replace(binding.q) == Some(binding.q) && count < at_once;
            count = if parallel { count + 1 } else { 1 };
            Some(Target { parallel, routes, ..Target::new(USERS.into(), flow, binding.contact) })
        };
        bindings.into_iter().filter_map(target).take(limits::MAX_TARGETS).collect()
    }

    /// The way to a binding, and its routes: by its Path if a proxy of ours has registered it; to the address in
    /// its Contact if that is where the REGISTER came from; else, since the device is then behind a NAT or has a
    /// name for an address, back the way that the REGISTER came. `None`: a proxy would pass the call on to
    /// somebody who believes us.
    fn flow_to(
        &self,
        binding: &Binding,
        is_taken: &dyn Fn(IpAddr) -> bool,
    ) -> Option<(Flow, Vec<String>)> {
        let flow = binding.flow;
        let contact = address(&binding.contact, flow);
        let routes = self.options.trusted_path(&binding.path, flow);
        if let Some(first) = routes.first() {
            if contact.is_some_and(|contact| is_taken(contact.ip())) {
                return None;
            }
            let next = Address::parse(first.as_bytes()).ok();
            let next = next.and_then(|next| address(next.uri, flow)).unwrap_or(flow.peer);
            return Some((flow.to(next), routes.into_iter().map(str::to_owned).collect()));
        }
        let is_there = |contact: &SocketAddr| {
            contact.ip() == flow.peer.ip() && !flow.transport.is_reliable() && !is_taken(contact.ip())
        };
        Some((contact.filter(is_there).map_or(flow, |contact| flow.to(contact)), Vec::new()))
    }
}

/// The address that a URI names.
fn address(uri: &str, flow: Flow) -> Option<SocketAddr> {
    let uri = Uri::parse(uri).ok()?;
    Some(SocketAddr::new(uri.host_ip()?, uri.port.unwrap_or(flow.transport.default_port())))
}
