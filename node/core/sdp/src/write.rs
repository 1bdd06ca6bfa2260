//! Writes a committed description of ours as SDP, in the order of RFC 8866 section 5.

use std::fmt::{self, Write as _};

use holdline_model::hash::fnv1a;
use holdline_model::media::Direction;
use holdline_model::negotiation::{
    Carrier, Ice, Keying, LocalBody, LocalSdp, MediaDescription, Negotiation, StreamTransport,
};
use holdline_model::{CallRecord, LegId};

use crate::keys::{MediaKeys, StreamKeys};
use crate::sdes;

/// The priority of a host candidate, before its component is subtracted (RFC 8445 section 5.1.2.1).
const HOST_PRIORITY: u32 = (126 << 24) + (65_535 << 8) + 256;

/// Returns the SDP of a message to a leg's peer, or `None` if the message has none. `tag` is the To tag
/// of the response that has created the dialog.
///
/// The result is the same for as long as the message can be sent, however the call changes.
#[must_use]
pub fn describe(
    record: &CallRecord,
    keys: &MediaKeys,
    leg: LegId,
    tag: Option<&str>,
    carrier: Carrier,
) -> Option<Vec<u8>> {
    let negotiation = negotiation_of(record, leg, tag)?;
    let LocalSdp { version, body, .. } = negotiation.carried_by(carrier)?;
    let mut writer = Writer { text: String::new(), body };
    writer.line("v=0");
    match negotiation.origin.as_deref() {
        Some([before, after]) => writer.line(format_args!("o={before} {version} {after}")),
        None => {
            // Some phones read the ID into a signed 32-bit number.
            let id = fnv1a(format!("{} {leg}", record.call).as_bytes()) >> 33;
            // An address of ours would have to outlast a move. RFC 8829 section 5.2.1 uses this one.
            writer.line(format_args!("o=- {id} {version} IN IP4 0.0.0.0"));
        }
    }
    writer.session();
    for (stream, (port, description)) in body.streams.iter().enumerate() {
        writer.stream(*port, description, &StreamKeys { keys, record, leg, stream });
    }
    Some(writer.text.into_bytes())
}

fn negotiation_of<'a>(
    record: &'a CallRecord,
    leg: LegId,
    tag: Option<&str>,
) -> Option<&'a Negotiation> {
    let media = record.media.as_deref()?;
    let early = tag.filter(|_| record.dialog(leg).is_none()).and_then(|tag| {
        let hash = match leg {
            LegId::Inbound => fnv1a(tag.as_bytes()),
            LegId::Outbound(attempt) => record.fork(attempt, tag).tag,
        };
        media.negotiations.iter().find(|state| {
            state.dialog.leg == leg && state.dialog.fork.is_some_and(|fork| fork.tag == hash)
        })
    });
    early.or_else(|| media.negotiation(leg))
}

struct Writer<'a> {
    text: String,
    body: &'a LocalBody,
}

impl Writer<'_> {
    fn line(&mut self, line: impl fmt::Display) {
        // Writing to a string cannot fail.
        _ = write!(self.text, "{line}\r\n");
    }

    /// Writes those of the lines that have a type.
    fn lines(&mut self, lines: &[String], kind: char) {
        lines.iter().filter(|line| line.starts_with(kind)).for_each(|line| self.line(line));
    }

    fn session(&mut self) {
        let body = self.body;
        let family = if body.address.is_ipv4() { 4 } else { 6 };
        self.line("s=-");
        self.line(format_args!("c=IN IP{family} {}", body.address));
        self.lines(&body.lines, 'b');
        self.line("t=0 0");
        if body.anchor.is_some() {
            self.line("a=ice-lite");
        }
        self.lines(&body.lines, 'a');
    }

    fn stream(&mut self, port: u16, stream: &MediaDescription, keys: &StreamKeys<'_>) {
        let MediaDescription { media, kind, transport, listed, formats, lines, direction } = stream;
        let numbers: Vec<_> =
            formats.iter().map(|format| format.payload.number.to_string()).collect();
        let list = if numbers.is_empty() { listed.clone() } else { numbers.join(" ") };
        self.line(format_args!("m={media} {port} {} {list}", transport.profile));
        self.lines(lines, 'b');
        if let Some(mid) = &transport.mid {
            self.line(format_args!("a=mid:{mid}"));
        }
        if kind.is_none() {
            return;
        }
        for format in formats {
            for (name, value) in &format.attributes {
                self.line(format_args!("a={name}:{} {value}", format.payload.number));
            }
        }
        self.lines(lines, 'a');
        if !formats.is_empty() || *direction != Direction::BOTH {
            self.line(format_args!("a={}", direction.as_str()));
        }
        self.transport(transport, port, keys);
    }

    fn transport(&mut self, transport: &StreamTransport, port: u16, keys: &StreamKeys<'_>) {
        if transport.rtcp_mux {
            self.line("a=rtcp-mux");
        }
        match &transport.keying {
            Keying::Plain => {}
            Keying::Sdes(all) => all.iter().for_each(|crypto| self.line(sdes::line(crypto, keys))),
            Keying::Dtls { is_client } => {
                let fingerprint = keys.fingerprint();
                let digest: Vec<_> =
                    fingerprint.digest.iter().map(|byte| format!("{byte:02X}")).collect();
                let digest = digest.join(":");
                self.line(format_args!("a=fingerprint:{} {digest}", fingerprint.algorithm));
                self.line(match is_client {
                    None => "a=setup:actpass",
                    Some(true) => "a=setup:active",
                    Some(false) => "a=setup:passive",
                });
            }
        }
        match (transport.ice, self.body.anchor) {
            (Ice::Lite, Some(anchor)) => {
                let ice = keys.ice(anchor);
                let address = self.body.address;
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
            (Ice::Mismatch, _) => self.line("a=ice-mismatch"),
            (Ice::Off | Ice::Lite, _) => {}
        }
    }
}
