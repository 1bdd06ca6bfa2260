//! A peer's addresses, and a dialog as one side sees it (RFC 3261 section 12).

use std::net::SocketAddr;

use super::message::{Draft, UaMessage, UaMethod};
use super::syntax;

/// How a peer behaves on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    /// One address for everything, as needed on a real socket.
    Plain,
    /// In-dialog requests must go to the Contact, which has another port than the initial request.
    Rfc,
    /// Like `Rfc`, behind a record-routing proxy.
    Proxied,
    /// Like SIPp's built-in `uac` and `uas`: all requests use the original destination and
    /// Request-URI.
    Sipp,
}

impl Flavor {
    /// Returns whether the peer checks how requests are addressed, and insists on an ACK for a 2xx
    /// even after a BYE.
    #[must_use]
    pub const fn is_strict(self) -> bool {
        matches!(self, Self::Rfc | Self::Proxied)
    }
}

/// A peer's addresses.
#[derive(Clone, Copy, Debug)]
pub struct Path {
    pub flavor: Flavor,
    /// The address that the peer sends from and receives new calls at: its own, or its proxy's.
    pub source: SocketAddr,
    pub(super) host: SocketAddr,
    contact: SocketAddr,
}

impl Path {
    /// A proxied peer is on the host whose address is 100 above that of its proxy.
    #[must_use]
    pub fn new(flavor: Flavor, source: SocketAddr) -> Self {
        let mut host = source;
        if let (Flavor::Proxied, SocketAddr::V4(host)) = (flavor, &mut host) {
            host.set_ip((host.ip().to_bits() + 100).into());
        }
        let contact = if flavor.is_strict() { SocketAddr::new(host.ip(), 5062) } else { host };
        Self { flavor, source, host, contact }
    }

    #[must_use]
    pub fn owns(&self, address: SocketAddr) -> bool {
        [self.source, self.host, self.contact].contains(&address)
    }

    pub(super) fn contact(&self, user: &str) -> String {
        let parameter = if self.flavor == Flavor::Plain { "" } else { ";line=7" };
        format!("sip:{user}@{}{parameter}", self.contact)
    }

    /// Starts a request, with the proxy's Via on top if there is one.
    pub(super) fn request(&self, method: UaMethod, uri: &str, branch: &str) -> Draft {
        let via = format!("SIP/2.0/UDP {};branch={branch}", self.source);
        let mut draft = Draft::request(method, uri).line("Via", &via);
        if self.flavor == Flavor::Proxied {
            draft = draft.line("Via", &format!("SIP/2.0/UDP {};branch={branch}-inner", self.host));
        }
        self.product(draft, "User-Agent")
    }

    /// Adds a product name that is unique to this peer, and that the switch must hide.
    pub(super) fn product(&self, draft: Draft, header: &str) -> Draft {
        match (self.flavor, self.host) {
            (Flavor::Plain, _) | (_, SocketAddr::V6(_)) => draft,
            (_, SocketAddr::V4(host)) => {
                draft.line(header, &format!("Phone/{}", host.ip().to_bits()))
            }
        }
    }

    pub(super) fn record_route(&self, draft: Draft) -> Draft {
        match self.proxy() {
            Some(proxy) => draft.line("Record-Route", &format!("<{proxy}>")),
            None => draft,
        }
    }

    fn proxy(&self) -> Option<String> {
        (self.flavor == Flavor::Proxied).then(|| format!("sip:{};lr", self.source))
    }
}

/// The state needed to send and validate in-dialog requests.
#[derive(Clone, Debug)]
pub(super) struct UaDialog {
    call_id: String,
    /// The local name-addr and tag.
    local: String,
    /// The remote name-addr and tag.
    remote: String,
    /// The user part of our Contact.
    user: String,
    /// The remote target, from Contact.
    target: String,
    /// The route set in the order of sending.
    routes: Vec<String>,
    /// The CSeq of the last request sent.
    pub(super) local_cseq: u32,
    /// The CSeq of the last request received, or 0.
    pub(super) remote_cseq: u32,
    /// Overrides the destination given by the route set and target.
    fixed: Option<SocketAddr>,
}

impl UaDialog {
    /// The caller's dialog, from a 2xx or a reliable provisional response (section 12.1.2).
    pub(super) fn of_caller(response: &UaMessage, path: &Path, fixed: Option<SocketAddr>) -> Self {
        let mut routes = record_routes(response);
        routes.reverse();
        // Our requests are written as they leave our own proxy.
        routes.retain(|route| Some(syntax::uri(route)) != path.proxy().as_deref());
        let local = response.get("from");
        Self {
            call_id: response.call_id().to_owned(),
            local: local.to_owned(),
            remote: response.get("to").to_owned(),
            user: syntax::user(syntax::uri(local)).unwrap_or_default().to_owned(),
            target: contact(response).unwrap_or_default(),
            routes,
            local_cseq: response.cseq().0,
            remote_cseq: 0,
            fixed,
        }
    }

    /// The callee's dialog, from the INVITE and our tag (section 12.1.1).
    pub(super) fn of_callee(invite: &UaMessage, tag: &str) -> Self {
        Self {
            call_id: invite.call_id().to_owned(),
            local: format!("{};tag={tag}", invite.get("to")),
            remote: invite.get("from").to_owned(),
            user: "callee".to_owned(),
            target: contact(invite).unwrap_or_default(),
            routes: record_routes(invite),
            local_cseq: 100,
            remote_cseq: invite.cseq().0,
            fixed: None,
        }
    }

    /// Sends all requests to `to`, with the Request-URI `uri`.
    pub(super) fn pin(&mut self, uri: &str, to: SocketAddr) {
        self.target = uri.to_owned();
        self.fixed = Some(to);
    }

    /// Takes the remote target from a target refresh request or its 2xx (section 12.2).
    pub(super) fn refresh_target(&mut self, message: &UaMessage, path: &Path) {
        if let Some(target) = contact(message).filter(|_| path.flavor != Flavor::Sipp) {
            self.target = target;
        }
    }

    /// Starts a request and returns it with its destination, or `None` if the next hop is not an IP
    /// address.
    pub(super) fn request(
        &self,
        method: UaMethod,
        cseq: u32,
        branch: &str,
        path: &Path,
    ) -> Option<(SocketAddr, Draft)> {
        let first = self.routes.first().map(|route| syntax::uri(route));
        let strict = first.filter(|uri| syntax::uri_param(uri, "lr").is_none());
        let mut draft = path.request(method, strict.unwrap_or(&self.target), branch);
        for route in self.routes.iter().skip(usize::from(strict.is_some())) {
            draft = draft.line("Route", route);
        }
        if strict.is_some() {
            draft = draft.line("Route", &format!("<{}>", self.target));
        }
        let to = self.fixed.or_else(|| syntax::address(first.unwrap_or(&self.target)))?;
        Some((to, draft.identify(&self.local, &self.remote, &self.call_id, cseq, method)))
    }

    /// Returns whether a request that arrived at `at` follows our Contact and route set, and has the
    /// remote tag.
    pub(super) fn is_addressed_by(&self, request: &UaMessage, at: SocketAddr, path: &Path) -> bool {
        let next_hop = if path.flavor == Flavor::Proxied { path.source } else { path.contact };
        !path.flavor.is_strict()
            || (at == next_hop
                && request.uri() == path.contact(&self.user)
                && request.header("route").map(syntax::uri) == path.proxy().as_deref()
                && request.tag("from") == syntax::param(&self.remote, "tag"))
    }
}

fn record_routes(message: &UaMessage) -> Vec<String> {
    message.list("record-route").into_iter().map(str::to_owned).collect()
}

fn contact(message: &UaMessage) -> Option<String> {
    message.list("contact").first().map(|value| syntax::uri(value).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dialog(routes: &[&str]) -> UaDialog {
        UaDialog {
            call_id: "c".into(),
            local: "<sip:a@h>;tag=1".into(),
            remote: "<sip:b@h>;tag=2".into(),
            user: "a".into(),
            target: "sip:b@127.0.0.9:5070".into(),
            routes: routes.iter().map(|&route| route.to_owned()).collect(),
            local_cseq: 1,
            remote_cseq: 0,
            fixed: None,
        }
    }

    fn bye(dialog: &UaDialog) -> (SocketAddr, String) {
        let path = Path::new(Flavor::Plain, SocketAddr::from(([127, 0, 0, 1], 5060)));
        let (to, draft) = dialog.request(UaMethod::Bye, 2, "z9", &path).unwrap();
        (to, String::from_utf8(draft.end(None).to_vec()).unwrap())
    }

    #[test]
    fn without_routes_the_contact_is_the_next_hop() {
        let (to, text) = bye(&dialog(&[]));
        assert_eq!(to, "127.0.0.9:5070".parse().unwrap());
        assert!(text.starts_with("BYE sip:b@127.0.0.9:5070 SIP/2.0\r\n"), "{text}");
    }

    #[test]
    fn loose_routes_are_listed_and_the_first_is_the_next_hop() {
        let (to, text) = bye(&dialog(&["<sip:127.0.0.7;lr>", "<sip:127.0.0.8;lr>"]));
        assert_eq!(to, "127.0.0.7:5060".parse().unwrap());
        assert!(text.starts_with("BYE sip:b@127.0.0.9:5070 SIP/2.0\r\n"), "{text}");
        assert!(text.contains("Route: <sip:127.0.0.7;lr>\r\nRoute: <sip:127.0.0.8;lr>\r\n"));
    }

    #[test]
    fn a_strict_route_becomes_the_request_uri() {
        let (to, text) = bye(&dialog(&["<sip:127.0.0.7>"]));
        assert_eq!(to, "127.0.0.7:5060".parse().unwrap());
        assert!(text.starts_with("BYE sip:127.0.0.7 SIP/2.0\r\n"), "{text}");
        assert!(text.contains("Route: <sip:b@127.0.0.9:5070>\r\n"), "{text}");
    }
}
