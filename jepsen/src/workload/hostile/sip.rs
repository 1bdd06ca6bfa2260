//! The pieces of SIP and SDP that the customer and the carrier share.

use std::net::SocketAddr;
use std::time::Duration;

/// The first interval between retransmissions. It doubles up to [`T2`].
pub(super) const T1: Duration = Duration::from_millis(500);
pub(super) const T2: Duration = Duration::from_secs(4);
/// The transaction timeout.
pub(super) const TIMEOUT: Duration = Duration::from_secs(32);

/// What follows the port in the `m=` line of an audio stream, and of a fax stream.
pub(super) const AUDIO: &str = "RTP/AVP 0\r\na=rtpmap:0 PCMU/8000";
pub(super) const FAX: &str = "udptl t38\r\na=T38FaxVersion:0";

/// Returns the URI in the angle brackets of a header.
pub(super) fn uri_of(header: &str) -> &str {
    let rest = header.split_once('<').map_or(header, |(_, rest)| rest);
    rest.split('>').next().unwrap_or(rest)
}

fn session(at: SocketAddr, version: u32) -> String {
    let ip = at.ip();
    format!("v=0\r\no=- 1 {version} IN IP4 {ip}\r\ns=-\r\nc=IN IP4 {ip}\r\nt=0 0\r\n")
}

/// Returns an SDP offer of one stream.
pub(super) fn offer(at: SocketAddr, version: u32, media: &str, format: &str) -> String {
    format!("{}m={media} {} {format}\r\n", session(at, version), at.port())
}

/// Returns the SDP for the 200 to a request with this body: an answer, or an offer if it is empty.
pub(super) fn answer(at: SocketAddr, version: u32, body: &[u8]) -> String {
    if body.is_empty() {
        return offer(at, version, "audio", AUDIO);
    }
    let mut sdp = session(at, version);
    for stream in String::from_utf8_lossy(body).lines().filter_map(|line| line.strip_prefix("m=")) {
        let mut words = stream.split(' ');
        let media = words.next().unwrap_or_default();
        let port = if words.next() == Some("0") { 0 } else { at.port() };
        let format = if media == "image" { FAX } else { AUDIO };
        sdp += &format!("m={media} {port} {format}\r\n");
    }
    sdp
}

/// Returns the address of the first stream in an SDP.
pub(super) fn media_address(sdp: &[u8]) -> Option<SocketAddr> {
    let text = std::str::from_utf8(sdp).ok()?;
    let word = |key: &str, position: usize| {
        text.lines().find(|line| line.starts_with(key))?.split(' ').nth(position)
    };
    Some(SocketAddr::new(word("c=", 2)?.parse().ok()?, word("m=", 1)?.parse().ok()?))
}
