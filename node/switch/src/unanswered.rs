//! Tracks requests from connections until they get a response.
//!
//! Over UDP a peer retransmits its request, so the call's next owner receives it after a takeover.
//! Over a connection the peer sends it only once (RFC 3261 section 17.1.2.2). The node that read
//! the request therefore redelivers it to the call's current owner on the UDP retransmission
//! schedule. Owners recognize duplicates.
//!
//! Invariant: tracked requests are bounded in number, size and time. An excess request is delivered
//! only once.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::{Flow, Millis};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{
    NonInviteClient, NonInviteClientInput, NonInviteClientOutput, NonInviteClientState, TimerConfig,
};
use parking_lot::Mutex;

/// The requests that have no response yet. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct UnansweredRequests {
    requests: Arc<Mutex<UnansweredTable>>,
    keys: RandomState,
}

#[derive(Debug, Default)]
struct UnansweredTable {
    by_transaction: HashMap<u64, UnansweredRequest>,
    bytes: usize,
}

#[derive(Debug)]
struct UnansweredRequest {
    flow: Flow,
    bytes: usize,
    /// For an INVITE, the end of [`INVITE_WINDOW_MS`].
    until: Option<Millis>,
    /// The client transaction that the sender would run over UDP.
    client: NonInviteClient,
}

impl UnansweredRequests {
    /// Tracks a request if it came over a connection and expects a response.
    pub(crate) fn track(&self, now: Millis, flow: Flow, message: &Message) {
        let is_answered = message.is_request() && *message.method() != Method::Ack;
        if !is_answered || !flow.transport.is_reliable() {
            return;
        }
        let (key, bytes) = (self.key(message), message.bytes().len());
        let mut requests = self.requests.lock();
        let is_full =
            requests.by_transaction.len() >= MAX_REQUESTS || requests.bytes + bytes > MAX_BYTES;
        if is_full || requests.by_transaction.contains_key(&key) {
            return;
        }
        requests.bytes += bytes;
        let timers = TimerConfig::default();
        let mut client = NonInviteClient::new(now, timers, false, message.bytes().clone());
        // Discard the first transmission, which the sender has already made.
        client.poll();
        let until = (*message.method() == Method::Invite).then(|| now.plus_ms(INVITE_WINDOW_MS));
        requests.by_transaction.insert(key, UnansweredRequest { flow, bytes, until, client });
    }

    /// Stops tracking a request when a final response, or any response to an INVITE, is sent.
    pub fn answered(&self, bytes: &Bytes) {
        if !bytes.starts_with(b"SIP/2.0 ") || self.is_empty() {
            return;
        }
        let Ok(response) = Message::parse(bytes.clone()) else { return };
        let is_final = response.status().is_some_and(|status| status >= 200);
        if is_final || *response.method() == Method::Invite {
            let key = self.key(&response);
            let mut requests = self.requests.lock();
            if let Some(request) = requests.by_transaction.remove(&key) {
                requests.bytes -= request.bytes;
            }
        }
    }

    /// Returns the requests to redeliver now, and forgets those that have timed out.
    pub fn due(&self, now: Millis) -> Vec<(Flow, Bytes)> {
        let mut requests = self.requests.lock();
        let UnansweredTable { by_transaction, bytes } = &mut *requests;
        let mut due = Vec::new();
        by_transaction.retain(|_, UnansweredRequest { flow, bytes: own, until, client }| {
            if until.is_some_and(|until| now > until) {
                *bytes -= *own;
                return false;
            }
            if client.next_timer().is_some_and(|at| at <= now) {
                client.handle(now, NonInviteClientInput::Timer);
            }
            while let Some(output) = client.poll() {
                if let NonInviteClientOutput::Send(again) = output {
                    due.push((*flow, again));
                }
            }
            let stays = client.state() != NonInviteClientState::Terminated;
            *bytes -= if stays { 0 } else { *own };
            stays
        });
        if !due.is_empty() {
            holdline_metrics::sip_requests_redelivered_total().increment(due.len() as u64);
        }
        due
    }

    pub fn is_empty(&self) -> bool {
        self.requests.lock().by_transaction.is_empty()
    }

    /// Returns the transaction key. A response has the branch, Call-ID and CSeq of its request (RFC
    /// 3261 section 17.1.3).
    fn key(&self, message: &Message) -> u64 {
        let branch = message.top_via().branch;
        let cseq = message.cseq();
        self.keys.hash_one((branch, message.call_id(), cseq.number, cseq.method.as_str()))
    }
}

/// How often to check for requests to redeliver.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long an INVITE is redelivered. A node that was paused can read an INVITE late, when the caller
/// has already completed that call over a new connection. Only the call's tombstone then absorbs the
/// copies, without a response, so they must stop well before it expires.
const INVITE_WINDOW_MS: u64 = holdline_model::limits::TOMBSTONE_MS / 2;

/// The maximum number of tracked requests.
const MAX_REQUESTS: usize = 16_384;
const MAX_BYTES: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use holdline_model::Transport;

    use super::*;

    fn flow(transport: Transport) -> Flow {
        let (local, peer) = ("192.0.2.1:5060".parse().unwrap(), "192.0.2.7:999".parse().unwrap());
        Flow { transport, local, peer }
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
        let (requests, now) = (UnansweredRequests::default(), Millis(7));
        requests.track(now, flow(Transport::Tcp), &message("BYE sip:h SIP/2.0", "BYE"));
        assert_eq!(repeats(&requests, now), 10, "timer E fires ten times within 32 s");
        assert!(requests.is_empty());
        assert_eq!(requests.requests.lock().bytes, 0);
    }

    #[test]
    fn an_invite_that_was_read_after_a_pause_does_not_outlive_the_tombstone_of_its_call() {
        let (requests, call_ended) = (UnansweredRequests::default(), Millis(7));
        let read = call_ended.plus_ms(5_000);
        requests.track(read, flow(Transport::Tcp), &message("INVITE sip:h SIP/2.0", "INVITE"));
        let moments = (0..400).map(|tenths| read.plus_ms(tenths * 100));
        let last = moments.filter(|at| !requests.due(*at).is_empty()).last().unwrap();
        assert!(last.since(call_ended) < holdline_model::limits::TOMBSTONE_MS, "{last:?}");
        assert!(requests.is_empty());
        assert_eq!(requests.requests.lock().bytes, 0);
    }

    #[test]
    fn a_response_ends_tracking_and_acks_and_datagrams_are_not_tracked() {
        let (requests, now) = (UnansweredRequests::default(), Millis(7));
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
}
