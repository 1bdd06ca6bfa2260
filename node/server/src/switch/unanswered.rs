//! Requests that came over connections, until they are answered.
//!
//! Over UDP a peer repeats its request until it hears an answer, and so the next owner of a call hears of it.
//! Over a connection it says it once (RFC 3261 section 17.1.2.2). So the node that took it says it again in the
//! peer's place, as often and for as long, to whoever owns the call by then. Owners know repetitions.
//!
//! Invariant: what is kept is bounded, in number, bytes and time; a request beyond that is said once.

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

/// What is not answered. Clones share it; a field lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnansweredRequests {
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
    /// What its sender would have over UDP.
    client: NonInviteClient,
}

impl UnansweredRequests {
    /// Keeps a request that came over a connection, if there is an answer to be waited for.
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
        // Its sender has said it once.
        client.poll();
        requests.by_transaction.insert(key, UnansweredRequest { flow, bytes, client });
    }

    /// An answer goes to a peer: after a final one, or any to an INVITE, nothing more hangs on the request.
    pub(crate) fn answered(&self, bytes: &Bytes) {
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

    /// What is to be said again now; what was given up is forgotten.
    pub(crate) fn due(&self, now: Millis) -> Vec<(Flow, Bytes)> {
        let mut requests = self.requests.lock();
        let UnansweredTable { by_transaction, bytes } = &mut *requests;
        let mut due = Vec::new();
        by_transaction.retain(|_, UnansweredRequest { flow, bytes: own, client }| {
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

    /// Whether all were answered.
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.lock().by_transaction.is_empty()
    }

    /// An answer has the branch, the Call-ID and the CSeq of its request (section 17.1.3).
    fn key(&self, message: &Message) -> u64 {
        let branch = message.top_via().branch;
        let cseq = message.cseq();
        self.keys.hash_one((branch, message.call_id(), cseq.number, cseq.method.as_str()))
    }
}

/// How often it is looked what is due.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Requests that are kept at the same time, and their bytes.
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

    /// How often what came is said again within 40 s.
    fn repeats(requests: &UnansweredRequests, from: Millis) -> usize {
        let moments = (0..400).map(|tenths| from.plus_ms(tenths * 100));
        moments.map(|at| requests.due(at).len()).sum()
    }

    #[test]
    fn a_request_is_said_again_for_as_long_as_its_sender_would() {
        let (requests, now) = (UnansweredRequests::default(), Millis(7));
        requests.track(now, flow(Transport::Tcp), &message("BYE sip:h SIP/2.0", "BYE"));
        assert_eq!(repeats(&requests, now), 10, "timer E fires ten times within 32 s");
        assert!(requests.is_empty());
        assert_eq!(requests.requests.lock().bytes, 0);
    }

    #[test]
    fn an_answer_ends_it_and_what_has_none_or_is_repeated_anyhow_is_not_kept() {
        let (requests, now) = (UnansweredRequests::default(), Millis(7));
        requests.track(now, flow(Transport::Udp), &message("BYE sip:h SIP/2.0", "BYE"));
        requests.track(now, flow(Transport::Tcp), &message("ACK sip:h SIP/2.0", "ACK"));
        assert!(requests.is_empty());
        for (method, provisional_ends_it) in [("INVITE", true), ("BYE", false)] {
            let start = format!("{method} sip:h SIP/2.0");
            requests.track(now, flow(Transport::Tls), &message(&start, method));
            requests.answered(message("SIP/2.0 200 OK", "OPTIONS").bytes());
            assert!(!requests.is_empty(), "another one's answer");
            requests.answered(message("SIP/2.0 100 Trying", method).bytes());
            assert_eq!(requests.is_empty(), provisional_ends_it, "{method}");
            requests.answered(message("SIP/2.0 481 Gone", method).bytes());
            assert!(requests.is_empty(), "{method}");
        }
    }
}
