//! The Via and Contact values that we send on a flow.

use std::fmt;

use holdline_model::{Flow, Transport};

/// Our Via value for a flow and a branch.
#[derive(Clone, Copy, Debug)]
pub struct OurVia<'a>(pub Flow, pub &'a str);

impl fmt::Display for OurVia<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SIP/2.0/{} {};branch={}", self.0.transport, self.0.local, self.1)
    }
}

/// Our Contact value for a flow.
#[derive(Clone, Copy, Debug)]
pub struct OurContact {
    /// The flow, with our advertised address as its local address.
    pub flow: Flow,
    /// Whether the dialog was created with a `sips:` URI.
    pub secure: bool,
}

impl fmt::Display for OurContact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Flow { transport, local, .. } = self.flow;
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
