//! The offer/answer state of a leg (RFC 3264).
//!
//! SDP is relayed unchanged for as long as a peer receives the descriptions of one other party.
//! Once the switch has offered another party's SDP, it maintains the `o=` line itself, because a
//! peer must see one origin whose version increases with every change (section 8).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The connection address of a rejected stream, which needs one if the session has none.
const NO_ADDRESS: &[u8] = b"c=IN IP4 0.0.0.0";

/// The session descriptions that the two parties of a dialog last agreed on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sdp {
    /// The SDP that we sent. Empty if there is none yet.
    pub local: Bytes,
    /// The SDP that the peer sent. Empty if there is none yet.
    pub remote: Bytes,
    /// Whether outgoing SDP needs [`Sdp::continued`].
    pub owns_origin: bool,
}

impl Sdp {
    /// Returns the SDP in a SIP message, also from a multipart body. It is empty if there is none.
    /// The result is a copy, so that it does not keep the message in memory.
    #[must_use]
    pub fn in_message(message: &[u8]) -> Bytes {
        let body = find(message, b"\r\n\r\n").and_then(|at| message.get(at + 4..));
        Bytes::copy_from_slice(body.and_then(Self::in_body).unwrap_or_default())
    }

    /// Returns the part of a message body that is SDP.
    #[must_use]
    pub fn in_body(body: &[u8]) -> Option<&[u8]> {
        if body.trim_ascii_start().starts_with(b"v=0") {
            return Some(body.trim_ascii_start());
        }
        let part = body.get(find(body, b"\r\n\r\nv=0")? + 4..)?;
        part.get(..find(part, b"\r\n--").unwrap_or(part.len()))
    }

    /// Returns whether two descriptions differ in more than their origin.
    #[must_use]
    pub fn differ(one: &[u8], other: &[u8]) -> bool {
        let described = |sdp| lines(sdp).filter(|line| !line.starts_with(b"o="));
        !described(one).eq(described(other))
    }

    /// Returns whether the peer must be offered `next`, the other party's current SDP.
    ///
    /// An answer to a repeated offer often differs from that party's earlier SDP only in what it
    /// omits. That needs no new offer, as long as it keeps all formats that both peers use.
    #[must_use]
    pub fn is_outdated_by(&self, next: &[u8]) -> bool {
        let [before, after, theirs] = [&*self.local, next, &*self.remote].map(streams);
        let keeps = |((before, after), theirs): ((&Stream<'_>, &Stream<'_>), &Stream<'_>)| {
            let mut in_use = before.formats.iter().filter(|format| theirs.formats.contains(format));
            (&before.transport, before.direction) == (&after.transport, after.direction)
                && after.bindings.iter().all(|line| before.bindings.contains(line))
                && in_use.all(|format| after.formats.contains(format))
        };
        Self::differ(&self.local, next)
            && (before.len() != after.len()
                || !before
                    .iter()
                    .zip(&after)
                    .zip(theirs.iter().chain(&before[theirs.len().min(before.len())..]))
                    .all(keeps))
    }

    /// Returns `next` as the successor of the SDP that we last sent: with the same origin, and the
    /// next version if anything has changed.
    #[must_use]
    pub fn continued(&self, next: &[u8]) -> Bytes {
        if !Self::differ(&self.local, next) {
            return self.local.clone();
        }
        let origin = next_origin(&self.local);
        origin.map_or_else(|| Bytes::copy_from_slice(next), |origin| with_origin(next, &origin))
    }

    /// Returns the same description with the next session version.
    #[must_use]
    pub fn next_version(sdp: &[u8]) -> Bytes {
        let origin = next_origin(sdp);
        origin.map_or_else(|| Bytes::copy_from_slice(sdp), |origin| with_origin(sdp, &origin))
    }

    /// Returns an answer that rejects every stream of an offer (section 6).
    #[must_use]
    pub fn rejecting(offer: &[u8]) -> Bytes {
        let head = ["v=0", "o=- 0 0 IN IP4 0.0.0.0", "s=-", "c=IN IP4 0.0.0.0", "t=0 0"];
        let streams = lines(offer).filter_map(|line| {
            let (media, rest) = std::str::from_utf8(line).ok()?.split_once(' ')?;
            media.starts_with("m=").then_some(format!("{media} 0 {}", rest.split_once(' ')?.1))
        });
        join(head.map(str::to_owned).into_iter().chain(streams))
    }

    /// Returns the SDP that we last sent as the answer to a new offer (section 6.1). Its streams are
    /// rejected or made inactive where they do not fit. Returns `None` if all are rejected.
    #[must_use]
    pub fn answering(&self, offer: &[u8]) -> Option<Bytes> {
        let ours = streams(&self.local);
        let sent = sections(&self.local);
        let offered = streams(offer);
        let rejected = Self::rejecting(offer);
        let rejected = sections(&rejected);
        let kept = |index: usize| {
            let ours = ours.get(index)?;
            let theirs = offered.get(index)?;
            let head = sent.first()?;
            let section = sent.get(index + 1)?;
            if !ours.has_format_of(theirs) {
                return None;
            }
            // A direction at the session level applies to the stream, unless that has its own.
            let directed = section.iter().chain(head).find(|line| is_direction(line)).copied();
            let direction = match (theirs.direction, ours.direction) {
                (None, _)
                | (Some(b"a=sendonly"), Some(b"a=recvonly"))
                | (Some(b"a=recvonly"), Some(b"a=sendonly")) => directed,
                _ => Some(&b"a=inactive"[..]),
            };
            if direction == directed {
                return Some(join(section.iter()));
            }
            Some(join(section.iter().copied().filter(|line| !is_direction(line)).chain(direction)))
        };
        let answers: Vec<_> = (0..offered.len()).map(kept).collect();
        answers.iter().flatten().next()?;
        let mut all = vec![join(sent.first()?.iter())];
        for (answer, rejection) in answers.into_iter().zip(rejected.iter().skip(1)) {
            all.push(answer.unwrap_or_else(|| join(rejection.iter().chain([&NO_ADDRESS]))));
        }
        Some(all.concat().into())
    }

    /// Returns a description in which no stream is sent or received (section 8.4).
    #[must_use]
    pub fn inactive(sdp: &[u8]) -> Bytes {
        let mut rest =
            lines(sdp).filter(|line| !is_hold_line(line) && *line != b"a=sendrecv").peekable();
        let mut all = Vec::new();
        let mut is_stream = false;
        while let Some(line) = rest.next() {
            is_stream |= line.starts_with(b"m=");
            all.push(line);
            if is_stream && rest.peek().is_none_or(|next| next.starts_with(b"m=")) {
                all.push(b"a=inactive");
            }
        }
        join(all.into_iter())
    }

    /// Returns a description in which every stream is sent and received.
    #[must_use]
    pub fn resumed(sdp: &[u8]) -> Bytes {
        join(lines(sdp).filter(|line| !is_hold_line(line)))
    }

    /// Returns whether the author of a description receives none of its streams.
    pub(crate) fn is_hold(sdp: &[u8]) -> bool {
        // The old form of a hold has no address, but neither may a peer that uses ICE.
        let is_held = |stream: &Stream<'_>| {
            matches!(stream.direction, Some(b"a=sendonly" | b"a=inactive"))
                || (stream.bindings.is_empty()
                    && stream.transport.starts_with(&[b"c=IN IP4 0.0.0.0"]))
        };
        let mut active = streams(sdp);
        active.retain(|stream| stream.transport.get(2).is_some_and(|port| *port != b"0"));
        !active.is_empty() && active.iter().all(is_held)
    }

    /// Records SDP that was sent to the peer, before any change to its origin.
    pub(crate) fn sent(&mut self, sdp: &Bytes) {
        if !sdp.is_empty() {
            self.local = if self.owns_origin { self.continued(sdp) } else { sdp.clone() };
        }
    }

    pub(crate) fn received(&mut self, sdp: &Bytes) {
        if !sdp.is_empty() {
            self.remote = sdp.clone();
        }
    }
}

/// What a peer must know of one media description to exchange media.
#[derive(Clone, Debug, Default)]
struct Stream<'a> {
    /// The connection address, media type, port and protocol.
    transport: Vec<&'a [u8]>,
    formats: Vec<&'a [u8]>,
    /// `None` for `sendrecv`.
    direction: Option<&'a [u8]>,
    /// The attributes with keys and ICE credentials.
    bindings: Vec<&'a [u8]>,
}

impl Stream<'_> {
    /// Returns whether both streams are in use, and have the same type, protocol and a common format.
    fn has_format_of(&self, other: &Self) -> bool {
        match (self.transport.as_slice(), other.transport.as_slice()) {
            ([_, media, port, protocol], [_, other_media, other_port, other_protocol]) => {
                (media, protocol) == (other_media, other_protocol)
                    && *port != b"0"
                    && *other_port != b"0"
                    && self.formats.iter().any(|format| other.formats.contains(format))
            }
            _ => false,
        }
    }
}

/// Returns the lines of the session, and then those of each media description.
fn sections(sdp: &[u8]) -> Vec<Vec<&[u8]>> {
    let lines: Vec<_> = lines(sdp).collect();
    lines.chunk_by(|_, next| !next.starts_with(b"m=")).map(<[_]>::to_vec).collect()
}

fn is_direction(line: &[u8]) -> bool {
    is_hold_line(line) || line == b"a=sendrecv"
}

/// Returns the media descriptions, each with the session-level lines that apply to it.
fn streams(sdp: &[u8]) -> Vec<Stream<'_>> {
    const BINDINGS: [&[u8]; 4] = [b"a=crypto:", b"a=fingerprint:", b"a=ice-ufrag:", b"a=ice-pwd:"];
    let mut session = Stream { transport: vec![b""], ..Stream::default() };
    let mut all = Vec::new();
    for line in lines(sdp) {
        if line.starts_with(b"m=") {
            let mut stream = session.clone();
            let mut fields = line.split(|byte| *byte == b' ');
            stream.transport.extend(fields.by_ref().take(3));
            stream.formats.extend(fields);
            all.push(stream);
        }
        let stream = all.last_mut().unwrap_or(&mut session);
        match (line, stream.transport.first_mut()) {
            (b"a=sendrecv", _) => stream.direction = None,
            (b"a=sendonly" | b"a=recvonly" | b"a=inactive", _) => stream.direction = Some(line),
            ([b'c', b'=', ..], Some(address)) => *address = line,
            _ if BINDINGS.iter().any(|name| line.starts_with(name)) => stream.bindings.push(line),
            _ => {}
        }
    }
    all
}

fn is_hold_line(line: &[u8]) -> bool {
    matches!(line, b"a=sendonly" | b"a=recvonly" | b"a=inactive")
}

/// Returns the `o=` line with the next session version.
fn next_origin(sdp: &[u8]) -> Option<String> {
    let origin = std::str::from_utf8(lines(sdp).find(|line| line.starts_with(b"o="))?).ok()?;
    let mut fields = origin.splitn(4, ' ');
    let user = fields.next()?;
    let session = fields.next()?;
    let version = fields.next()?.parse::<u128>().ok()?.checked_add(1)?;
    Some(format!("{user} {session} {version} {}", fields.next()?))
}

fn with_origin(sdp: &[u8], origin: &str) -> Bytes {
    // Replacing every `o=` line of malformed SDP would multiply its size.
    let mut origin = Some(origin.as_bytes());
    join(lines(sdp).map(|line| origin.take_if(|_| line.starts_with(b"o=")).unwrap_or(line)))
}

fn lines(sdp: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = sdp.split(|byte| *byte == b'\n');
    lines.map(|line| line.trim_suffix(b"\r")).filter(|line| !line.is_empty())
}

fn join(lines: impl Iterator<Item = impl AsRef<[u8]>>) -> Bytes {
    lines.flat_map(|line| [line.as_ref(), b"\r\n"].concat()).collect()
}

fn find(text: &[u8], pattern: &[u8]) -> Option<usize> {
    memchr::memmem::find(text, pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sdp(origin: &str, port: u16) -> Bytes {
        format!("v=0\r\no={origin} IN IP4 h\r\ns=-\r\nm=audio {port} RTP/AVP 8 0\r\n").into()
    }

    #[test]
    fn the_version_increases_only_with_a_change() {
        let state = Sdp { local: sdp("bob 7 41", 4000), ..Sdp::default() };
        assert_eq!(state.continued(&sdp("carol 1 1", 4000)), sdp("bob 7 41", 4000));
        assert_eq!(state.continued(&sdp("carol 1 1", 5000)), sdp("bob 7 42", 5000));
        assert_eq!(Sdp::next_version(&state.local), sdp("bob 7 42", 4000));
    }

    #[test]
    fn only_one_origin_is_replaced_and_only_by_a_valid_one() {
        let state = Sdp { local: sdp("bob 7 41", 4000), ..Sdp::default() };
        assert_eq!(state.continued(b"v=0\no=\no=\n"), "v=0\r\no=bob 7 42 IN IP4 h\r\no=\r\n");
        let state = Sdp { local: sdp("bob 7 x", 4000), ..Sdp::default() };
        assert_eq!(state.continued(&sdp("carol 1 1", 5000)), sdp("carol 1 1", 5000));
    }

    #[test]
    fn an_answer_needs_a_new_offer_only_if_it_changes_the_media() {
        let text = |rest: &str| Bytes::from(format!("v=0\r\nc=IN IP4 h\r\nm=audio {rest}\r\n"));
        let local = text("4000 RTP/SAVP 9 8 101\r\na=crypto:1 x\r\na=crypto:2 y\r\na=sendrecv");
        let state = Sdp { local, remote: text("5000 RTP/SAVP 8 101"), owns_origin: false };
        for (next, is_outdated) in [
            ("4000 RTP/SAVP 8 101\r\na=crypto:1 x\r\na=ptime:20", false),
            ("4002 RTP/SAVP 8 101", true),
            ("4000 RTP/SAVP 8", true),
            ("4000 RTP/SAVP 8 101\r\nc=IN IP4 other", true),
            ("4000 RTP/SAVP 8 101\r\na=crypto:1 z", true),
            ("4000 RTP/SAVP 8 101\r\na=inactive", true),
            ("4000 RTP/SAVP 8 101\r\nm=video 4002 RTP/AVP 96", true),
        ] {
            assert_eq!(state.is_outdated_by(&text(next)), is_outdated, "{next}");
        }
    }

    #[test]
    fn sdp_is_found_in_plain_and_multipart_bodies() {
        let plain = sdp("a 1 1", 4000);
        let parts =
            [b"--x\r\nContent-Type: application/sdp\r\n\r\n", &*plain, b"\r\n--x\r\n\r\n\x01"];
        for body in [plain.to_vec(), parts.concat()] {
            assert_eq!(Sdp::in_message(&[b"ACK x\r\n\r\n", &*body].concat()), plain);
        }
        assert!(Sdp::in_message(b"INFO x\r\n\r\nSignal=1").is_empty());
    }

    #[test]
    fn a_hold_covers_every_stream_and_can_be_undone() {
        let before =
            b"v=0\r\na=sendrecv\r\nm=audio 2 RTP/AVP 8\r\na=recvonly\r\nm=video 4 RTP/AVP 9\r\n";
        let held = Sdp::inactive(before);
        let expected = "v=0|m=audio 2 RTP/AVP 8|a=inactive|m=video 4 RTP/AVP 9|a=inactive|";
        assert_eq!(held, expected.replace('|', "\r\n"));
        assert_eq!(Sdp::inactive(&held), held);
        let resumed = Sdp::resumed(&held);
        assert_eq!([before.as_slice(), &held, &resumed].map(Sdp::is_hold), [false, true, false]);
        assert!(Sdp::is_hold(b"v=0\r\nc=IN IP4 0.0.0.0\r\nm=audio 2 RTP/AVP 8\r\n"));
        assert!(Sdp::inactive(b"").is_empty() && !Sdp::is_hold(b""));
    }

    #[test]
    fn our_last_sdp_is_fitted_to_a_new_offer() {
        let text = |rest: &str| Bytes::from(format!("v=0|m=audio {rest}|").replace('|', "\r\n"));
        let state = Sdp { local: text("2 RTP/AVP 8|a=sendrecv|a=ptime:20"), ..Sdp::default() };
        for (offer, answer) in [
            ("4 RTP/AVP 0 8", Some("2 RTP/AVP 8|a=sendrecv|a=ptime:20")),
            ("4 RTP/AVP 8|a=sendonly", Some("2 RTP/AVP 8|a=ptime:20|a=inactive")),
            (
                "4 RTP/AVP 8|m=video 6 RTP/AVP 9",
                Some("2 RTP/AVP 8|a=sendrecv|a=ptime:20|m=video 0 RTP/AVP 9|c=IN IP4 0.0.0.0"),
            ),
            ("4 RTP/AVP 0", None),
            ("4 RTP/SAVP 8", None),
        ] {
            assert_eq!(state.answering(&text(offer)), answer.map(text), "{offer}");
        }
    }

    #[test]
    fn a_rejection_has_port_zero_for_every_stream() {
        assert!(
            Sdp::rejecting(&sdp("a 1 1", 4000)).ends_with(b"t=0 0\r\nm=audio 0 RTP/AVP 8 0\r\n")
        );
    }
}
