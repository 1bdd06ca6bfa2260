//! The WebSocket origin check (RFC 6455 section 10.2). A browser always sends the page's origin
//! (RFC 6454), and the page cannot forge it. Other clients send none.

use std::net::IpAddr;

use tokio_tungstenite::tungstenite::http::HeaderValue;

/// Returns whether a handshake with these Origin headers is allowed. See
/// [`super::StreamOptions::web_origins`]. For local testing, a loopback origin is always allowed
/// from a loopback peer.
pub(super) fn may_connect<'a>(
    origins: impl Iterator<Item = &'a HeaderValue>,
    is_allowed: impl Fn(&str) -> bool,
    peer: IpAddr,
) -> bool {
    let mut origins = origins.map(|origin| origin.to_str().unwrap_or_default());
    let is_here = |origin: &str| peer.to_canonical().is_loopback() && is_of_this_host(origin);
    origins.all(|origin| is_here(origin) || is_allowed(origin))
}

/// Returns whether an entry of `allowed` covers an origin.
pub(super) fn is_listed(origin: &str, allowed: &[String]) -> bool {
    allowed.iter().any(|allowed| covers(allowed, origin))
}

/// Returns whether `is_ours` accepts the host of an origin or one of its parent domains, in lower case.
pub(super) fn is_in_domain(origin: &str, is_ours: impl Fn(&str) -> bool) -> bool {
    let Some(host) = host_of(origin).map(str::to_ascii_lowercase) else { return false };
    let mut domains = std::iter::successors(Some(host.as_str()), |domain| {
        domain.split_once('.').map(|(_, parent)| parent)
    });
    domains.any(is_ours)
}

fn is_of_this_host(origin: &str) -> bool {
    let address =
        host_of(origin).and_then(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().ok());
    address.is_some_and(|address| address.is_loopback()) || covers("localhost", origin)
}

/// Returns the host of an origin, without the port.
fn host_of(origin: &str) -> Option<&str> {
    let (_, host) = origin.split_once("://")?;
    Some(match host.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => host,
        Some(_) | None => host,
    })
}

fn covers(allowed: &str, origin: &str) -> bool {
    allowed == "*"
        || allowed.eq_ignore_ascii_case(origin)
        || is_in_domain(origin, |domain| domain.eq_ignore_ascii_case(allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may_connect<'a>(
        origins: impl Iterator<Item = &'a HeaderValue>,
        allowed: &[String],
        peer: IpAddr,
    ) -> bool {
        super::may_connect(origins, |origin| is_listed(origin, allowed), peer)
    }

    #[test]
    fn origins_are_matched_against_the_allow_list() {
        let allowed = ["example.com", "https://partner.test:8443", "[::1]"].map(str::to_owned);
        let peer = IpAddr::from([192, 0, 2, 7]);
        for (origin, may) in [
            ("https://example.com", true),
            ("https://phone.Example.com:8443", true),
            ("https://partner.test:8443", true),
            ("http://[::1]:8080", true),
            ("https://partner.test", false),
            ("http://partner.test:8443", false),
            ("https://badexample.com", false),
            ("https://example.com.bad.test", false),
            ("https://example.com@bad.test", false),
            ("null", false),
            ("", false),
        ] {
            let header = HeaderValue::from_str(origin).unwrap();
            assert_eq!(may_connect([&header].into_iter(), &allowed, peer), may, "{origin}");
            assert!(may_connect([&header].into_iter(), &["*".to_owned()], peer), "{origin}");
            assert!(!may_connect([&header].into_iter(), &[], peer), "{origin}");
            let good = HeaderValue::from_static("https://example.com");
            assert_eq!(
                may_connect([&good, &header].into_iter(), &allowed, peer),
                may,
                "every Origin header must be allowed"
            );
        }
        assert!(
            may_connect([].into_iter(), &[], peer),
            "a client without an Origin header is allowed"
        );
    }

    #[test]
    fn a_loopback_origin_is_allowed_only_from_a_loopback_peer() {
        let here = IpAddr::from([127, 0, 0, 9]);
        for (origin, peer, may) in [
            ("http://127.0.0.1:8080", here, true),
            ("http://localhost:3000", here, true),
            ("http://[::1]", here, true),
            ("http://localhost", IpAddr::from([192, 0, 2, 7]), false),
            ("https://localhost.bad.test", here, false),
            ("https://bad.test", here, false),
        ] {
            let header = HeaderValue::from_static(origin);
            assert_eq!(may_connect([&header].into_iter(), &[], peer), may, "{origin}");
        }
    }

    #[test]
    fn fuzzed_web_socket_handshakes_and_frames_cause_no_panic() {
        use std::io::Cursor;

        use tokio_tungstenite::tungstenite::protocol::Role;
        use tokio_tungstenite::tungstenite::{WebSocket, accept};

        let handshake = "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        holdline_fuzz::bytes(&[handshake], 1_000, |bytes| {
            accept(Cursor::new(bytes.to_vec())).is_ok()
        });
        holdline_fuzz::text(&["https://a.example.com:8443", "http://[::1]:80"], 1_000, |origin| {
            is_listed(origin, &["example.com".to_owned()]) || is_of_this_host(origin)
        });
        // A text in two fragments, a pong, and a close frame.
        let frames =
            b"\x01\x82\0\0\0\0ab\x80\xfe\0\x01\0\0\0\0c\x8a\x80\0\0\0\0\x88\x82\0\0\0\0\x03\xe8";
        holdline_fuzz::bytes(&[frames], 1_000, |bytes| {
            let mut socket =
                WebSocket::from_raw_socket(Cursor::new(bytes.to_vec()), Role::Server, None);
            std::iter::from_fn(|| socket.read().ok()).count() > 0
        });
    }
}
