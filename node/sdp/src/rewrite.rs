//! The description that a peer is sent in place of the other party's.
//!
//! It is written from scratch, in the order of RFC 8866 section 5. The formats, the direction and
//! harmless attributes come from the other party, and the transport is the relay's.

use std::fmt::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr};

use holdline_model::media::{CallMedia, MAX_STREAMS, MediaPolicy, SrtpMode};
use holdline_model::{CallRecord, LegId, Sdp};
use sdp_types::{Attribute, Bandwidth};

use crate::codecs::{self, Format};
use crate::description::{Description, Direction, Stream};
use crate::keys::{MediaKeys, StreamKeys};
use crate::party::{Party, current_sdp};
use crate::privacy::{Privacy, is_token};
use crate::transport::{self, Keying, Transport};

/// The priority of a host candidate, before its component is subtracted (RFC 8445 section 5.1.2.1).
const HOST_PRIORITY: u32 = (126 << 24) + (65_535 << 8) + 256;

/// What a description is to its recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role<'a> {
    Offer,
    Answer {
        /// The offer that the recipient made.
        offer: &'a [u8],
    },
}

/// Returns the description for the leg `to`, given the other party's `sdp`. `None` means that the
/// call is not relayed, and `sdp` is sent unchanged.
///
/// A retransmission gets the same bytes, even if the record has advanced. All streams are rejected if
/// the leg has no ports or the SDP is malformed.
#[must_use]
pub fn rewrite(
    record: &CallRecord,
    keys: &MediaKeys,
    to: LegId,
    sdp: &[u8],
    role: Role<'_>,
) -> Option<Vec<u8>> {
    let media = record.media.as_deref()?;
    let party = Party::of(record, to);
    let source = Description::parse(sdp);
    let is_malformed = source.is_err();
    let source = source.unwrap_or_default();
    let privacy = Privacy::of(&source);
    let any = MediaPolicy::default();
    let from = party.and_then(|party| party.policy_of_author(sdp)).unwrap_or(&any);
    let sections = match role {
        Role::Answer { offer } => match Description::parse(offer) {
            Ok(offer) => answer(party, &offer, &source, from),
            Err(_) => return Some(rejecting(if offer.is_empty() { sdp } else { offer }, &privacy)),
        },
        Role::Offer => match party.filter(|_| !is_malformed) {
            Some(party) => offer(&party, sdp, &source, from, &privacy),
            None => return Some(rejecting(sdp, &privacy)),
        },
    };
    let address = party.map_or(Ipv4Addr::UNSPECIFIED.into(), |party| party.media.advertised);
    let mut writer = Writer { text: String::new(), privacy, address: address.to_canonical() };
    writer.session(media, &source, &sections);
    for (stream, section) in sections.iter().enumerate() {
        writer.section(section, &StreamKeys { keys, record, leg: to, stream });
    }
    Some(writer.text.into_bytes())
}

/// One media description of our SDP.
struct Section<'a> {
    media: String,
    /// The format list if the stream is rejected or is not RTP.
    listed: String,
    transport: Transport,
    /// `None` rejects the stream.
    relayed: Option<Relayed<'a>>,
}

struct Relayed<'a> {
    port: u16,
    source: &'a Stream,
    formats: Vec<Format>,
    direction: Direction,
}

impl Section<'_> {
    /// Returns a section that rejects a stream of the recipient's own SDP.
    fn rejecting(own: &Stream) -> Self {
        let transport = Transport { mid: transport::mid(own), ..Transport::plain(&own.profile) };
        Self { media: own.media.clone(), listed: own.formats.clone(), transport, relayed: None }
    }
}

impl<'a> Relayed<'a> {
    /// Returns the stream, unless it has no port or no codec.
    fn new(to: &Party<'_>, index: usize, source: &'a Stream, formats: Vec<Format>) -> Option<Self> {
        let port = *to.media.ports.get(index).filter(|_| index < usize::from(MAX_STREAMS))?;
        let has_codec = !source.is_rtp() || formats.iter().any(Format::is_codec);
        let direction = source.direction();
        (source.is_active() && has_codec).then_some(Self { port, source, formats, direction })
    }
}

fn offer<'a>(
    to: &Party<'_>,
    sdp: &[u8],
    source: &'a Description,
    from: &MediaPolicy,
    privacy: &Privacy,
) -> Vec<Section<'a>> {
    // A response to the INVITE must not change its retransmissions.
    let known = if to.is_invited_with(sdp) {
        Description::default()
    } else {
        Description::stored(&current_sdp(to.record, to.id()))
    };
    let section = |(index, stream): (usize, &'a Stream)| {
        let mut transport = Transport::offer(to, &known, index, stream);
        transport.profile = privacy.or(&transport.profile, "RTP/AVP").to_owned();
        let is_allowed = stream.is_rtp() || to.srtp() != SrtpMode::Required;
        let formats = codecs::offer(stream, from, &to.media.policy);
        Section {
            media: privacy.or(&stream.media, "application").to_owned(),
            listed: privacy.or(&stream.formats, "0").to_owned(),
            transport,
            relayed: Relayed::new(to, index, stream, formats).filter(|_| is_allowed),
        }
    };
    // After a transfer, the new party may have fewer streams. None may be removed (RFC 3264 section 8).
    let removed = known.streams.iter().skip(source.streams.len()).map(Section::rejecting);
    source.streams.iter().enumerate().map(section).chain(removed).collect()
}

fn answer<'a>(
    to: Option<Party<'_>>,
    offer: &Description,
    source: &'a Description,
    from: &MediaPolicy,
) -> Vec<Section<'a>> {
    let accepted = |index: usize, offered: &Stream| {
        let (to, stream) = to.zip(source.streams.get(index))?;
        if !offered.is_active() || (offered.kind, &offered.media) != (stream.kind, &stream.media) {
            return None;
        }
        let formats = codecs::answer(stream, from, offered, &to.media.policy);
        let mut relayed = Relayed::new(&to, index, stream, formats)?;
        relayed.direction.sends &= offered.direction().receives;
        relayed.direction.receives &= offered.direction().sends;
        let transport = Transport::answer(offered, to.srtp()).ok()?;
        Some(Section { transport, relayed: Some(relayed), ..Section::rejecting(offered) })
    };
    let streams = offer.streams.iter().enumerate();
    streams
        .map(|(at, stream)| accepted(at, stream).unwrap_or_else(|| Section::rejecting(stream)))
        .collect()
}

/// Rejects all streams of SDP that may be malformed.
fn rejecting(sdp: &[u8], privacy: &Privacy) -> Vec<u8> {
    let text = String::from_utf8_lossy(sdp);
    let streams = text.split(['\r', '\n']).filter(|line| line.starts_with("m="));
    let streams: Vec<_> = streams.map(|line| privacy.or(line, "m=audio 0 RTP/AVP 0")).collect();
    Sdp::rejecting(streams.join("\n").as_bytes()).into()
}

struct Writer {
    text: String,
    privacy: Privacy,
    address: IpAddr,
}

impl Writer {
    fn line(&mut self, line: impl fmt::Display) {
        // Writing to a string cannot fail.
        _ = write!(self.text, "{line}\r\n");
    }

    fn session(&mut self, media: &CallMedia, source: &Description, sections: &[Section<'_>]) {
        let field = |at: usize| source.origin.get(at).map_or("", String::as_str);
        let is_number =
            |text: &&str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let id = Some(field(1)).filter(is_number).unwrap_or("0");
        let version = field(2).parse::<u128>().unwrap_or(0).saturating_add(media.moves.into());
        self.line("v=0");
        if media.began_direct && source.origin.len() == 6 {
            let user = field(0);
            let address = source.origin[3..].join(" ");
            self.line(format_args!("o={user} {} {version} {address}", field(1)));
        } else {
            // An address of ours would have to outlast a move. RFC 8829 section 5.2.1 uses this one.
            self.line(format_args!("o=- {id} {version} IN IP4 0.0.0.0"));
        }
        self.line("s=-");
        let family = if self.address.is_ipv4() { 4 } else { 6 };
        let address = self.address;
        self.line(format_args!("c=IN IP{family} {address}"));
        self.bandwidths(&source.bandwidths);
        self.line("t=0 0");
        if sections.iter().any(|section| section.relayed.is_some() && section.transport.has_ice) {
            self.line("a=ice-lite");
        }
        self.attributes(&source.attributes);
    }

    fn section(&mut self, section: &Section<'_>, keys: &StreamKeys<'_>) {
        let Section { media, listed, transport, relayed } = section;
        let profile = &transport.profile;
        let port = relayed.as_ref().map_or(0, |relayed| relayed.port);
        let formats = relayed.iter().flat_map(|relayed| &relayed.formats);
        let numbers: Vec<_> = formats.map(|format| format.number.to_string()).collect();
        let list = if numbers.is_empty() { listed.clone() } else { numbers.join(" ") };
        self.line(format_args!("m={media} {port} {profile} {list}"));
        self.bandwidths(relayed.as_ref().map_or(&[], |relayed| &relayed.source.bandwidths));
        if let Some(mid) = &transport.mid {
            self.line(format_args!("a=mid:{mid}"));
        }
        let Some(Relayed { source, formats, direction, .. }) = relayed else { return };
        for format in formats {
            for (name, value) in [("rtpmap", &format.rtpmap), ("fmtp", &format.fmtp)] {
                if let Some(value) = value.as_ref().filter(|value| self.privacy.allows(value)) {
                    self.line(format_args!("a={name}:{} {value}", format.number));
                }
            }
        }
        for value in source.values("rtcp-fb").filter(|_| transport.has_feedback()) {
            let (of, kind) = value.split_once(' ').unwrap_or_default();
            let is_listed = of == "*" || numbers.iter().any(|number| number == of);
            // This kind needs a header extension, and we negotiate none.
            if is_listed && kind != "transport-cc" && self.privacy.allows(value) {
                self.line(format_args!("a=rtcp-fb:{value}"));
            }
        }
        self.attributes(&source.attributes);
        if source.is_rtp() || *direction != Direction::BOTH {
            self.line(format_args!("a={}", direction.as_str()));
        }
        self.transport(transport, port, keys);
    }

    fn transport(&mut self, transport: &Transport, port: u16, keys: &StreamKeys<'_>) {
        if transport.rtcp_mux {
            self.line("a=rtcp-mux");
        }
        match transport.keying {
            Keying::Plain => {}
            Keying::SdesOffer(offer) => {
                offer.iter().for_each(|crypto| self.line(crypto.line(keys)))
            }
            Keying::Sdes(crypto) => self.line(crypto.line(keys)),
            Keying::Dtls { setup } => {
                let fingerprint = keys.fingerprint();
                let digest: Vec<_> =
                    fingerprint.digest.iter().map(|byte| format!("{byte:02X}")).collect();
                self.line(format_args!(
                    "a=fingerprint:{} {}",
                    fingerprint.algorithm,
                    digest.join(":")
                ));
                self.line(format_args!("a=setup:{setup}"));
            }
        }
        if transport.has_ice {
            let ice = keys.ice();
            let address = self.address;
            self.line(format_args!("a=ice-ufrag:{}", ice.ufrag));
            self.line(format_args!("a=ice-pwd:{}", ice.password.0));
            for component in 1..=if transport.rtcp_mux { 1 } else { 2 } {
                let priority = HOST_PRIORITY - component;
                let port = u32::from(port) + component - 1;
                self.line(format_args!(
                    "a=candidate:1 {component} UDP {priority} {address} {port} typ host"
                ));
            }
            self.line("a=end-of-candidates");
        }
    }

    fn bandwidths(&mut self, bandwidths: &[Bandwidth]) {
        for Bandwidth { bwtype, bandwidth } in bandwidths {
            if is_token(bwtype) && self.privacy.allows(bwtype) {
                self.line(format_args!("b={bwtype}:{bandwidth}"));
            }
        }
    }

    fn attributes(&mut self, attributes: &[Attribute]) {
        for attribute in attributes {
            if let Some(text) = self.privacy.passed(attribute) {
                self.line(format_args!("a={text}"));
            }
        }
    }
}
