//! A peer's dialog state and addresses.

use std::net::SocketAddr;

use super::retransmit::SentDatagram;
use super::script::Flavor;
use super::text::{self, Text, address_in, uri_in};

/// A peer's source address, Contact address and optional proxy.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    user: &'static str,
    flavor: Flavor,
    host: SocketAddr,
    contact: SocketAddr,
    proxy: Option<SocketAddr>,
}

impl Path {
    pub(crate) fn caller(flavor: Flavor) -> Self {
        Self::new("alice", flavor, "10.2.0.1", "10.2.0.9")
    }

    /// Returns the addresses of the callee at target `index`.
    pub(crate) fn callee(flavor: Flavor, index: usize) -> Self {
        match index {
            0 => Self::new("bob", flavor, "10.3.0.1", "10.3.0.91"),
            1 => Self::new("bea", flavor, "10.3.0.2", "10.3.0.92"),
            _ => Self::new("ben", flavor, "10.3.0.3", "10.3.0.93"),
        }
    }

    fn new(user: &'static str, flavor: Flavor, host: &str, proxy: &str) -> Self {
        let address = |host: &str, port: u16| format!("{host}:{port}").parse().expect("constant");
        Self {
            user,
            flavor,
            host: address(host, 5060),
            contact: address(host, if flavor == Flavor::Sipp { 5060 } else { 5062 }),
            proxy: (flavor == Flavor::Proxied).then(|| address(proxy, 5060)),
        }
    }

    pub(crate) fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// Returns the address that the peer sends from and receives new calls at.
    pub(crate) fn source(&self) -> SocketAddr {
        self.proxy.unwrap_or(self.host)
    }

    pub(crate) fn owns(&self, address: SocketAddr) -> bool {
        [Some(self.host), Some(self.contact), self.proxy].contains(&Some(address))
    }

    pub(crate) fn contact_uri(&self) -> String {
        format!("sip:{}@{};line=7", self.user, self.contact)
    }

    /// Returns the Via headers of a request from this peer, with the proxy's on top if there is
    /// one.
    pub(crate) fn vias(&self, branch: &str) -> Vec<(&'static str, String)> {
        let own = |address: SocketAddr, branch: &str| {
            ("Via", format!("SIP/2.0/UDP {address};branch={branch}"))
        };
        match self.proxy {
            Some(proxy) => vec![own(proxy, branch), own(self.host, &format!("{branch}-inner"))],
            None => vec![own(self.host, branch)],
        }
    }

    pub(crate) fn record_route(&self) -> Option<(&'static str, String)> {
        self.proxy.map(|proxy| ("Record-Route", format!("<sip:{proxy};lr>")))
    }

    /// Returns the address at which in-dialog requests must arrive.
    fn expected_at(&self) -> SocketAddr {
        self.proxy.unwrap_or(self.contact)
    }
}

/// A peer's view of its dialog.
#[derive(Debug)]
pub(crate) struct PeerDialog {
    call_id: String,
    local: String,
    remote: String,
    target: String,
    peer: SocketAddr,
    invite_cseq: u32,
    local_cseq: u32,
    remote_cseq: u32,
}

impl PeerDialog {
    /// Creates the caller's dialog from a 2xx or a reliable provisional response.
    pub(crate) fn of_answer(answer: &Text, switch: SocketAddr, path: &Path) -> Self {
        let invite_cseq = answer.cseq().0;
        let first = format!("sip:+4930123@{switch}");
        let (target, peer) = Self::remote(answer, first, switch, path);
        Self {
            call_id: answer.call_id().to_owned(),
            local: answer.get("From").to_owned(),
            remote: answer.get("To").to_owned(),
            target,
            peer,
            invite_cseq,
            local_cseq: invite_cseq,
            remote_cseq: 0,
        }
    }

    /// Creates the callee's dialog from the INVITE, with local tag `tag`.
    pub(crate) fn of_invite(invite: &Text, from: SocketAddr, tag: &str, path: &Path) -> Self {
        let (target, peer) = Self::remote(invite, format!("sip:service@{from}"), from, path);
        Self {
            call_id: invite.call_id().to_owned(),
            local: format!("{};tag={tag}", invite.get("To")),
            remote: invite.get("From").to_owned(),
            target,
            peer,
            invite_cseq: invite.cseq().0,
            local_cseq: 100,
            remote_cseq: invite.cseq().0,
        }
    }

    /// Returns the remote target and its address: the Contact or, for SIPp, the call's original
    /// destination.
    fn remote(
        message: &Text,
        first: String,
        peer: SocketAddr,
        path: &Path,
    ) -> (String, SocketAddr) {
        if path.flavor == Flavor::Sipp {
            return (first, peer);
        }
        let target = message.contact().to_owned();
        let peer = address_in(&target).unwrap_or(peer);
        (target, peer)
    }

    pub(crate) fn remote_tag(&self) -> &str {
        self.remote.rsplit_once("tag=").map_or("", |(_, tag)| tag)
    }

    /// Builds a request with the next CSeq.
    pub(crate) fn request(
        &mut self,
        method: &str,
        branch: &str,
        sdp: Option<&str>,
        path: &Path,
    ) -> SentDatagram {
        self.local_cseq += 1;
        self.write(method, self.local_cseq, branch, sdp, path)
    }

    /// Builds the ACK for the initial 2xx. The result is the same on every call.
    pub(crate) fn ack(&self, branch: &str, sdp: Option<&str>, path: &Path) -> SentDatagram {
        self.write("ACK", self.invite_cseq, branch, sdp, path)
    }

    /// Builds the ACK for the final response to a re-INVITE.
    pub(crate) fn ack_of(
        &self,
        cseq: u32,
        branch: &str,
        sdp: Option<&str>,
        path: &Path,
    ) -> SentDatagram {
        self.write("ACK", cseq, branch, sdp, path)
    }

    /// Continues the CSeq numbering of the early dialog.
    pub(crate) fn continue_from(&mut self, early: &Self) {
        self.local_cseq = self.local_cseq.max(early.local_cseq);
    }

    /// Returns the CSeq number of the last request sent.
    pub(crate) fn local_cseq(&self) -> u32 {
        self.local_cseq
    }

    /// Returns the highest CSeq number received.
    pub(crate) fn remote_cseq(&self) -> u32 {
        self.remote_cseq
    }

    /// Returns whether the ACK belongs to the INVITE that created the dialog.
    pub(crate) fn is_first_ack(&self, ack: &Text) -> bool {
        ack.cseq().0 == self.invite_cseq
    }

    fn write(
        &self,
        method: &str,
        cseq: u32,
        branch: &str,
        sdp: Option<&str>,
        path: &Path,
    ) -> SentDatagram {
        let mut headers = path.vias(branch);
        headers.extend([
            ("From", self.local.clone()),
            ("To", self.remote.clone()),
            ("Call-ID", self.call_id.clone()),
            ("CSeq", format!("{cseq} {method}")),
            ("Max-Forwards", "70".to_owned()),
            ("User-Agent", format!("{}Agent/1.0", path.user)),
        ]);
        if matches!(method, "INVITE" | "UPDATE" | "REFER") {
            headers.push(("Contact", format!("<{}>", path.contact_uri())));
        }
        let text = text::write(&format!("{method} {} SIP/2.0", self.target), &headers, sdp);
        SentDatagram { from: path.source(), to: self.peer, text }
    }

    /// Validates an in-dialog request and returns the first violation, if any.
    pub(crate) fn check_request(
        &mut self,
        at: SocketAddr,
        request: &Text,
        path: &Path,
    ) -> Option<String> {
        let (cseq, method) = request.cseq();
        let violation = |what: String| Some(format!("{what}: {}", request.brief()));
        if request.call_id() != self.call_id {
            return violation("wrong Call-ID".to_owned());
        }
        if method == "ACK" {
            // An ACK has the CSeq of its INVITE and may be retransmitted after a BYE.
            if cseq != self.invite_cseq {
                return violation("the ACK's CSeq differs from the INVITE's".to_owned());
            }
        } else if cseq < self.remote_cseq {
            return violation(format!("CSeq is lower than {}", self.remote_cseq));
        } else {
            self.remote_cseq = cseq;
        }
        if path.flavor == Flavor::Sipp {
            return None;
        }
        let own_tag = self.local.rsplit_once("tag=").map_or("", |(_, tag)| tag);
        if request.tag("To") != own_tag || request.tag("From") != self.remote_tag() {
            return violation("the tags belong to another dialog".to_owned());
        }
        if request.uri() != path.contact_uri() {
            return violation(format!("the Request-URI is not the Contact {}", path.contact_uri()));
        }
        if at != path.expected_at() {
            return violation(format!("received at {at} instead of {}", path.expected_at()));
        }
        let route = request.get("Route");
        match path.record_route() {
            Some((_, expected)) if uri_in(route) != uri_in(&expected) => {
                violation(format!("Route is {route:?} instead of {expected}"))
            }
            None if !route.is_empty() => {
                violation(format!("Route is {route:?} without a route set"))
            }
            Some(_) | None => None,
        }
    }
}
