//! A byte range within a message. A message has at most 65,535 bytes, so offsets fit in 16 bits.

/// A byte range within the start line and header fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Span {
    start: u16,
    end: u16,
}

impl Span {
    /// Returns the range `start..end`, or an empty one if it does not fit, which the size limit
    /// rules out.
    pub(super) fn new(start: usize, end: usize) -> Self {
        match (u16::try_from(start), u16::try_from(end)) {
            (Ok(start), Ok(end)) if start <= end => Self { start, end },
            _ => Self::default(),
        }
    }

    /// Returns the position of the subslice `part` in `whole`, or an empty range if it lies
    /// outside.
    pub(super) fn of(whole: &[u8], part: &[u8]) -> Self {
        let start = (part.as_ptr() as usize).wrapping_sub(whole.as_ptr() as usize);
        match start.checked_add(part.len()) {
            Some(end) if end <= whole.len() => Self::new(start, end),
            _ => Self::default(),
        }
    }

    /// Returns the bytes, or an empty slice if the range is not within `whole`.
    pub(super) fn bytes(self, whole: &[u8]) -> &[u8] {
        whole.get(usize::from(self.start)..usize::from(self.end)).unwrap_or_default()
    }

    /// Returns the bytes as a string, or an empty one if they are not UTF-8. The parser validates
    /// every span that is read this way.
    pub(super) fn text(self, whole: &[u8]) -> &str {
        std::str::from_utf8(self.bytes(whole)).unwrap_or_default()
    }

    pub(super) fn start(self) -> usize {
        usize::from(self.start)
    }

    pub(super) fn end(self) -> usize {
        usize::from(self.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locates_a_subslice() {
        let whole = b"INVITE sip:a SIP/2.0";
        let span = Span::of(whole, &whole[7..12]);
        assert_eq!((span.start(), span.end()), (7, 12));
        assert_eq!(span.text(whole), "sip:a");
    }

    #[test]
    fn is_empty_when_out_of_range() {
        let whole = b"abcdef";
        assert_eq!(Span::of(&whole[..2], &whole[4..]), Span::default());
        assert_eq!(Span::new(3, 70_000), Span::default());
        assert_eq!(Span::new(4, 9).bytes(whole), b"");
    }
}
