//! The metadata that a SIPREC recorder is sent (RFC 7865). It is always a complete snapshot.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdline_model::hash::{fnv1a, fnv1a_extend, mix};
use holdline_model::{CallRecord, MetadataParty, Millis, RecorderSession};
use holdline_sdp::RECORDED_LABELS;
use jiff::Timestamp;

/// Returns the metadata of a session. The IDs in it are the same in all sessions of one recording, so a
/// recorder can tell that they belong together.
pub(crate) fn snapshot(record: &CallRecord, session: &RecorderSession) -> String {
    let call = record.call;
    let recording = record.recording_id(session.recording);
    let id = |name: &str| uuid(&format!("{recording} {name}"));
    let time = |at: Millis| {
        let seconds = record.admission.utc_offset.to_utc(at).0 / 1_000;
        let time = i64::try_from(seconds).ok().and_then(|at| Timestamp::from_second(at).ok());
        time.unwrap_or(Timestamp::UNIX_EPOCH)
    };
    let party_id = |party: &MetadataParty| {
        id(&party.leg.map_or_else(|| "switch".to_owned(), |leg| leg.to_string()))
    };
    let session_id = id("session");
    let streams = RECORDED_LABELS.map(id);
    let started = time(record.answer.as_ref().map_or(session.opened_at, |answer| answer.at));
    let mut lines = vec![
        r#"<?xml version="1.0" encoding="UTF-8"?>"#.to_owned(),
        r#"<recording xmlns="urn:ietf:params:xml:ns:recording:1">"#.to_owned(),
        "<datamode>complete</datamode>".to_owned(),
        format!(r#"<session session_id="{session_id}"><start-time>{started}</start-time>"#),
        format!(r#"<call xmlns="urn:holdline:siprec" id="{call}" recording="{recording}"/>"#),
        "</session>".to_owned(),
    ];
    lines.extend(session.parties.iter().map(|party| {
        format!(
            r#"<participant participant_id="{}"><nameID aor="{}"/></participant>"#,
            party_id(party),
            escaped(&party.aor),
        )
    }));
    lines.extend(streams.iter().zip(RECORDED_LABELS).map(|(stream, label)| {
        format!(
            "<stream stream_id=\"{stream}\" session_id=\"{session_id}\">\
             <label>{label}</label></stream>"
        )
    }));
    lines.push(format!(
        "<sessionrecordingassoc session_id=\"{session_id}\">\
         <associate-time>{}</associate-time></sessionrecordingassoc>",
        time(session.opened_at),
    ));
    lines.extend(session.parties.iter().map(|party| {
        format!(
            "<participantsessionassoc participant_id=\"{}\" session_id=\"{session_id}\">\
             <associate-time>{}</associate-time></participantsessionassoc>",
            party_id(party),
            time(party.since),
        )
    }));
    let directions = streams.iter().zip(streams.iter().rev());
    lines.extend(session.parties.iter().zip(directions).map(|(party, (sent, received))| {
        format!(
            "<participantstreamassoc participant_id=\"{}\">\
             <send>{sent}</send><recv>{received}</recv></participantstreamassoc>",
            party_id(party),
        )
    }));
    lines.push("</recording>\r\n".to_owned());
    lines.join("\r\n")
}

/// Derives a UUID of version 4 from a name, in base64 (section 6.9).
fn uuid(name: &str) -> String {
    let high = fnv1a(name.as_bytes());
    let low = fnv1a_extend(mix(high), name.as_bytes());
    let high = (mix(high) & !0xf000) | 0x4000;
    let low = (mix(low) >> 2) | (1 << 63);
    STANDARD.encode([high.to_be_bytes(), low.to_be_bytes()].concat())
}

/// Returns a URI that a peer has chosen as the value of an attribute.
fn escaped(uri: &str) -> String {
    let mut text = String::with_capacity(uri.len());
    for byte in uri.bytes() {
        match byte {
            b'&' => text.push_str("&amp;"),
            _ if byte.is_ascii_graphic() && !b"<>\"".contains(&byte) => text.push(byte.into()),
            _ => text.push_str(percent_encoding::percent_encode_byte(byte)),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_cannot_leave_its_attribute() {
        assert_eq!(escaped("sip:\"/><a\r\n@h?x=1&y=é"), "sip:%22/%3E%3Ca%0D%0A@h?x=1&amp;y=%C3%A9");
    }
}
