//! Invariant: the CSeq numbers and SDP versions that the switch sends never decrease within a
//! dialog.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_peer::{UaMessage, UaMethod, UaStartLine};

/// The highest values sent so far.
#[derive(Debug, Default)]
pub struct Sequence {
    /// Keyed by destination, Call-ID and From tag.
    cseqs: BTreeMap<(SocketAddr, String, String), u32>,
    /// Keyed by destination, Call-ID and SDP origin.
    versions: BTreeMap<(SocketAddr, String, String), u64>,
}

impl Sequence {
    /// Checks a datagram sent by a node, and returns the violation, if any.
    pub fn sent(&mut self, to: SocketAddr, message: &UaMessage) -> Option<String> {
        self.cseq(to, message).or_else(|| self.version(to, message))
    }

    fn cseq(&mut self, to: SocketAddr, message: &UaMessage) -> Option<String> {
        let (number, method) = message.cseq();
        // ACK and CANCEL reuse their INVITE's number. A retransmission repeats its own.
        let UaStartLine::Request { .. } = message.start else { return None };
        if matches!(method, UaMethod::Ack | UaMethod::Cancel) {
            return None;
        }
        let tag = message.tag("from").unwrap_or_default().to_owned();
        // The destination is part of the key because each failover target has its own dialog.
        let key = (to, message.call_id().to_owned(), tag);
        let highest = self.cseqs.entry(key).or_insert(number);
        let back = number < *highest;
        let violation = back.then(|| format!("sequence: CSeq {number} after {highest}"));
        *highest = number.max(*highest);
        violation
    }

    fn version(&mut self, to: SocketAddr, message: &UaMessage) -> Option<String> {
        // A successor repeats an ACK with SDP, even if a re-INVITE has followed it.
        let (number, method) = message.cseq();
        let tag = message.tag("from").unwrap_or_default().to_owned();
        let highest = self.cseqs.get(&(to, message.call_id().to_owned(), tag));
        if !message.has_sdp() || (method == UaMethod::Ack && highest > Some(&number)) {
            return None;
        }
        let body = std::str::from_utf8(&message.body).ok()?;
        let origin = body.lines().find_map(|line| line.strip_prefix("o="))?;
        let mut words = origin.split(' ');
        let user = words.next()?;
        let session = words.next()?;
        let version = words.next()?;
        let version: u64 = version.parse().ok()?;
        let key = (to, message.call_id().to_owned(), format!("{user} {session}"));
        let highest = self.versions.entry(key).or_insert(version);
        let back = version < *highest;
        let violation = back.then(|| format!("sequence: SDP version {version} after {highest}"));
        *highest = version.max(*highest);
        violation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str, cseq: u32, version: u64) -> UaMessage {
        let body = format!("v=0\r\no=x 1 {version} IN IP4 192.0.2.1\r\n");
        let text = format!(
            "{method} sip:b@192.0.2.2 SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.1;branch=z9hG4bK{cseq}\r\n\
             From: <sip:a@192.0.2.1>;tag=1\r\nTo: <sip:b@192.0.2.2>;tag=2\r\nCall-ID: c\r\n\
             CSeq: {cseq} {method}\r\nContent-Type: application/sdp\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        UaMessage::parse(&text.into()).unwrap()
    }

    #[test]
    fn detects_a_decreasing_cseq_or_sdp_version() {
        let to = SocketAddr::from(([192, 0, 2, 2], 5060));
        let mut sequence = Sequence::default();
        assert_eq!(sequence.sent(to, &request("INVITE", 2, 5)), None);
        assert_eq!(sequence.sent(to, &request("INVITE", 2, 5)), None);
        assert!(sequence.sent(to, &request("BYE", 1, 5)).is_some());
        assert!(sequence.sent(to, &request("INVITE", 3, 4)).is_some());
    }
}
