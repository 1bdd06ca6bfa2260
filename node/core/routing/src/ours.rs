//! The Via and Contact values that we send on a flow.

use std::fmt;

use holdline_model::{CallIdentifier, Flow, Listener, Name, Transport};
use holdline_sip::message::{Message, Uri};

/// Our Via value, for the flow of a Contact and a branch.
#[derive(Clone, Copy, Debug)]
pub struct OurVia<'a>(pub &'a OurContact, pub &'a str);

impl fmt::Display for OurVia<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(OurContact { flow, via_host, .. }, branch) = self;
        let sent_by: &dyn fmt::Display = match via_host {
            Some(host) => host,
            None => &flow.local,
        };
        write!(f, "SIP/2.0/{} {sent_by};branch={branch}", flow.transport)
    }
}

/// Our Contact value for a flow.
#[derive(Clone, Debug)]
pub struct OurContact {
    /// The flow, with the address at which the peer reaches us as its local address.
    pub flow: Flow,
    /// The host name and optional port that replace the address.
    pub host: Option<Name>,
    /// The host name and port that replace the address in Via.
    pub via_host: Option<Name>,
    /// Whether the dialog was created with a `sips:` URI.
    pub secure: bool,
}

impl OurContact {
    /// Returns the Contact for a flow whose listener, if it has an alias, is among `listeners`.
    #[must_use]
    pub fn new(listeners: &[Listener], flow: Flow, secure: bool) -> Self {
        let listener = listeners
            .iter()
            .find(|listener| listener.transport == flow.transport && listener.addr == flow.local);
        let outside = listener.filter(|listener| !listener.is_inside(flow.peer.ip()));
        let local = outside.and_then(|listener| listener.advertised).unwrap_or(flow.local);
        // Over TLS, a peer on the inside too must find the name of our certificate.
        let named = if flow.transport.is_secure() { listener } else { outside };
        let via_host = named.and_then(|listener| listener.via_host.clone());
        let host =
            named.and_then(|listener| listener.contact_host.clone()).or_else(|| via_host.clone());
        Self { flow: Flow { local, ..flow }, host, via_host, secure }
    }

    /// Applies a trunk's own host for Via and Contact. Without a port, it keeps that of the listener.
    #[must_use]
    pub fn advertised_as(self, host: Option<&Name>) -> Self {
        let Some(host) = host else { return self };
        let port_of = |host: &str| host.rsplit_once(':')?.1.parse::<u16>().ok();
        let port = self.via_host.as_deref().and_then(port_of).unwrap_or(self.flow.local.port());
        let host = match port_of(host) {
            Some(_) => host.clone(),
            None => format!("{host}:{port}").as_str().into(),
        };
        Self { host: Some(host.clone()), via_host: Some(host), ..self }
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
        let transport = self.flow.transport;
        let local = self.host_port();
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

/// Returns a message's call identifier. For a response it is the branch. For an in-dialog request
/// it is our tag, or else the Call-ID, which we generate on the callee's leg.
#[must_use]
pub fn identifier_of(message: &Message) -> Option<CallIdentifier<'_>> {
    if !message.is_request() {
        return CallIdentifier::from_branch(message.top_via().branch?.as_bytes());
    }
    let tag = CallIdentifier::from_tag(message.to().tag?.as_bytes());
    tag.or_else(|| CallIdentifier::from_tag(message.call_id().as_bytes()))
}
