//! The input to server location.

use std::fmt;
use std::net::IpAddr;

use holdline_types::Transport;

use crate::message::Uri;

/// A host to resolve, with the port and transport constraints from its URI.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LocateRequest {
    /// A lower-case host name, or an IP address without brackets.
    pub host: String,
    /// The explicit port. If set, SRV records are not queried (RFC 3263 section 4.2).
    pub port: Option<u16>,
    /// The explicit transport.
    pub transport: Option<Transport>,
    /// Whether a secure transport is required (`sips:`).
    pub secure: bool,
}

/// The text is not a valid host name with an optional port.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("\"{found}\" is not a valid host name with an optional port")]
pub struct InvalidHost {
    pub found: String,
}

impl LocateRequest {
    /// Parses a host name with an optional port, such as `sip.example.com:5070`.
    ///
    /// # Errors
    /// Returns [`InvalidHost`] for anything else, including an IP address.
    pub fn name(text: &str, transport: Option<Transport>) -> Result<Self, InvalidHost> {
        let invalid = || InvalidHost { found: text.to_owned() };
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port.parse().map_err(|_| invalid())?)),
            None => (text, None),
        };
        if !is_name(host) || port == Some(0) {
            return Err(invalid());
        }
        Ok(Self { host: normalize(host), port, transport, secure: false })
    }

    /// Returns the target of a SIP URI: its `maddr` parameter if present, otherwise its host
    /// (section 4). Returns `None` for other schemes, invalid hosts and unsupported transports.
    #[must_use]
    pub fn of(uri: &Uri<'_>) -> Option<Self> {
        if !uri.is_sip() {
            return None;
        }
        let host = uri.param("maddr").filter(|maddr| !maddr.is_empty()).unwrap_or(uri.host);
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if bare.parse::<IpAddr>().is_err() && !is_name(bare) {
            return None;
        }
        let secure = uri.scheme.eq_ignore_ascii_case("sips");
        let transport = match uri.param("transport") {
            None => None,
            Some(name) => match (Transport::parse(name)?, secure) {
                // RFC 3261 section 26.2.2: `sips` with TCP is TLS.
                (Transport::Tcp, true) => Some(Transport::Tls),
                (Transport::Ws, true) => Some(Transport::Wss),
                (named, _) => Some(named),
            },
        };
        Some(Self { host: normalize(bare), port: uri.port, transport, secure })
    }

    /// Returns the host as an IP address, if it is one.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns false for names under `.invalid`, which never resolve (RFC 6761). WebSocket clients
    /// use such names (RFC 7118 section 5).
    #[must_use]
    pub fn is_resolvable(&self) -> bool {
        self.host != "invalid" && !self.host.ends_with(".invalid")
    }
}

impl fmt::Display for LocateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]", self.host)?;
        } else {
            f.write_str(&self.host)?;
        }
        match self.port {
            Some(port) => write!(f, ":{port}"),
            None => Ok(()),
        }
    }
}

/// Normalizes a host name to lower case without a trailing dot.
fn normalize(host: &str) -> String {
    host.trim_suffix('.').to_ascii_lowercase()
}

/// Returns whether `host` is a name by RFC 1035 section 2.3.1, with underscores allowed. An IPv4
/// address is not.
fn is_name(host: &str) -> bool {
    let host = host.trim_suffix('.');
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    host.len() <= 253
        && host.split('.').all(is_label)
        && host.rsplit('.').next().is_some_and(|top| !top.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(uri: &str) -> Option<LocateRequest> {
        LocateRequest::of(&Uri::parse(uri).unwrap())
    }

    #[test]
    fn takes_host_port_transport_and_security_from_a_uri() {
        let request = of("sip:a@Example.COM.;transport=TCP").unwrap();
        assert_eq!((request.to_string(), request.port), ("example.com".to_owned(), None));
        assert_eq!((request.transport, request.secure), (Some(Transport::Tcp), false));
        let request = of("sips:a@example.com:5081;transport=tcp").unwrap();
        assert_eq!((request.transport, request.secure), (Some(Transport::Tls), true));
        assert_eq!(request.to_string(), "example.com:5081");
        assert_eq!(of("sip:a@h;maddr=192.0.2.9").unwrap().ip(), Some([192, 0, 2, 9].into()));
        assert_eq!(of("sip:[2001:db8::1]:5070").unwrap().to_string(), "[2001:db8::1]:5070");
        assert_eq!(of("tel:+49"), None);
        assert_eq!(of("sip:h;transport=sctp"), None);
    }

    #[test]
    fn a_name_may_have_a_port() {
        let request = LocateRequest::name("SIP.example.com:5070", None).unwrap();
        assert_eq!((request.host.as_str(), request.port), ("sip.example.com", Some(5070)));
        for text in ["", "192.0.2.1", "a..b", "-a.b", "a b", "a:0", "a:x", "[::1]", "a:70000"] {
            assert_eq!(LocateRequest::name(text, None).unwrap_err().found, text);
        }
        assert!(!LocateRequest::name("df7jal23ls0d.invalid", None).unwrap().is_resolvable());
    }
}
