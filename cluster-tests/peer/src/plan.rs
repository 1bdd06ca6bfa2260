//! Scripts and orders for callers and callees.

use std::net::SocketAddr;
use std::time::Duration;

use super::message::UaMethod;

/// The RTP port of a peer that has no audio.
const AUDIO_PORT: u16 = 40_000;

/// When a scripted step happens. A [`Trigger`] always makes it happen immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// After this delay from the previous step.
    After(Duration),
    /// Only on a [`Trigger`].
    OnTrigger,
}

impl When {
    /// Immediately after the previous step.
    pub const AT_ONCE: Self = Self::After(Duration::ZERO);

    /// Returns a delay of `ms` milliseconds from the previous step.
    #[must_use]
    pub const fn ms(ms: u64) -> Self {
        Self::After(Duration::from_millis(ms))
    }
}

/// A call to be placed.
#[derive(Clone, Debug)]
pub struct CallerPlan {
    /// The called number. It must be unique in the run, because it identifies the call in both
    /// ledgers and the CDR.
    pub number: String,
    /// The user part of From. By default it is made from `number`, and is not a telephone number.
    pub caller_id: Option<String>,
    /// Where the INVITE goes.
    pub to: SocketAddr,
    /// When the caller sends BYE, measured from its ACK.
    pub hang_up: When,
    /// When the caller sends CANCEL, measured from the first response with at least the status
    /// `cancel_from`. It is never sent before a provisional response.
    pub cancel: When,
    pub cancel_from: u16,
    /// When the caller ACKs the 2xx.
    pub ack: When,
    /// The INVITE carries no SDP; the ACK does.
    pub late_offer: bool,
    /// Overrides the destination of in-dialog requests, ignoring Route and Contact.
    pub in_dialog_to: Option<SocketAddr>,
    /// Performs [`Trigger::Duplicate`] with this address when the call is answered.
    pub duplicate_to: Option<SocketAddr>,
    /// With `None`, any in-dialog request but BYE and OPTIONS is an anomaly.
    pub in_dialog: Option<InDialog>,
    /// The RTP port in its SDP.
    pub audio_port: u16,
    /// Its SRTP master key and salt in Base64, which it offers, and uses to answer an offer of SRTP.
    pub sdes_key: Option<&'static str>,
}

impl CallerPlan {
    /// Returns a call that is acknowledged immediately and held until a trigger.
    #[must_use]
    pub fn hold(number: impl Into<String>, to: SocketAddr) -> Self {
        Self {
            number: number.into(),
            caller_id: None,
            to,
            hang_up: When::OnTrigger,
            cancel: When::OnTrigger,
            cancel_from: 101,
            ack: When::AT_ONCE,
            late_offer: false,
            in_dialog_to: None,
            duplicate_to: None,
            in_dialog: None,
            audio_port: AUDIO_PORT,
            sdes_key: None,
        }
    }

    /// Hangs up `ms` milliseconds after the ACK.
    #[must_use]
    pub fn hang_up_after_ms(mut self, ms: u64) -> Self {
        self.hang_up = When::ms(ms);
        self
    }
}

/// How a callee handles a call.
#[derive(Clone, Copy, Debug)]
pub struct CalleeScript {
    /// Whether it sends 100 immediately (RFC 3261 section 17.2.1). Without it, a callee that sends
    /// nothing else appears to be down.
    pub trying: bool,
    /// When it rings, measured from the INVITE. With `None`, it does not ring.
    pub ring: Option<When>,
    /// Sends 183 with SDP instead of 180.
    pub early_media: bool,
    /// Retransmits the 183 until its PRACK (RFC 3262).
    pub is_reliable: bool,
    /// Responds with 401 to an INVITE without credentials, which counts as a call of its own.
    pub challenges: bool,
    /// Accepts a CANCEL but keeps ringing.
    pub ignores_cancel: bool,
    /// The final response, timed from the ringing, or from the INVITE if it does not ring.
    pub last: Last,
    /// When it sends BYE, measured from the ACK.
    pub hang_up: When,
    /// Additional headers of the final response.
    pub headers: &'static [(&'static str, &'static str)],
    /// With `None`, any in-dialog request but BYE and OPTIONS is an anomaly.
    pub in_dialog: Option<InDialog>,
    /// The RTP port in its SDP.
    pub audio_port: u16,
    /// Its SRTP master key and salt in Base64, which it offers, and uses to answer an offer of SRTP.
    pub sdes_key: Option<&'static str>,
}

/// What a peer does in an established call.
#[derive(Clone, Copy, Debug)]
pub struct InDialog {
    /// The requests that it sends, one at a time. It retries after a 491.
    pub requests: &'static [PlannedRequest],
    /// Its response to a re-INVITE or UPDATE. Other requests get 200.
    pub status: u16,
    /// The delay before each final response. A delayed re-INVITE gets 180 immediately.
    pub wait_ms: u64,
    /// Whether its later session descriptions have another port than its first.
    pub changes_port: bool,
}

impl InDialog {
    /// Sends no requests, accepts a re-INVITE from any address, and follows its Contact.
    pub const ACCEPTS: Self = Self { requests: &[], status: 200, wait_ms: 0, changes_port: false };
}

/// An in-dialog request to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedRequest {
    /// The delay from the ACK.
    pub after_ms: u64,
    pub method: UaMethod,
    /// Whether it carries SDP. If a re-INVITE does not, its ACK does.
    pub has_offer: bool,
    /// The DTMF digit that an INFO without SDP carries.
    pub digit: Option<char>,
    /// When a re-INVITE is canceled, measured from the request.
    pub cancel: When,
    /// Additional headers.
    pub headers: &'static [(&'static str, &'static str)],
}

/// A final response and its timing.
#[derive(Clone, Copy, Debug)]
pub enum Last {
    /// 200 with SDP.
    Answer(When),
    /// A failure with that status.
    Reject(u16, When),
}

impl Last {
    pub(super) const fn when(self) -> When {
        let (Self::Answer(when) | Self::Reject(_, when)) = self;
        when
    }
}

impl CalleeScript {
    /// Rings immediately, answers after `ms` milliseconds and waits for the BYE.
    #[must_use]
    pub const fn answer_after_ms(ms: u64) -> Self {
        Self {
            trying: true,
            ring: Some(When::AT_ONCE),
            early_media: false,
            is_reliable: false,
            challenges: false,
            ignores_cancel: false,
            last: Last::Answer(When::ms(ms)),
            hang_up: When::OnTrigger,
            headers: &[],
            in_dialog: None,
            audio_port: AUDIO_PORT,
            sdes_key: None,
        }
    }

    /// Rings immediately and answers only on a trigger.
    #[must_use]
    pub const fn ring_only() -> Self {
        Self { last: Last::Answer(When::OnTrigger), ..Self::answer_after_ms(0) }
    }

    /// Sends only the 100 until triggered.
    #[must_use]
    pub const fn wait() -> Self {
        Self { ring: Some(When::OnTrigger), ..Self::ring_only() }
    }

    /// Rejects the call immediately with `status`.
    #[must_use]
    pub const fn reject(status: u16) -> Self {
        Self { ring: None, last: Last::Reject(status, When::AT_ONCE), ..Self::ring_only() }
    }

    /// Sends no response.
    #[must_use]
    pub const fn silent() -> Self {
        Self { trying: false, ..Self::wait() }
    }
}

/// An action that a test triggers on a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// Callee: ring.
    Ring,
    /// Callee: send the scripted final response.
    Answer,
    /// Caller: ACK the 2xx.
    Ack,
    /// Caller: send CANCEL.
    Cancel,
    /// Caller: stop retransmitting the INVITE, as before trying another server (RFC 3263 section
    /// 4.3), and cancel it if it gets a response after all.
    Abandon,
    /// Either: send BYE.
    HangUp,
    /// Caller: send the INVITE of a ringing or active call again, to another address and with a new
    /// branch. Any response but 482 is an anomaly. The ledger records the copy and its responses
    /// with the method `Other`, to keep them apart from the call's own.
    Duplicate(SocketAddr),
    /// Either: drop the dialog without a BYE, so that OPTIONS gets 481.
    Forget,
}

/// An order to an endpoint.
#[derive(Clone, Debug)]
pub enum Order {
    /// Place a call.
    Place(CallerPlan),
    /// Trigger an action on the calls to this number. At a callee it also applies if the INVITE
    /// arrives later.
    Trigger(String, Trigger),
    /// Set the script for numbers with this prefix. The longest prefix wins.
    Script(String, CalleeScript),
    /// Drop all calls and empty the ledger, but keep the scripts. A long test thus bounds its memory.
    Forget,
}
