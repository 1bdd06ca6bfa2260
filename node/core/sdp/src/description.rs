//! A peer's session description, parsed leniently.

use std::net::IpAddr;

use holdline_model::media::{Direction, StreamKind};
use holdline_model::negotiation::SdpError;
use sdp_types::{Attribute, Bandwidth, Media, Session};

/// The maximum number of media descriptions, including rejected ones. More are malformed.
const MAX_DESCRIPTIONS: usize = 64;

/// The attributes that apply to every stream if they are at the session level.
const INHERITED: [&str; 9] = [
    "sendrecv",
    "sendonly",
    "recvonly",
    "inactive",
    "crypto",
    "fingerprint",
    "setup",
    "ice-ufrag",
    "ice-lite",
];

/// The port of a stream that has no ICE candidate yet (RFC 8840 section 4.1.1).
pub(crate) const PLACEHOLDER_PORT: u16 = 9;

#[derive(Debug, Default)]
pub(crate) struct Description {
    /// The fields of the `o=` line, of which any may be missing.
    pub(crate) origin: Vec<String>,
    pub(crate) bandwidths: Vec<Bandwidth>,
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) streams: Vec<Stream>,
}

/// A media description, with what it inherits from the session level.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) media: String,
    pub(crate) port: u16,
    pub(crate) profile: String,
    /// The format list as written.
    pub(crate) formats: String,
    /// `None` if the relay cannot carry the profile.
    pub(crate) kind: Option<StreamKind>,
    /// The connection address as written. Empty if there is none.
    pub(crate) host: String,
    pub(crate) bandwidths: Vec<Bandwidth>,
    pub(crate) attributes: Vec<Attribute>,
}

impl Description {
    pub(crate) fn parse(sdp: &[u8]) -> Result<Self, SdpError> {
        let text = String::from_utf8_lossy(sdp);
        let lines = || text.split(['\r', '\n']).map(|line| line.trim_matches([' ', '\t', '\0']));
        if lines().find(|line| !line.is_empty()) != Some("v=0") {
            return Err(SdpError::Malformed);
        }
        let session =
            Session::parse(normalized(lines()).as_bytes()).map_err(|_| SdpError::Malformed)?;
        let Session { connection, bandwidths, attributes, medias, .. } = session;
        if medias.len() > MAX_DESCRIPTIONS {
            return Err(SdpError::Malformed);
        }
        let host = connection.map(|connection| connection.connection_address).unwrap_or_default();
        let streams =
            medias.into_iter().map(|media| Stream::new(media, &host, &attributes)).collect();
        // The library rejects the origins of some phones, such as a user name with a space.
        let origin = lines().find_map(|line| line.strip_prefix("o=")).unwrap_or_default();
        let mut origin: Vec<_> = origin.split_whitespace().map(str::to_owned).collect();
        origin.drain(..origin.len().saturating_sub(6));
        Ok(Self { origin, bandwidths, attributes, streams })
    }

    /// Parses SDP from a record. What is missing or malformed has no streams.
    pub(crate) fn stored(sdp: &[u8]) -> Self {
        Self::parse(sdp).unwrap_or_default()
    }
}

/// Returns only the lines that we use, so that a mistake in another one does not fail the call.
fn normalized<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let mut text = "v=0\n".to_owned();
    let mut has_connection = false;
    for line in lines.filter(|line| {
        !line.contains(|character: char| character.is_control() && character != '\t')
    }) {
        let Some((key, value)) = line.split_once('=') else { continue };
        let is_used = match key {
            "m" => {
                has_connection = false;
                true
            }
            "c" => !std::mem::replace(&mut has_connection, true),
            "b" => value.split_once(':').is_some_and(|(_, rate)| rate.parse::<u32>().is_ok()),
            _ => key == "a",
        };
        if is_used {
            let fields: Vec<_> = value.split_whitespace().collect();
            // Some phones reject a stream with no format at all.
            let format = if key == "m" && fields.len() == 3 { " 0" } else { "" };
            text.extend([key, "=", &fields.join(" "), format, "\n"]);
        }
    }
    text
}

impl Stream {
    fn new(media: Media, host: &str, session: &[Attribute]) -> Self {
        let Media { media, port, proto, fmt, connections, bandwidths, mut attributes, .. } = media;
        // The limit bounds the copies, and leaves room for the variants of a key.
        for name in INHERITED {
            let is_named = |attribute: &&Attribute| attribute.attribute.eq_ignore_ascii_case(name);
            if !attributes.iter().any(|attribute| is_named(&attribute)) {
                attributes.extend(session.iter().filter(is_named).take(8).cloned());
            }
        }
        let media = media.to_ascii_lowercase();
        let upper = proto.to_ascii_uppercase();
        let (kind, profile) = match upper.as_str() {
            "RTP/AVP" | "RTP/AVPF" | "RTP/SAVP" | "RTP/SAVPF" | "UDP/TLS/RTP/SAVP"
            | "UDP/TLS/RTP/SAVPF" => (
                Some(if media == "audio" { StreamKind::Audio } else { StreamKind::OtherRtp }),
                upper,
            ),
            "UDPTL" => (Some(StreamKind::Opaque), proto),
            _ => (None, proto),
        };
        let own = connections.into_iter().next().map(|connection| connection.connection_address);
        let host = own.unwrap_or_else(|| host.to_owned());
        Self { media, port, profile, formats: fmt, kind, host, bandwidths, attributes }
    }

    /// Returns whether the stream is in use, and the relay can carry it.
    pub(crate) const fn is_active(&self) -> bool {
        self.port != 0 && self.kind.is_some()
    }

    pub(crate) const fn is_rtp(&self) -> bool {
        matches!(self.kind, Some(StreamKind::Audio | StreamKind::OtherRtp))
    }

    /// Returns the connection address, unless it is a host name.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        address(&self.host)
    }

    /// Checks that the relay needs no name resolution to reach the peer. A full ICE agent shows its
    /// address by its checks, and `.invalid` stands for no address (RFC 6157 section 4.1).
    pub(crate) fn check_address(&self) -> Result<(), SdpError> {
        let has_ice = self.value("ice-ufrag").is_some() && self.value("ice-lite").is_none();
        let is_none = self.host.is_empty() || self.host.ends_with(".invalid");
        (has_ice || is_none || self.address().is_some()).ok_or(SdpError::HostName)
    }

    /// Returns the values of all attributes with this name. A flag has an empty one.
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self
            .attributes
            .iter()
            .filter(|attribute| attribute.attribute.eq_ignore_ascii_case(name));
        named.map(|attribute| attribute.value.as_deref().unwrap_or_default().trim())
    }

    pub(crate) fn value(&self, name: &'static str) -> Option<&str> {
        self.values(name).next()
    }

    /// Returns the direction as the peer sees it. The unspecified address means hold (RFC 3264 section 8.4).
    pub(crate) fn direction(&self) -> Direction {
        let all = [(true, true), (true, false), (false, true), (false, false)];
        let all = all.map(|(sends, receives)| Direction { sends, receives });
        let named = |attribute: &Attribute| {
            all.into_iter().find(|one| attribute.attribute.eq_ignore_ascii_case(one.as_str()))
        };
        let stated = self.attributes.iter().find_map(named).unwrap_or(Direction::BOTH);
        let is_held = self.port != PLACEHOLDER_PORT
            && self.address().is_some_and(|address| address.is_unspecified());
        Direction { receives: stated.receives && !is_held, ..stated }
    }
}

/// Parses a connection address. An IPv4-mapped one is returned as IPv4.
pub(crate) fn address(host: &str) -> Option<IpAddr> {
    let host = host.split('/').next()?.trim_matches(['[', ']']);
    host.parse().ok().map(|address: IpAddr| address.to_canonical())
}
