//! CSeq (RFC 3261 section 20.16) and RAck (RFC 3262 section 7.2).

use super::method::Method;
use super::text::{is_space, number, split_when, trim};

/// A CSeq value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CSeq<'a> {
    /// The sequence number, which orders the requests of a dialog.
    pub number: u32,
    /// The request method.
    pub method: &'a Method,
}

/// A RAck value, which identifies the reliable provisional response that a PRACK acknowledges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RAck {
    /// The response's RSeq.
    pub rseq: u32,
    /// The response's CSeq number.
    pub cseq: u32,
    /// The response's CSeq method.
    pub method: Method,
}

/// Parses a CSeq value: a 32-bit number and a method.
pub(super) fn parse_cseq(value: &[u8]) -> Option<(u32, Method)> {
    let (digits, method) = split_when(trim(value), is_space);
    Some((number(digits)?, Method::from_bytes(trim(method))?))
}

/// Parses a RAck value.
pub(super) fn parse_rack(value: &[u8]) -> Option<RAck> {
    let (digits, rest) = split_when(trim(value), is_space);
    let (cseq, method) = parse_cseq(rest)?;
    Some(RAck { rseq: number(digits)?, cseq, method })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_number_and_method() {
        assert_eq!(parse_cseq(b" 0009 \t INVITE"), Some((9, Method::Invite)));
        assert_eq!(parse_cseq(b"4294967295 ACK"), Some((u32::MAX, Method::Ack)));
    }

    #[test]
    fn rejects_malformed_cseq_values() {
        for value in
            [&b""[..], b"1", b"INVITE", b"1 ", b"-1 ACK", b"4294967296 ACK", b"1 ACK x", b"1ACK"]
        {
            assert_eq!(parse_cseq(value), None, "{value:?}");
        }
    }

    #[test]
    fn parses_rack() {
        let rack = RAck { rseq: 776_656, cseq: 1, method: Method::Invite };
        assert_eq!(parse_rack(b"776656 1 INVITE"), Some(rack));
        assert_eq!(parse_rack(b"776656 INVITE"), None);
    }
}
