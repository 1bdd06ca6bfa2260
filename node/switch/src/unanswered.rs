//! Tracks requests from connections until they get a response.
//!
//! Over UDP a peer retransmits its request, so the call's next owner receives it after a takeover.
//! Over a connection the peer sends it only once (RFC 3261 section 17.1.2.2). The node that read
//! the request therefore redelivers it to the call's current owner on the UDP retransmission
//! schedule. Owners recognize duplicates. The same holds for a final response to an INVITE, which is
//! redelivered until its ACK is sent, because its slot may move or its owner die.
//!
//! Only the holder of the connection's address sees the response. When the address moves, the new
//! holder therefore *adopts* the message, and the previous one forgets it.
//!
//! Invariant: tracked requests are bounded in number, size and time. An excess request is delivered
//! only once.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::{Flow, Millis, WaitQueue};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{
    NonInviteClient, NonInviteClientInput, NonInviteClientOutput, NonInviteClientState, TimerConfig,
};
use parking_lot::Mutex;

/// The requests that have no response yet. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct UnansweredRequests {
    /// By transaction.
    pub(crate) queue: Arc<Mutex<WaitQueue<u64, UnansweredRequest>>>,
    keys: RandomState,
}

#[derive(Debug)]
pub(crate) struct UnansweredRequest {
    flow: Flow,
    bytes: usize,
    arrived: Option<Millis>,
    /// The client transaction that the sender would run over UDP.
    client: NonInviteClient,
}

impl Default for UnansweredRequests {
    fn default() -> Self {
        let size_of = |request: &UnansweredRequest| request.bytes;
        let queue = WaitQueue::new("response", MAX_REQUESTS).max_bytes(MAX_BYTES, size_of);
        Self { queue: Arc::new(Mutex::new(queue)), keys: RandomState::new() }
    }
}

impl UnansweredRequests {
    /// Tracks a message if it came over a connection and expects a response or an ACK. Returns whether
    /// it is tracked.
    pub(crate) fn track(&self, now: Millis, flow: Flow, message: &Message) -> bool {
        self.adopt(now, 0, flow, message)
    }

    /// Like [`Self::track`], for a message that other nodes have tracked for `age_ms`. Its time limit
    /// runs on, or an address that keeps moving would keep it forever.
    pub(crate) fn adopt(&self, now: Millis, age_ms: u64, flow: Flow, message: &Message) -> bool {
        let is_answered = match message.status() {
            None => *message.method() != Method::Ack,
            Some(status) => status >= 200 && *message.method() == Method::Invite,
        };
        if !is_answered || !flow.transport.is_reliable() {
            return false;
        }
        let key = self.tracking_key(message);
        let bytes = message.bytes().len();
        let mut queue = self.queue.lock();
        if *message.method() == Method::Cancel {
            // A copy of the INVITE that follows its CANCEL would ring the callee.
            queue.pop(&self.key_as(message, &Method::Invite));
        }
        if queue.contains(&key) {
            return true;
        }
        // A callee can vary one response without limit, and get no ACK for any of them.
        let is_half_full = queue.len() >= MAX_REQUESTS / 2 || queue.bytes() >= MAX_BYTES / 2;
        if is_half_full && !message.is_request() {
            return false;
        }
        let timers = TimerConfig::default();
        let mut client = NonInviteClient::new(now, timers, false, message.bytes().clone());
        // Discard the first transmission, which the sender has already made.
        client.poll();
        let window = if *message.method() == Method::Invite {
            INVITE_WINDOW_MS
        } else {
            timers.transaction_timeout_ms()
        };
        let request = UnansweredRequest { flow, bytes, arrived: message.arrived(), client };
        queue.push_until(key, request, now.plus_ms(window.saturating_sub(age_ms))).is_ok()
    }

    /// Stops tracking a message that another node has adopted.
    pub(crate) fn forget(&self, bytes: Bytes) {
        if let Ok(message) = Message::parse(bytes) {
            self.queue.lock().pop(&self.tracking_key(&message));
        }
    }

    /// Stops tracking a message when its ACK, a final response, or any response to an INVITE is sent.
    pub(crate) fn answered(&self, bytes: &Bytes) {
        let is_ack = bytes.starts_with(b"ACK ");
        if !(is_ack || bytes.starts_with(b"SIP/2.0 ")) || self.is_empty() {
            return;
        }
        let Ok(sent) = Message::parse(bytes.clone()) else { return };
        if is_ack {
            self.queue.lock().pop(&self.ack_key(&sent));
        } else if sent.status() >= Some(200) || *sent.method() == Method::Invite {
            self.queue.lock().pop(&self.key(&sent));
        }
    }

    /// Returns the requests to redeliver now, each with its [`Message::arrived`], and forgets those
    /// that have timed out.
    pub(crate) fn due(&self, now: Millis) -> Vec<(Flow, Bytes, Option<Millis>)> {
        let mut queue = self.queue.lock();
        let mut due = Vec::new();
        queue.expire(now);
        queue.take_if(|_, UnansweredRequest { flow, arrived, client, .. }| {
            if client.next_timer().is_some_and(|at| at <= now) {
                client.handle(now, NonInviteClientInput::Timer);
            }
            while let Some(output) = client.poll() {
                if let NonInviteClientOutput::Send(again) = output {
                    due.push((*flow, again, *arrived));
                }
            }
            client.state() == NonInviteClientState::Terminated
        });
        due
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.lock().is_empty()
    }

    fn tracking_key(&self, message: &Message) -> u64 {
        if message.is_request() { self.key(message) } else { self.ack_key(message) }
    }

    /// Returns the transaction key. A response has the branch, Call-ID and CSeq of its request (RFC
    /// 3261 section 17.1.3).
    fn key(&self, message: &Message) -> u64 {
        self.key_as(message, message.method())
    }

    fn key_as(&self, message: &Message, method: &Method) -> u64 {
        let branch = message.top_via().branch;
        self.keys.hash_one((branch, message.call_id(), message.cseq().number, method.as_str()))
    }

    /// Returns the key that a final response shares with its ACK, which may have another branch.
    fn ack_key(&self, message: &Message) -> u64 {
        self.keys.hash_one((message.call_id(), message.cseq().number, message.to().tag))
    }
}

/// How often to check for requests to redeliver.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long an INVITE is redelivered. A node that was paused can read an INVITE late, when the caller
/// has already completed that call over a new connection. The call's tombstone then absorbs the
/// copies without a response. After it has expired, they would be rejected.
const INVITE_WINDOW_MS: u64 = holdline_model::limits::TOMBSTONE_MS / 2;

/// The maximum number of tracked requests.
const MAX_REQUESTS: usize = 16_384;
const MAX_BYTES: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use holdline_model::Transport;

    use super::*;

    fn flow(transport: Transport) -> Flow {
        let local = "192.0.2.1:5060".parse().unwrap();
        let peer = "192.0.2.7:999".parse().unwrap();
        Flow::new(transport, local, peer)
    }

    fn message(start: &str, cseq: &str) -> Message {
        let text = format!(
            "{start}\r\nVia: SIP/2.0/TCP 192.0.2.7;branch=z9hG4bK1\r\nFrom: <sip:a@h>;tag=1\r\n\
             To: <sip:b@h>;tag=2\r\nCall-ID: c\r\nCSeq: 7 {cseq}\r\nMax-Forwards: 70\r\n\
             Content-Length: 0\r\n\r\n"
        );
        Message::parse(text.into_bytes().into()).unwrap()
    }

    /// Counts the redeliveries within 40 s.
    fn repeats(requests: &UnansweredRequests, from: Millis) -> usize {
        let moments = (0..400).map(|tenths| from.plus_ms(tenths * 100));
        moments.map(|at| requests.due(at).len()).sum()
    }

    #[test]
    fn redelivers_a_request_on_the_udp_retransmission_schedule() {
        let requests = UnansweredRequests::default();
        let now = Millis(7);
        let bye = message("BYE sip:h SIP/2.0", "BYE").with_arrival(Some(Millis(90_000)));
        requests.track(now, flow(Transport::Tcp), &bye);
        let first = (flow(Transport::Tcp), bye.bytes().clone(), bye.arrived());
        assert_eq!(requests.due(now.plus_ms(500)), [first]);
        assert_eq!(1 + repeats(&requests, now), 10, "timer E fires ten times within 32 s");
        assert!(requests.is_empty());
    }

    #[test]
    fn an_invite_that_was_read_after_a_pause_does_not_outlive_the_tombstone_of_its_call() {
        let requests = UnansweredRequests::default();
        let call_ended = Millis(7);
        let read = call_ended.plus_ms(5_000);
        requests.track(read, flow(Transport::Tcp), &message("INVITE sip:h SIP/2.0", "INVITE"));
        let moments = (0..400).map(|tenths| read.plus_ms(tenths * 100));
        let last = moments.filter(|at| !requests.due(*at).is_empty()).max().unwrap();
        assert!(last.since(call_ended) < holdline_model::limits::TOMBSTONE_MS, "{last:?}");
        assert!(requests.is_empty());
    }

    #[test]
    fn an_adopted_request_keeps_its_time_limit() {
        for (method, window_ms) in [("INVITE", INVITE_WINDOW_MS), ("INFO", 32_000)] {
            let requests = UnansweredRequests::default();
            let now = Millis(7);
            let request = message(&format!("{method} sip:h SIP/2.0"), method);
            assert!(requests.adopt(now, window_ms - 1_000, flow(Transport::Tcp), &request));
            assert_eq!(repeats(&requests, now), 1, "{method}");
        }
    }

    #[test]
    fn a_response_ends_tracking_and_acks_and_datagrams_are_not_tracked() {
        let requests = UnansweredRequests::default();
        let now = Millis(7);
        requests.track(now, flow(Transport::Udp), &message("BYE sip:h SIP/2.0", "BYE"));
        requests.track(now, flow(Transport::Tcp), &message("ACK sip:h SIP/2.0", "ACK"));
        assert!(requests.is_empty());
        for (method, provisional_ends_it) in [("INVITE", true), ("BYE", false)] {
            let start = format!("{method} sip:h SIP/2.0");
            requests.track(now, flow(Transport::Tls), &message(&start, method));
            requests.answered(message("SIP/2.0 200 OK", "OPTIONS").bytes());
            assert!(!requests.is_empty(), "the response belongs to another request");
            requests.answered(message("SIP/2.0 100 Trying", method).bytes());
            assert_eq!(requests.is_empty(), provisional_ends_it, "{method}");
            requests.answered(message("SIP/2.0 481 Gone", method).bytes());
            assert!(requests.is_empty(), "{method}");
        }
    }

    #[test]
    fn a_final_response_to_an_invite_is_redelivered_until_it_is_acknowledged() {
        let requests = UnansweredRequests::default();
        let now = Millis(7);
        requests.track(now, flow(Transport::Tcp), &message("SIP/2.0 180 Ringing", "INVITE"));
        requests.track(now, flow(Transport::Tcp), &message("SIP/2.0 200 OK", "BYE"));
        assert!(requests.is_empty(), "neither gets an ACK");
        requests.track(now, flow(Transport::Tcp), &message("SIP/2.0 486 Busy Here", "INVITE"));
        assert_eq!(requests.due(now.plus_ms(500)).len(), 1);
        requests.answered(message("ACK sip:h SIP/2.0", "ACK").bytes());
        assert!(requests.is_empty());
    }

    #[test]
    fn responses_that_get_no_ack_leave_capacity_for_requests() {
        let requests = UnansweredRequests::default();
        let now = Millis(7);
        let response = message("SIP/2.0 200 OK", "INVITE");
        let text = std::str::from_utf8(response.bytes()).unwrap();
        for number in 0..MAX_REQUESTS {
            let varied = text.replace("Call-ID: ", &format!("Call-ID: {number}-"));
            let varied = Message::parse(varied.into_bytes().into()).unwrap();
            requests.track(now, flow(Transport::Tcp), &varied);
        }
        assert_eq!(requests.queue.lock().len(), MAX_REQUESTS / 2);
        assert!(requests.track(now, flow(Transport::Tcp), &message("BYE sip:h SIP/2.0", "BYE")));
    }

    #[test]
    fn a_canceled_invite_is_not_redelivered() {
        let requests = UnansweredRequests::default();
        let now = Millis(7);
        let cancel = message("CANCEL sip:h SIP/2.0", "CANCEL");
        requests.track(now, flow(Transport::Tcp), &message("INVITE sip:h SIP/2.0", "INVITE"));
        requests.track(now, flow(Transport::Tcp), &cancel);
        let due: Vec<_> =
            requests.due(now.plus_ms(500)).into_iter().map(|request| request.1).collect();
        assert_eq!(due, [cancel.bytes().clone()]);
    }
}
