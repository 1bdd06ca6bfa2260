//! Splits a datagram into start line, header fields and body, and unfolds continuation lines.
//!
//! The lexer does not interpret header values. All lines must end the same way, with either CRLF or
//! LF. Otherwise an element that recognizes only one of the two would see different header fields.
//!
//! Invariant: unfolding preserves offsets. Each CR and LF of a fold becomes a space, so spans are
//! valid both before and after unfolding, and no value contains a line ending.

use memchr::{memchr, memchr2};

use super::error::{ParseErrorKind as Kind, ParseFailure};
use super::header_name::HeaderName;
use super::limits::{MAX_HEADER_BYTES, MAX_HEADERS, MAX_START_LINE_BYTES};
use super::span::Span;
use super::text::{is_space, is_token, trim};

/// The initial capacity of the field list, which fits most messages.
const USUAL_HEADERS: usize = 16;

/// A header field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HeaderField {
    pub(super) name: HeaderName,
    /// The name as received.
    pub(super) raw_name: Span,
    /// The value without leading and trailing whitespace.
    pub(super) value: Span,
}

/// A datagram split into its parts.
#[derive(Debug)]
pub(super) struct LexedMessage {
    pub(super) start_line: Span,
    pub(super) fields: Vec<HeaderField>,
    /// The offset of the body, just after the empty line.
    pub(super) body_start: usize,
    /// The start line and header fields with folds replaced by spaces, if there are any folds.
    pub(super) unfolded: Option<Vec<u8>>,
}

/// Splits a datagram that begins with its start line.
pub(super) fn lex(text: &[u8]) -> Result<LexedMessage, ParseFailure> {
    let mut lines = HeadLines { text, at: 0, crlf: None };
    let start_line = lines.next_line().map_err(|failure| first_line_error(text, failure))?;
    if start_line.end() > MAX_START_LINE_BYTES {
        return Err(ParseFailure::new(Kind::StartLineTooLong, "Start line too long"));
    }
    let mut fields: Vec<HeaderField> = Vec::with_capacity(USUAL_HEADERS);
    let mut folds: Vec<Span> = Vec::new();
    let is_response = is_response(start_line.bytes(text));
    let mut is_skipped = false;
    loop {
        let line = lines.next_line()?;
        let bytes = line.bytes(text);
        let Some(first) = bytes.first() else { break };
        if is_space(*first) {
            if !is_skipped {
                folds.push(continue_field(&mut fields, line, bytes)?);
            }
            continue;
        }
        if fields.len() == MAX_HEADERS {
            return Err(ParseFailure::new(Kind::TooManyHeaders, "Too many header fields"));
        }
        let field = read_field(line, bytes);
        is_skipped = is_response && field.is_err();
        if !is_skipped {
            fields.push(field?);
        }
    }
    let body_start = lines.at;
    let unfolded = unfold(text, body_start, &folds);
    let head = unfolded.as_deref().unwrap_or(text);
    for field in &mut fields {
        if field.value.end() - field.raw_name.start() > MAX_HEADER_BYTES {
            return Err(ParseFailure::new(Kind::HeaderTooLong, "Header field too long"));
        }
        field.value = Span::of(head, trim(field.value.bytes(head)));
    }
    Ok(LexedMessage { start_line, fields, body_start, unfolded })
}

/// Returns whether this is a status line. Malformed header lines in a response are skipped: they
/// are not needed, and dropping the response would leave the call ringing indefinitely.
fn is_response(start_line: &[u8]) -> bool {
    start_line.get(..4).is_some_and(|start| start.eq_ignore_ascii_case(b"SIP/"))
}

/// Reclassifies an error in the first line as `NotSip` if no SIP version is found.
fn first_line_error(text: &[u8], failure: ParseFailure) -> ParseFailure {
    let start = text.get(..MAX_START_LINE_BYTES.min(text.len())).unwrap_or_default();
    if start.windows(4).any(|part| part == b"SIP/") {
        return failure;
    }
    ParseFailure::new(Kind::NotSip, "Not a SIP message")
}

fn read_field(line: Span, bytes: &[u8]) -> Result<HeaderField, ParseFailure> {
    let no_name =
        || ParseFailure::new(Kind::BadHeaderName, "Header line without a name and a colon");
    let colon = memchr(b':', bytes).ok_or_else(no_name)?;
    // HCOLON allows whitespace before the colon.
    let name = trim(bytes.get(..colon).unwrap_or_default());
    let known = HeaderName::from_bytes(name);
    if known == HeaderName::Other && !is_token(name) {
        return Err(no_name());
    }
    Ok(HeaderField {
        name: known,
        raw_name: Span::new(line.start(), line.start() + name.len()),
        value: Span::new(line.start() + colon + 1, line.end()),
    })
}

/// Appends a continuation line to the last field and returns the span of the folded line ending.
fn continue_field(
    fields: &mut [HeaderField],
    line: Span,
    bytes: &[u8],
) -> Result<Span, ParseFailure> {
    let Some(field) = fields.last_mut() else {
        return Err(ParseFailure::new(Kind::BadFold, "White space before the first header field"));
    };
    if bytes.iter().all(|byte| is_space(*byte)) {
        // Some elements treat such a line as the end of the header section.
        return Err(ParseFailure::new(Kind::BadFold, "Line contains only white space"));
    }
    let fold = Span::new(field.value.end(), line.start());
    field.value = Span::new(field.value.start(), line.end());
    Ok(fold)
}

fn unfold(text: &[u8], body_start: usize, folds: &[Span]) -> Option<Vec<u8>> {
    if folds.is_empty() {
        return None;
    }
    let mut head = text.get(..body_start)?.to_vec();
    for fold in folds {
        head.get_mut(fold.start()..fold.end())?.fill(b' ');
    }
    Some(head)
}

/// Reads the lines before the body.
struct HeadLines<'a> {
    text: &'a [u8],
    at: usize,
    /// Whether the first line ended with CRLF. All other lines must match it.
    crlf: Option<bool>,
}

impl HeadLines<'_> {
    /// Returns the next line without its line ending.
    fn next_line(&mut self) -> Result<Span, ParseFailure> {
        let rest = self.text.get(self.at..).unwrap_or_default();
        let no_end =
            || ParseFailure::new(Kind::NoEndOfHead, "No empty line after the header fields");
        let len = memchr2(b'\r', b'\n', rest).ok_or_else(no_end)?;
        let crlf = rest.get(len) == Some(&b'\r');
        if crlf && rest.get(len + 1) != Some(&b'\n') {
            return Err(ParseFailure::new(Kind::BareCr, "Carriage return without line feed"));
        }
        if *self.crlf.get_or_insert(crlf) != crlf {
            return Err(ParseFailure::new(Kind::MixedLineEnds, "Mixed CRLF and LF line endings"));
        }
        if has_control(rest.get(..len).unwrap_or_default()) {
            return Err(ParseFailure::new(Kind::ControlCharacter, "Control character"));
        }
        let line = Span::new(self.at, self.at + len);
        self.at += len + if crlf { 2 } else { 1 };
        Ok(line)
    }
}

/// Returns whether a line contains a control character outside a quoted pair (RFC 3261 section
/// 25.1). Some elements treat NUL as the end of the input, and would see a different message.
pub(super) fn has_control(line: &[u8]) -> bool {
    // Almost no line has one, so start with a fast branch-free scan.
    line.iter().fold(false, |found, byte| found | is_control(*byte))
        && line
            .iter()
            .zip(std::iter::once(&b' ').chain(line))
            .any(|(byte, before)| is_control(*byte) && *before != b'\\')
}

/// Returns whether a byte is a control character other than a tab.
pub(super) const fn is_control(byte: u8) -> bool {
    (byte < b' ' && byte != b'\t') || byte == 0x7f
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(text: &str) -> Vec<(String, String)> {
        let lexed = lex(text.as_bytes()).unwrap();
        let head = lexed.unfolded.as_deref().unwrap_or(text.as_bytes());
        let of = |span: Span| span.text(head).to_owned();
        lexed.fields.iter().map(|field| (of(field.raw_name), of(field.value))).collect()
    }

    fn failure(text: &str) -> Kind {
        lex(text.as_bytes()).unwrap_err().kind
    }

    #[test]
    fn splits_fields_regardless_of_whitespace_and_folding() {
        let found = fields(
            "S\r\nA:1\r\nB \t:  2 \t\r\nC:\r\nD: x\r\n\ty\r\n  z\r\nE:\r\n e\r\n\r\nbody: no",
        );
        let expected = [("A", "1"), ("B", "2"), ("C", ""), ("D", "x  \ty    z"), ("E", "e")];
        assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn accepts_lf_line_endings() {
        assert_eq!(fields("S\nA: 1\n 2\n\n"), [("A".to_owned(), "1  2".to_owned())]);
    }

    #[test]
    fn finds_the_body() {
        let text = b"S\r\nA:1\r\n\r\nbody\r\n\r\n";
        assert_eq!(&text[lex(text).unwrap().body_start..], b"body\r\n\r\n");
    }

    #[test]
    fn rejects_ambiguous_lines() {
        for (text, kind) in [
            ("S\r\nA:1\n\r\n", Kind::MixedLineEnds),
            ("S\nA:1\r\n\n", Kind::MixedLineEnds),
            ("S\r\nA:1\rB:2\r\n\r\n", Kind::BareCr),
            ("S\r\nA:1\r\n \r\nB:2\r\n\r\n", Kind::BadFold),
            ("S\r\n A:1\r\n\r\n", Kind::BadFold),
            ("S\r\nA\r\n\r\n", Kind::BadHeaderName),
            ("S\r\n:1\r\n\r\n", Kind::BadHeaderName),
            ("S\r\nA B: 1\r\n\r\n", Kind::BadHeaderName),
            ("S\r\nA\r\n : 1\r\n\r\n", Kind::BadHeaderName),
            ("S\r\nA: 1\r\n", Kind::NoEndOfHead),
            ("S\r\nA: 1", Kind::NoEndOfHead),
            ("S\r\nA: 1\x002\r\n\r\n", Kind::ControlCharacter),
            ("S\r\nA: \x7f\r\n\r\n", Kind::ControlCharacter),
            ("INVITE sip:1\0@h SIP/2.0\r\n\r\n", Kind::ControlCharacter),
            ("S SIP/2.0", Kind::NoEndOfHead),
            ("noise", Kind::NotSip),
        ] {
            assert_eq!(failure(text), kind, "{text:?}");
        }
    }

    #[test]
    fn enforces_size_limits() {
        let long = "x".repeat(MAX_START_LINE_BYTES + 1);
        assert_eq!(failure(&format!("{long}\r\n\r\n")), Kind::StartLineTooLong);
        let long = "x".repeat(MAX_HEADER_BYTES / 2);
        assert_eq!(failure(&format!("S\r\nA: {long}\r\n {long}\r\n\r\n")), Kind::HeaderTooLong);
        let most = "A:\r\n".repeat(MAX_HEADERS);
        assert_eq!(fields(&format!("S\r\n{most}\r\n")).len(), MAX_HEADERS);
        assert_eq!(failure(&format!("S\r\n{most}A:\r\n\r\n")), Kind::TooManyHeaders);
    }
}
