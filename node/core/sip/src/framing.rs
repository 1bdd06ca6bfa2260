//! Splits a byte stream into SIP messages (RFC 3261 sections 7.5 and 18.3).
//!
//! A stream cannot recover from ambiguous framing, so every message must have a Content-Length that
//! is unfolded and unambiguous. The framer validates little else: each message then goes through
//! the same parser as a datagram.
//!
//! Invariant: the buffer holds at most one message of the maximum size, plus the most recently
//! pushed bytes.

use bytes::{Buf, Bytes, BytesMut};

use crate::message::limits::MAX_MESSAGE_BYTES;

/// The maximum size of a header section on a stream, including the start line.
pub const MAX_HEADER_SECTION_BYTES: usize = 32_768;

/// Splits the bytes of one connection into frames.
#[derive(Debug, Default)]
pub struct Framer {
    buffer: BytesMut,
    /// The number of leading bytes already searched for the end of the header section.
    searched: usize,
    /// The end offset of the first message, once its header section is complete.
    end: Option<usize>,
}

/// A unit of data on a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamFrame {
    Message(Bytes),
    /// A double-CRLF keepalive, which requires a single CRLF in response (RFC 5626 section 4.4.1).
    Ping,
}

/// A framing error, after which the stream cannot be read any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// The first line is not a SIP start line. Either the peer uses another protocol or the
    /// previous Content-Length was wrong.
    #[error("the message does not begin with a SIP start line")]
    NotSip,
    /// The header section exceeds [`MAX_HEADER_SECTION_BYTES`].
    #[error("the header section exceeds {MAX_HEADER_SECTION_BYTES} bytes")]
    HeaderTooLong,
    /// The message exceeds [`MAX_MESSAGE_BYTES`].
    #[error("the message exceeds {MAX_MESSAGE_BYTES} bytes")]
    MessageTooLong,
    /// Content-Length is missing, so the end of the message is unknown (section 18.3).
    #[error("the message has no Content-Length")]
    NoContentLength,
    /// Content-Length is not a number, or appears twice with different values.
    #[error("Content-Length is not a number or has conflicting values")]
    BadContentLength,
}

impl FramingError {
    /// Returns the metric label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotSip => "not_sip",
            Self::HeaderTooLong => "header_too_long",
            Self::MessageTooLong => "message_too_long",
            Self::NoContentLength => "no_content_length",
            Self::BadContentLength => "bad_content_length",
        }
    }
}

impl Framer {
    /// Returns the receive buffer. Append received bytes to it, then call [`Framer::next_frame`].
    pub const fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns whether the buffer holds part of a message.
    #[must_use]
    pub fn is_within_message(&self) -> bool {
        self.buffer.iter().any(|byte| !matches!(byte, b'\r' | b'\n'))
    }

    /// Returns the next frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// See [`FramingError`]. The stream must then be closed.
    pub fn next_frame(&mut self) -> Result<Option<StreamFrame>, FramingError> {
        if self.end.is_none() {
            if let Some(ping) = self.skip_line_ends() {
                return Ok(Some(ping));
            }
            if self.searched == 0 && b"\r\n\r\n".starts_with(&self.buffer) {
                return Ok(None);
            }
            self.end = self.find_end()?;
        }
        let Some(end) = self.end.filter(|end| self.buffer.len() >= *end) else { return Ok(None) };
        // Copy the message, so that keeping it for the duration of a call does not keep the buffer
        // alive.
        let message = Bytes::copy_from_slice(self.buffer.get(..end).unwrap_or_default());
        self.buffer.advance(end);
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        self.end = None;
        self.searched = 0;
        Ok(Some(StreamFrame::Message(message)))
    }

    /// Skips line endings before a message (section 7.5) and returns a ping for a double CRLF. A
    /// single trailing CRLF stays in the buffer, because it may be the first half of a ping.
    fn skip_line_ends(&mut self) -> Option<StreamFrame> {
        while self.searched == 0 {
            if self.buffer.starts_with(b"\r\n\r\n") {
                self.buffer.advance(4);
                return Some(StreamFrame::Ping);
            }
            let rest = self.buffer.get(..4).unwrap_or(&self.buffer);
            if b"\r\n\r\n".starts_with(rest) {
                return None;
            }
            match self.buffer.first() {
                Some(b'\r' | b'\n') => self.buffer.advance(1),
                Some(_) | None => return None,
            }
        }
        None
    }

    fn find_end(&mut self) -> Result<Option<usize>, FramingError> {
        self.check_first_line()?;
        let from = self.searched.saturating_sub(END_BYTES - 1);
        let Some(header) = self.buffer.get(from..).and_then(header_end).map(|at| from + at) else {
            self.searched = self.buffer.len();
            return if self.searched > MAX_HEADER_SECTION_BYTES {
                Err(FramingError::HeaderTooLong)
            } else {
                Ok(None)
            };
        };
        if header > MAX_HEADER_SECTION_BYTES {
            return Err(FramingError::HeaderTooLong);
        }
        let section = self.buffer.get(..header).unwrap_or_default();
        let end = header.saturating_add(content_length(section)?);
        if end > MAX_MESSAGE_BYTES { Err(FramingError::MessageTooLong) } else { Ok(Some(end)) }
    }

    fn check_first_line(&self) -> Result<(), FramingError> {
        let end = self.buffer.iter().take(MAX_FIRST_LINE_BYTES).position(|byte| *byte == b'\n');
        let Some(line) = end.and_then(|end| self.buffer.get(..end)) else {
            let endless = self.buffer.len() >= MAX_FIRST_LINE_BYTES;
            return if endless { Err(FramingError::NotSip) } else { Ok(()) };
        };
        let line = line.trim_ascii_end();
        let response = line.get(..4).is_some_and(|start| start.eq_ignore_ascii_case(b"SIP/"));
        let version = line.rsplit(|byte| *byte == b' ').next().unwrap_or_default();
        let request = version.get(..4).is_some_and(|start| start.eq_ignore_ascii_case(b"SIP/"));
        if response || request { Ok(()) } else { Err(FramingError::NotSip) }
    }
}

/// Returns the offset just after the empty line that ends the header section.
fn header_end(bytes: &[u8]) -> Option<usize> {
    let mut line_start = 0;
    while let Some(length) = bytes.get(line_start..)?.iter().position(|byte| *byte == b'\n') {
        let next = line_start + length + 1;
        match bytes.get(next..) {
            Some([b'\n', ..]) => return Some(next + 1),
            Some([b'\r', b'\n', ..]) => return Some(next + 2),
            Some(_) | None => line_start = next,
        }
    }
    None
}

fn content_length(section: &[u8]) -> Result<usize, FramingError> {
    let mut found = None;
    let mut lines = section.split(|byte| *byte == b'\n').peekable();
    while let Some(line) = lines.next() {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { continue };
        let (name, value) = line.split_at(colon);
        let name = name.trim_ascii_end();
        if !name.eq_ignore_ascii_case(b"Content-Length") && !name.eq_ignore_ascii_case(b"l") {
            continue;
        }
        let is_folded = lines.peek().is_some_and(|next| matches!(next, [b' ' | b'\t', ..]));
        let value = value.get(1..).unwrap_or_default().trim_ascii();
        let digits = std::str::from_utf8(value).ok().filter(|value| {
            !value.is_empty()
                && value.len() <= MAX_DIGITS
                && value.bytes().all(|b| b.is_ascii_digit())
        });
        let length: usize = digits
            .filter(|_| !is_folded)
            .and_then(|digits| digits.parse().ok())
            .ok_or(FramingError::BadContentLength)?;
        if found.is_some_and(|other| other != length) {
            return Err(FramingError::BadContentLength);
        }
        found = Some(length);
    }
    found.ok_or(FramingError::NoContentLength)
}

/// The maximum length of the header section's terminator, CRLF CRLF.
const END_BYTES: usize = 4;

/// The maximum number of digits in Content-Length.
const MAX_DIGITS: usize = 9;

/// The maximum length of a start line. A longer line is treated as not SIP.
const MAX_FIRST_LINE_BYTES: usize = 4_096;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OPTIONS: &str = "OPTIONS sip:a@h SIP/2.0\r\nContent-Length: 0\r\n\r\n";
    const MESSAGE: &str = "MESSAGE sip:a@h SIP/2.0\r\nl : 5\r\nX: y\r\n\r\nhello";
    const RESPONSE: &str = "SIP/2.0 200 OK\nContent-Length: 2\n\nok";

    fn frames(chunks: &[&[u8]]) -> Result<Vec<StreamFrame>, FramingError> {
        let mut framer = Framer::default();
        let mut frames = Vec::new();
        for chunk in chunks {
            framer.push(chunk);
            while let Some(frame) = framer.next_frame()? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    fn message(text: &str) -> StreamFrame {
        StreamFrame::Message(Bytes::copy_from_slice(text.as_bytes()))
    }

    #[test]
    fn keepalives_between_messages_are_reported_and_stray_line_endings_are_skipped() {
        let stream = format!("\r\n\r\n{OPTIONS}\r\n{MESSAGE}\r\n\r\n\r\n{RESPONSE}");
        let expected = [
            StreamFrame::Ping,
            message(OPTIONS),
            message(MESSAGE),
            StreamFrame::Ping,
            message(RESPONSE),
        ];
        assert_eq!(frames(&[stream.as_bytes()]).unwrap(), expected);
    }

    #[test]
    fn rejects_ambiguous_framing() {
        for (text, error) in [
            ("GET / HTTP/1.1\r\nHost: a\r\n\r\n", FramingError::NotSip),
            ("OPTIONS sip:a SIP/2.0\r\nTo: a\r\n\r\n", FramingError::NoContentLength),
            ("OPTIONS sip:a SIP/2.0\r\nl: -1\r\n\r\n", FramingError::BadContentLength),
            ("OPTIONS sip:a SIP/2.0\r\nl: 1\r\nl: 2\r\n\r\n", FramingError::BadContentLength),
            ("OPTIONS sip:a SIP/2.0\r\nl: 1\r\n 2\r\n\r\n", FramingError::BadContentLength),
            ("OPTIONS sip:a SIP/2.0\r\nl: 99999999\r\n\r\n", FramingError::MessageTooLong),
        ] {
            assert_eq!(frames(&[text.as_bytes()]), Err(error), "{text}");
        }
        let long = format!("OPTIONS sip:a SIP/2.0\r\nX: {}", "x".repeat(MAX_HEADER_SECTION_BYTES));
        assert_eq!(frames(&[long.as_bytes()]), Err(FramingError::HeaderTooLong));
        assert_eq!(frames(&[&[b'x'; MAX_FIRST_LINE_BYTES]]), Err(FramingError::NotSip));
    }

    #[test]
    fn a_content_length_that_is_too_small_is_detected_at_the_next_message() {
        let text = MESSAGE.replace("l : 5", "l: 2");
        let stream = format!("{text}\r\n{OPTIONS}");
        assert_eq!(frames(&[stream.as_bytes()]), Err(FramingError::NotSip));
    }

    #[test]
    fn a_keepalive_may_be_split_across_reads() {
        let pings = frames(&[b"\r\n\r\n\r", b"\n\r", b"\n", OPTIONS.as_bytes()]).unwrap();
        assert_eq!(pings, frames(&[b"\r\n\r\n\r\n\r\n", OPTIONS.as_bytes()]).unwrap());
        assert_eq!(pings.len(), 3);
    }

    proptest! {
        #[test]
        fn frames_do_not_depend_on_chunk_boundaries(
            picks in proptest::collection::vec(0..4_usize, 1..8),
            cuts in proptest::collection::vec(1..40_usize, 1..60),
        ) {
            let parts = [OPTIONS, MESSAGE, RESPONSE, "\r\n\r\n"];
            let stream: String = picks.iter().map(|pick| parts[*pick]).collect();
            let whole = frames(&[stream.as_bytes()]).unwrap();
            let mut rest = stream.as_bytes();
            let mut chunks = Vec::new();
            for cut in cuts.iter().cycle() {
                let (chunk, after) = rest.split_at((*cut).min(rest.len()));
                chunks.push(chunk);
                rest = after;
                if rest.is_empty() {
                    break;
                }
            }
            prop_assert_eq!(frames(&chunks).unwrap(), whole);
        }

        #[test]
        fn arbitrary_input_does_not_panic_and_the_buffer_stays_bounded(
            noise in proptest::collection::vec(any::<u8>(), 0..2_000),
            cut in 1..50_usize,
        ) {
            let mut framer = Framer::default();
            for chunk in noise.chunks(cut) {
                framer.push(chunk);
                while let Ok(Some(_)) = framer.next_frame() {}
                prop_assert!(framer.buffer.len() <= MAX_MESSAGE_BYTES + cut);
            }
        }
    }
}
