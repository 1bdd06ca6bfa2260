//! The peers' retransmission timers (RFC 3261), written independently of
//! `holdline_sip::transaction`.

use std::net::SocketAddr;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SentDatagram {
    pub(crate) from: SocketAddr,
    pub(crate) to: SocketAddr,
    pub(crate) text: String,
}

/// The outputs of a peer: datagrams to send and violations found.
#[derive(Debug, Default)]
pub(crate) struct PeerOutput {
    pub(crate) sends: Vec<SentDatagram>,
    pub(crate) violations: Vec<String>,
}

impl PeerOutput {
    pub(crate) fn flag(&mut self, who: &str, what: impl Into<String>) {
        self.violations.push(format!("{who}: {}", what.into()));
    }
}

/// The kind of message being retransmitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    Invite,
    Cancel,
    Bye,
    Success,
    Failure,
    /// A reliable provisional response.
    Reliable,
    Prack,
    /// The in-dialog non-INVITE request with this index.
    PlannedRequest(usize),
    /// The re-INVITE with this index.
    Reinvite(usize),
    /// The CANCEL for the re-INVITE with this index.
    CancelReinvite(usize),
    /// The final response to the received re-INVITE with this index.
    ReinviteResponse(usize),
}

#[derive(Debug)]
struct Retransmission {
    what: MessageKind,
    datagram: SentDatagram,
    at: u64,
    wait_ms: u64,
    give_up_at: u64,
}

/// The pending retransmissions of one peer.
#[derive(Debug, Default)]
pub(crate) struct Retransmitter {
    all: Vec<Retransmission>,
}

const T1_MS: u64 = 500;
const T2_MS: u64 = 4_000;

impl Retransmitter {
    /// Sends a datagram and schedules retransmissions at doubling intervals, up to T2 except for
    /// INVITEs.
    pub(crate) fn start(
        &mut self,
        now: u64,
        what: MessageKind,
        datagram: SentDatagram,
        out: &mut PeerOutput,
    ) {
        out.sends.push(datagram.clone());
        let give_up_at = now + 64 * T1_MS;
        let resend =
            Retransmission { what, datagram, at: now + T1_MS, wait_ms: 2 * T1_MS, give_up_at };
        self.all.push(resend);
    }

    pub(crate) fn stop(&mut self, what: MessageKind) {
        self.all.retain(|resend| resend.what != what);
    }

    /// Returns the datagram being retransmitted for `what`.
    pub(crate) fn of(&self, what: MessageKind) -> Option<SentDatagram> {
        let resend = self.all.iter().find(|resend| resend.what == what)?;
        Some(resend.datagram.clone())
    }

    /// Sends the retransmissions that are due. Returns the messages that timed out after 64×T1.
    pub(crate) fn tick(&mut self, now: u64, out: &mut PeerOutput) -> Vec<MessageKind> {
        let mut given_up = Vec::new();
        self.all.retain_mut(|resend| {
            if resend.give_up_at <= now {
                given_up.push(resend.what);
                return false;
            }
            if resend.at <= now {
                out.sends.push(resend.datagram.clone());
                resend.at = now + resend.wait_ms;
                resend.wait_ms *= 2;
                if !matches!(resend.what, MessageKind::Invite | MessageKind::Reinvite(_)) {
                    resend.wait_ms = resend.wait_ms.min(T2_MS);
                }
            }
            true
        });
        given_up
    }

    pub(crate) fn next(&self) -> Option<u64> {
        self.all.iter().map(|resend| resend.at.min(resend.give_up_at)).min()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }
}
