//! One peer of a run, and its view of the call.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use holdline_model::NodeId;
use holdline_peer::{
    Anomaly, Endpoint, Entry, Exchange, Flavor, Kind, Ledger, Media, Order, Path, UaMessage,
    UaMethod, UaRole, Way,
};

use super::node::address;
use super::script::{Ignores, Script, is_dead};

/// A peer that takes part in at most one call. Its clock starts with the run.
#[derive(Debug)]
pub(crate) struct Party {
    pub(crate) name: String,
    pub(crate) role: UaRole,
    pub(crate) endpoint: Endpoint<Duration>,
    pub(crate) ledger: Ledger<Duration>,
    pub(crate) is_dead: bool,
    pub(crate) ignores: Option<Ignores>,
    /// The addresses to which this peer has sent.
    pub(crate) opened: BTreeSet<SocketAddr>,
    /// Whether the current owner has received a response from this peer.
    pub(crate) reached_owner: bool,
}

/// The final state of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartyOutcome {
    pub(crate) role: UaRole,
    pub(crate) has_call: bool,
    /// The final response to the initial INVITE.
    pub(crate) status: Option<u16>,
    /// Whether the initial INVITE was acknowledged, and whether every re-INVITE was.
    pub(crate) acked: bool,
    pub(crate) reinvites_acked: bool,
    /// The direction of the first BYE that completed.
    pub(crate) ended: Option<Way>,
    pub(crate) early_sdp: bool,
    /// Direction, method, presence of SDP and final status of each in-dialog request.
    pub(crate) in_dialog: Vec<(Way, UaMethod, bool, Option<u16>)>,
    /// The callee is ringing, but none of its responses reached the owner. It must not be canceled
    /// (RFC 3261 section 9.1) and is left to time out.
    pub(crate) never_reached_owner: bool,
}

/// Returns the address that a peer sends from and is called at.
pub(crate) fn source(role: UaRole, index: usize) -> SocketAddr {
    let network = if role == UaRole::Caller { 2 } else { 3 };
    ([10, network, 0, u8::try_from(index + 1).expect("few peers")], 5060).into()
}

impl Party {
    /// Creates the callers of a script, followed by its callees.
    pub(crate) fn all(script: &Script, flavor: Flavor) -> Vec<Self> {
        let callers =
            (0..script.callers.len()).map(|index| Self::new(UaRole::Caller, index, flavor));
        let callees = script.callees.iter().enumerate().map(|(index, callee)| {
            let mut party =
                Self { is_dead: is_dead(callee), ..Self::new(UaRole::Callee, index, flavor) };
            let order = Order::Script(String::new(), *callee);
            party.endpoint.order(Duration::ZERO, &mut party.ledger, order);
            party
        });
        let mut all: Vec<Self> = callers.chain(callees).collect();
        script.ignoring.iter().for_each(|(index, what)| all[*index].ignores = Some(*what));
        all
    }

    fn new(role: UaRole, index: usize, flavor: Flavor) -> Self {
        let seed = 2 * index as u64 + role as u64;
        Self {
            name: format!("{role:?} {index}"),
            role,
            endpoint: Endpoint::on(Path::new(flavor, source(role, index)), seed),
            ledger: Ledger::default(),
            is_dead: false,
            ignores: None,
            opened: BTreeSet::new(),
            reached_owner: false,
        }
    }

    /// Returns the calls and their indexes, apart from an INVITE that this peer challenged.
    fn calls(&self) -> impl Iterator<Item = (usize, &Entry<Duration>)> {
        let entries = self.ledger.entries().iter().enumerate();
        entries.filter(|(_, entry)| entry.sent(Kind::Response(401, UaMethod::Invite)).is_none())
    }

    /// Returns the transactions of the call.
    pub(crate) fn exchanges(&self) -> impl Iterator<Item = Exchange<'_>> {
        self.calls().take(1).flat_map(|(index, _)| self.endpoint.exchanges(index))
    }

    /// Returns whether a message from one of the switch's addresses reaches this peer.
    pub(crate) fn receives(&self, from: SocketAddr, message: &UaMessage) -> bool {
        let is_reinvite =
            Kind::of(message) == Kind::Request(UaMethod::Invite) && message.tag("to").is_some();
        let is_ignored = self.ignores.is_some_and(|ignores| match ignores {
            Ignores::Reinvites => is_reinvite,
            Ignores::Unsolicited => !self.opened.contains(&from),
            Ignores::OtherRelays => {
                let first = format!("c=IN IP4 {}\r\n", address(NodeId(1)).ip());
                is_reinvite && !String::from_utf8_lossy(&message.body).contains(&first)
            }
            Ignores::Everything => true,
        });
        !self.is_dead && (from == address(NodeId(1)) || !is_ignored)
    }

    pub(crate) fn is_firewalled(&self) -> bool {
        self.ignores == Some(Ignores::Everything)
    }

    pub(crate) fn media(&self) -> Option<&Media> {
        // A callee that is dialed again has its session in the last call.
        self.endpoint.media(self.calls().last()?.0)
    }

    pub(crate) fn invite(&self) -> Option<Exchange<'_>> {
        let mut invites =
            self.exchanges().filter(|exchange| exchange.request.cseq().1 == UaMethod::Invite);
        invites.find(|invite| invite.request.tag("to").is_none())
    }

    /// Returns the bodies of the NOTIFYs that have ended a subscription of this peer.
    pub(crate) fn last_notifications(&self) -> impl Iterator<Item = &[u8]> {
        let is_last = |exchange: &Exchange<'_>| {
            exchange.request.get("subscription-state").starts_with("terminated")
        };
        self.exchanges().filter(is_last).map(|exchange| &*exchange.request.body)
    }

    pub(crate) fn outcome(&self, is_lossy: bool) -> PartyOutcome {
        let invite = self.invite();
        let entry = self.calls().next().map(|(_, entry)| entry);
        let received = |kind| entry.and_then(|entry| entry.received(kind));
        let byes = [
            (received(Kind::Response(200, UaMethod::Bye)), Way::Sent),
            (received(Kind::Request(UaMethod::Bye)), Way::Received),
        ];
        // The number of keepalives, of progress reports and of retries after glare depends on takeovers.
        let in_dialog = self.exchanges().filter(|exchange| {
            exchange.request.tag("to").is_some()
                && !matches!(exchange.request.cseq().1, UaMethod::Bye | UaMethod::Cancel)
                && !exchange.request.is_keepalive()
                && exchange.request.header("subscription-state").is_none()
                && exchange.status != Some(491)
        });
        let in_dialog: Vec<_> = in_dialog.collect();
        let mut reinvites =
            in_dialog.iter().filter(|exchange| exchange.request.cseq().1 == UaMethod::Invite);
        let summary = |exchange: Exchange<'_>| {
            (exchange.way, exchange.request.cseq().1, exchange.request.has_sdp(), exchange.status)
        };
        let is_ringing =
            invite.is_some_and(|invite| invite.way == Way::Received && invite.status.is_none());
        PartyOutcome {
            role: self.role,
            has_call: invite.is_some(),
            status: invite.and_then(|invite| invite.status),
            acked: invite.is_some_and(|invite| invite.is_acked),
            reinvites_acked: reinvites.all(|reinvite| reinvite.is_acked),
            ended: byes
                .into_iter()
                .filter(|bye| bye.0.is_some())
                .min_by_key(|bye| bye.0)
                .map(|bye| bye.1),
            early_sdp: received(Kind::Response(183, UaMethod::Invite)).is_some(),
            in_dialog: in_dialog.iter().copied().map(summary).collect(),
            never_reached_owner: is_lossy && is_ringing && !self.reached_owner,
        }
    }

    /// Returns the protocol violations that this peer saw, except the `excused` anomalies.
    pub(crate) fn violations(&self, excused: &[Anomaly], is_in_order: bool) -> Vec<String> {
        let anomalies =
            self.ledger.anomalies().into_iter().filter(|(_, anomaly)| !excused.contains(anomaly));
        let mut found: Vec<String> = anomalies.map(|(_, anomaly)| format!("{anomaly:?}")).collect();
        // If the INVITE was lost, a new owner cannot know whether a losing branch received it.
        let is_excused =
            |what| what == Ok(Kind::Request(UaMethod::Cancel)) && self.invite().is_none();
        let strays = self.ledger.strays().iter().filter(|stray| !is_excused(stray.what));
        found.extend(strays.map(|stray| format!("no call for {:?}", stray.what)));
        if self.calls().count() > 1 || self.ledger.entries().len() > 2 {
            found.push("a second call".to_owned());
        }
        let ended = self.calls().any(|(_, entry)| entry.over);
        for exchange in self.exchanges().filter(|exchange| exchange.way == Way::Received) {
            let is_accepted =
                exchange.request.cseq().1 == UaMethod::Invite && exchange.status == Some(200);
            // SIPp stops retransmitting at the BYE, so a lost 2xx or ACK may stay lost.
            if is_accepted
                && !exchange.is_acked
                && (self.endpoint.path.flavor.is_strict() || !ended)
            {
                found.push(format!("a 2xx got no ACK: {}", exchange.request.brief()));
            }
            if is_in_order && exchange.request.is_keepalive() && exchange.status == Some(500) {
                found.push(format!("a keepalive had too low a CSeq: {}", exchange.request.brief()));
            }
        }
        found.into_iter().map(|what| format!("{}: {what}", self.name)).collect()
    }
}
