//! The Via and Contact values that we send on a flow.

use std::fmt;

use holdline_model::{Flow, Listener, Name, Transport};
use holdline_sip::message::Uri;

/// Our Via value for a flow and a branch.
#[derive(Clone, Copy, Debug)]
pub struct OurVia<'a>(pub Flow, pub &'a str);

impl fmt::Display for OurVia<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SIP/2.0/{} {};branch={}", self.0.transport, self.0.local, self.1)
    }
}

/// Our Contact value for a flow.
#[derive(Clone, Debug)]
pub struct OurContact {
    /// The flow, with our advertised address as its local address.
    pub flow: Flow,
    /// The host name and optional port that replace the address.
    pub host: Option<Name>,
    /// Whether the dialog was created with a `sips:` URI.
    pub secure: bool,
}

impl OurContact {
    /// Returns the Contact for a flow whose listener, if it has an alias, is among `listeners`.
    #[must_use]
    pub fn new(listeners: &[Listener], flow: Flow, secure: bool) -> Self {
        let listener =
            listeners.iter().find(|it| it.transport == flow.transport && it.addr == flow.local);
        let local = listener.and_then(|it| it.advertised).unwrap_or(flow.local);
        let host = listener.and_then(|it| it.contact_host.clone());
        Self { flow: Flow { local, ..flow }, host, secure }
    }

    /// Returns the host and port of the URI.
    #[must_use]
    pub fn host_port(&self) -> &dyn fmt::Display {
        match &self.host {
            Some(host) => host,
            None => &self.flow.local,
        }
    }

    /// Returns whether `uri` has our host name and the port that goes with it.
    #[must_use]
    pub fn has_name_of(&self, uri: &Uri<'_>) -> bool {
        self.host.as_deref().is_some_and(|ours| {
            let (host, port) = ours.split_once(':').unwrap_or((ours, ""));
            uri.host.eq_ignore_ascii_case(host) && uri.port == port.parse().ok()
        })
    }
}

impl fmt::Display for OurContact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (transport, local) = (self.flow.transport, self.host_port());
        match (transport, self.secure && transport.is_secure()) {
            (Transport::Udp, _) => write!(f, "<sip:{local}>"),
            (Transport::Tls, true) => write!(f, "<sips:{local}>"),
            // RFC 7118 section 5.2: WS and WSS share `transport=ws`, and the scheme distinguishes
            // them.
            (Transport::Wss, true) => write!(f, "<sips:{local};transport=ws>"),
            (Transport::Tcp | Transport::Tls | Transport::Ws | Transport::Wss, _) => {
                write!(f, "<sip:{local};transport={}>", transport.param())
            }
        }
    }
}
