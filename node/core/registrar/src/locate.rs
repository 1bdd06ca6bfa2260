//! The location service. Bindings are tried in descending q-value, and those with the same q-value
//! in parallel (RFC 3261 sections 16.6 and 10.2.1.2). A device that has several bindings, such as
//! a flow to each PoP, is called on one at a time (RFC 5626 section 7).
//!
//! Invariant: a call to a user goes to the source host of the REGISTER or to a configured edge
//! proxy. Contact and Path cannot direct it to a trunk, a node or an internal network.

use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};

use holdline_model::{Aor, Binding, Flow, Millis, SleepingDevice, Target, limits};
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
    /// trunk or to this node. `source` returns the local address that stands in for a flow's own:
    /// the same one unless it is lost, and `None` if there is no other.
    pub fn locate(
        &self,
        now: Millis,
        uri: &str,
        is_reserved: &dyn Fn(IpAddr) -> bool,
        source: &dyn Fn(Flow) -> Option<SocketAddr>,
    ) -> LocatedUri {
        let is_local = Uri::parse(uri).is_ok_and(|uri| uri.is_sip() && self.is_local(uri.host));
        if !is_local {
            return LocatedUri::Foreign;
        }
        let Some(aor) = self.local_aor(uri) else { return LocatedUri::Unknown };
        // The bindings of a removed tenant's users are stored until they expire.
        match self.directory.user(&aor) {
            Err(_) => return LocatedUri::Unreadable,
            Ok(None) => return LocatedUri::Unknown,
            Ok(Some(_)) => {}
        }
        match self.directory.location(&aor) {
            Err(_) => LocatedUri::Unreadable,
            Ok(Some(location)) if location.live(now).next().is_some() => {
                let reach = |binding| match self.asleep(&aor, binding) {
                    None => self.reach(binding, is_reserved, source),
                    // An app is woken once, however many flows it has.
                    Some(app) if location.app(app.device) != Some(binding) => None,
                    // It will register on a new flow, so it does not matter if this one is lost.
                    Some(app) => self.reach(binding, is_reserved, &|flow| Some(flow.local)).map(
                        |(_, target)| (binding, Target { asleep: Some(Box::new(app)), ..target }),
                    ),
                };
                let reachable = location.live(now).filter_map(reach).collect();
                match in_order(reachable, self.options.max_branches.get()) {
                    targets if targets.is_empty() => LocatedUri::Absent,
                    targets => {
                        let of_user = |target| Target { user: Some(aor.clone()), ..target };
                        LocatedUri::Targets(targets.into_iter().map(of_user).collect())
                    }
                }
            }
            Ok(_) => LocatedUri::Absent,
        }
    }

    /// Returns the device of a binding if a call must wake it first.
    fn asleep(&self, aor: &Aor, binding: &Binding) -> Option<SleepingDevice> {
        let push = binding.push.as_ref();
        let device =
            push.filter(|push| self.options.push.providers.contains(&push.provider))?.device();
        Some(SleepingDevice { aor: aor.clone(), device, registered_at: binding.at })
    }

    /// Returns the newest binding of an app.
    #[must_use]
    pub fn binding_of(&self, app: &SleepingDevice) -> Option<Binding> {
        self.directory.location(&app.aor).ok()??.app(app.device).cloned()
    }

    /// Returns the target for an app that has registered since the call was routed.
    #[must_use]
    pub fn woken(
        &self,
        app: &SleepingDevice,
        is_reserved: &dyn Fn(IpAddr) -> bool,
    ) -> Option<Target> {
        let binding = self.binding_of(app).filter(|binding| binding.at > app.registered_at)?;
        self.reach(&binding, is_reserved, &|flow| Some(flow.local)).map(|(_, target)| target)
    }

    /// Returns how long a call waits for the REGISTER of an app.
    #[must_use]
    pub const fn push_wait(&self) -> std::time::Duration {
        self.options.push.wait
    }

    /// Returns the flows on which a device of the user at `uri` is registered now, the newest last.
    /// The device had this contact and was reached over `flow`. If the contact is unknown, it is the
    /// user's only device at that host.
    #[must_use]
    pub fn flows_of(&self, now: Millis, uri: &str, contact: &str, flow: Flow) -> Vec<Flow> {
        let location = self.local_aor(uri).and_then(|aor| self.directory.location(&aor).ok()?);
        let Some(location) = location else { return Vec::new() };
        let mut device: Vec<_> = location.device_of(contact).collect();
        if device.is_empty() {
            device.extend(
                location.live(now).filter(|binding| binding.flow.peer.ip() == flow.peer.ip()),
            );
            if device.len() > 1 {
                return Vec::new();
            }
        }
        device.retain(|binding| binding.until > now && binding.path.is_empty());
        device
            .iter()
            .map(|binding| binding.flow)
            .filter(|other| other.transport == flow.transport)
            .collect()
    }

    /// Returns the target for a binding.
    ///
    /// A trusted Path is used if present. Otherwise the Contact is used if it names the REGISTER's
    /// source host. In all other cases (NAT, a host name, a connection) only the REGISTER's flow
    /// reaches the device. Returns `None` if that flow's local address is lost, or if a proxy would
    /// forward the call to a trunk or to this node.
    fn reach<'a>(
        &self,
        binding: &'a Binding,
        is_reserved: &dyn Fn(IpAddr) -> bool,
        source: &dyn Fn(Flow) -> Option<SocketAddr>,
    ) -> Option<(&'a Binding, Target)> {
        let flow = Flow { local: source(binding.flow)?, ..binding.flow };
        let contact = address(&binding.contact, flow);
        let routes = self.options.trusted_path(&binding.path, flow);
        let is_direct = |contact: &SocketAddr| {
            contact.ip() == flow.peer.ip()
                && !flow.transport.is_reliable()
                && !is_reserved(contact.ip())
        };
        let peer = match routes.first() {
            Some(_) if contact.is_some_and(|contact| is_reserved(contact.ip())) => return None,
            Some(first) => {
                let next = Address::parse(first.as_bytes()).ok();
                // A device may share its host with a trunk or a node, whose port it must not name.
                let is_proxy = |next: &SocketAddr| {
                    let mut edges = self.options.edge_proxies.iter();
                    edges.any(|prefix| prefix.contains(next.ip())) || !is_reserved(next.ip())
                };
                next.and_then(|next| address(next.uri, flow)).filter(is_proxy).unwrap_or(flow.peer)
            }
            None => contact.filter(is_direct).or((flow == binding.flow).then_some(flow.peer))?,
        };
        let routes = routes.into_iter().map(str::to_owned).collect();
        let target = Target::new(USERS.into(), flow.to(peer), binding.contact.clone());
        Some((binding, Target { routes, ..target }))
    }
}

/// Orders the targets, with at most `max_parallel` in parallel. The further flows of a device
/// follow the other devices of the same q-value, one at a time.
fn in_order(mut reachable: Vec<(&Binding, Target)>, max_parallel: usize) -> Vec<Target> {
    // A firewall may drop what comes from another address than the one that it has seen.
    reachable.sort_by_key(|(binding, target)| {
        (Reverse(binding.q), target.flow.local != binding.flow.local, Reverse(binding.at))
    });
    let instances: Vec<_> =
        reachable.iter().map(|candidate| candidate.0.instance.as_deref()).collect();
    let mut ranked = Vec::new();
    for (index, (binding, target)) in reachable.iter().enumerate() {
        let instance = binding.instance.as_deref();
        let first = instances.iter().position(|other| other.is_some() && *other == instance);
        let device = first.and_then(|first| u8::try_from(first).ok());
        let is_further_flow = first.is_some_and(|first| first < index);
        ranked.push(((Reverse(binding.q), is_further_flow), Target { device, ..target.clone() }));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let mut previous = None;
    let mut count = 0;
    let targets = ranked.into_iter().map(|(rank @ (_, is_further_flow), target)| {
        let parallel =
            previous.replace(rank) == Some(rank) && !is_further_flow && count < max_parallel;
        count = if parallel { count + 1 } else { 1 };
        Target { parallel, ..target }
    });
    targets.take(limits::MAX_TARGETS).collect()
}

/// Returns the socket address of a URI whose host is an IP address.
fn address(uri: &str, flow: Flow) -> Option<SocketAddr> {
    let uri = Uri::parse(uri).ok()?;
    Some(SocketAddr::new(uri.host_ip()?, uri.port.unwrap_or(flow.transport.default_port())))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdline_model::Transport;
    use holdline_sip::digest::NonceKey;

    use super::*;
    use crate::{NoUsers, RegistrarOptions};

    const PHONE: &str = "203.0.113.5:5062";

    fn pop(number: u8) -> SocketAddr {
        ([192, 0, 2, number], 5060).into()
    }

    /// Returns a TCP flow that the device `name` has registered at a PoP. A later PoP is newer.
    fn binding(name: &str, number: u8) -> Binding {
        let peer = PHONE.parse().unwrap();
        Binding {
            key: format!("{name};{number}"),
            contact: format!("sip:{name}@10.0.0.1"),
            q: 1_000,
            path: Vec::new(),
            instance: Some(name.to_owned()),
            reg_id: Some(number.into()),
            push: None,
            call_id: "c".to_owned(),
            cseq: 1,
            flow: Flow::new(Transport::Tcp, pop(number), peer),
            at: Millis(number.into()),
            granted_s: 600,
            until: Millis(600_000),
        }
    }

    /// Returns the rounds of a call while PoP `lost` is replaced by PoP 9, such as "a2+b1, a1".
    fn rounds(bindings: &[Binding], lost: u8) -> String {
        let key = NonceKey::new([1; 32]);
        let users = Arc::new(NoUsers::default());
        let registrar = Registrar::new(RegistrarOptions::default(), key, users);
        let source = |flow: Flow| Some(if flow.local == pop(lost) { pop(9) } else { flow.local });
        let reachable =
            bindings.iter().filter_map(|binding| registrar.reach(binding, &|_| false, &source));
        let mut text = String::new();
        for target in in_order(reachable.collect(), 8) {
            let number = (1..=9).find(|number| pop(*number) == target.flow.local).unwrap();
            text += if target.parallel { "+" } else { ", " };
            text += &format!("{}{number}", &target.uri[4..5]);
        }
        text.trim_start_matches(", ").to_owned()
    }

    #[test]
    fn devices_ring_in_parallel_but_each_on_one_flow_at_a_time() {
        let low = Binding { q: 500, ..binding("c", 5) };
        let all = [binding("a", 1), binding("a", 4), binding("b", 2), binding("b", 3), low];
        assert_eq!(rounds(&all, 0), "a4+b3, b2, a1, c5");
        assert_eq!(rounds(&all, 4), "b3+a1, b2, c5");
        let anonymous = [1, 2].map(|pop| Binding { instance: None, ..binding("a", pop) });
        assert_eq!(rounds(&anonymous, 0), "a2+a1");
    }

    #[test]
    fn a_binding_at_a_lost_address_is_used_only_if_the_device_does_not_need_its_flow() {
        let udp = Binding { flow: Flow::udp(pop(2), PHONE.parse().unwrap()), ..binding("a", 2) };
        let public = Binding { contact: format!("sip:a@{PHONE}"), ..udp.clone() };
        let proxied = Binding { path: vec![format!("<sip:{PHONE};lr>")], ..binding("a", 2) };
        assert_eq!(rounds(&[binding("a", 2)], 2), "", "a connection");
        assert_eq!(rounds(&[udp], 2), "", "behind NAT");
        assert_eq!(rounds(&[proxied], 2), "a9");
        assert_eq!(rounds(&[public, binding("a", 1)], 2), "a1, a9", "an intact flow comes first");
    }
}
