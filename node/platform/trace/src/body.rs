//! Masks the secrets in a message body. They are replaced by `X`, so the length does not change.

use crate::{TraceBodies, TraceOptions};

/// Markers after which a line holds a secret: SDP keys (RFC 4568, 4567 and 8839), also as potential
/// configurations (RFC 5939), and credentials quoted in a `message/sipfrag`.
const SECRETS: [&str; 4] = ["inline:", "key-mgmt:", "ice-pwd:", "authorization:"];

/// Prefixes of the other lines that hold a secret (RFC 8866 section 5.12, RFC 4568 section 9.1).
const SECRET_LINES: [&str; 2] = ["k=", "a=crypto:"];

/// Returns whether a body with this Content-Type is recorded.
pub(crate) fn is_kept(content_type: &[u8], options: &TraceOptions) -> bool {
    match options.bodies {
        TraceBodies::None => false,
        TraceBodies::Sdp => is_sdp(content_type) || boundary(content_type).is_some(),
        TraceBodies::All => true,
    }
}

/// Appends a body to `kept`, without what `options` excludes.
pub(crate) fn mask(body: &[u8], content_type: &[u8], options: &TraceOptions, kept: &mut Vec<u8>) {
    let boundary = boundary(content_type);
    let mut is_in_sdp = boundary.is_none();
    let mut is_in_part_head = false;
    for whole in body.split_inclusive(|byte| *byte == b'\n') {
        let text = whole.trim_ascii();
        let is_boundary = (text.strip_prefix(b"--").zip(boundary))
            .is_some_and(|(rest, boundary)| rest.starts_with(boundary));
        if is_boundary {
            is_in_sdp = false;
            is_in_part_head = true;
        } else if is_in_part_head {
            is_in_part_head = !text.is_empty();
            is_in_sdp |=
                starts_with(text, "content-type") && find(text, "application/sdp").is_some();
        }
        // Some parsers end a line at a bare carriage return.
        for line in whole.split_inclusive(|byte| *byte == b'\r') {
            // Anything else in SDP is folded, compressed or encoded, and so may hide a key.
            let is_field = is_in_sdp && matches!(line, [b'a'..=b'z', b'=', ..]);
            let shown = if options.bodies != TraceBodies::All && !is_field && !is_in_part_head {
                0
            } else if options.credentials {
                line.len()
            } else {
                secret_at(line).unwrap_or(line.len())
            };
            let (shown, secret) = line.split_at(shown);
            kept.extend_from_slice(shown);
            kept.extend(
                secret.iter().map(|byte| if byte.is_ascii_whitespace() { *byte } else { b'X' }),
            );
        }
    }
}

/// Returns where the secret of a line starts. The crypto suite before it stays visible, because it is
/// needed to debug SRTP negotiation.
fn secret_at(line: &[u8]) -> Option<usize> {
    let indent = line.len() - line.trim_ascii_start().len();
    let prefix =
        SECRET_LINES.into_iter().find(|prefix| starts_with(line.trim_ascii_start(), prefix));
    let marked =
        SECRETS.into_iter().filter_map(|marker| Some(find(line, marker)? + marker.len())).min();
    marked.filter(|_| prefix != Some("k=")).or(prefix.map(|prefix| indent + prefix.len()))
}

fn is_sdp(content_type: &[u8]) -> bool {
    let types = ["application/sdp", "application/trickle-ice-sdpfrag"];
    types.iter().any(|prefix| starts_with(content_type, prefix))
}

fn boundary(content_type: &[u8]) -> Option<&[u8]> {
    let at = find(content_type, "boundary=").filter(|_| starts_with(content_type, "multipart/"))?;
    let value = content_type.get(at + "boundary=".len()..)?;
    value
        .split(|byte| matches!(byte, b'"' | b';'))
        .map(<[u8]>::trim_ascii)
        .find(|part| !part.is_empty())
}

fn starts_with(text: &[u8], prefix: &str) -> bool {
    text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
}

fn find(text: &[u8], word: &str) -> Option<usize> {
    text.windows(word.len()).position(|window| window.eq_ignore_ascii_case(word.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(content_type: &str, body: &str) -> String {
        let mut kept = Vec::new();
        let options = TraceOptions::default();
        assert!(is_kept(content_type.as_bytes(), &options));
        mask(body.as_bytes(), content_type.as_bytes(), &options, &mut kept);
        assert_eq!(kept.len(), body.len());
        String::from_utf8(kept).unwrap()
    }

    #[test]
    fn sdp_is_kept_by_default_with_every_kind_of_key_masked() {
        for (line, expected) in [
            ("m=audio 4000 RTP/SAVP 8", "m=audio 4000 RTP/SAVP 8"),
            ("a=crypto:1 AES inline:one;inline:two", "a=crypto:1 AES inline:XXXXXXXXXXXXXX"),
            ("a=crypto:1 AES other:key", "a=crypto:X XXX XXXXXXXXX"),
            ("a=acap:1 crypto:1 AES INLINE:key", "a=acap:1 crypto:1 AES INLINE:XXX"),
            ("a=ICE-PWD:key", "a=ICE-PWD:XXX"),
            ("a=key-mgmt:mikey key", "a=key-mgmt:XXXXX XXX"),
            ("k=clear:key-inline:", "k=XXXXXXXXXXXXXXXXX"),
            ("s=-\rk=key", "s=-\rk=XXX"),
            (" key", " XXX"),
        ] {
            let body = |line| format!("v=0\r\n{line}\r\n");
            assert_eq!(masked("application/SDP", &body(line)), body(expected));
        }
    }

    #[test]
    fn only_the_sdp_of_a_multipart_body_is_kept_by_default() {
        let body = |key, location| {
            format!(
                "--b\r\nContent-Type: application/sdp\r\n\r\nv=0\r\na=ice-pwd:{key}\r\n\
                 --b\r\nContent-Type: application/pidf+xml\r\n\r\n{location}\r\n--b--\r\n"
            )
        };
        let kept = masked("multipart/mixed; boundary=\"b\"", &body("key", "x=52.5"));
        assert_eq!(kept, body("XXX", "XXXXXX"));
        for other in ["text/plain", "application/dtmf-relay", "multipart/mixed", ""] {
            assert!(!is_kept(other.as_bytes(), &TraceOptions::default()), "{other}");
        }
    }
}
