//! Parses the truncated request that an ICMP error quotes.

use super::Via;

/// Returns the top Via branch from the start of an INVITE or OPTIONS that we sent. Returns `None` for
/// other messages, or if too little is quoted.
#[must_use]
pub fn quoted_branch(beginning: &[u8]) -> Option<&str> {
    let mut lines = beginning.split(|byte| *byte == b'\n');
    lines.next().filter(|line| line.starts_with(b"INVITE ") || line.starts_with(b"OPTIONS "))?;
    let via = lines.next()?.strip_prefix(b"Via:")?;
    // The Via may be truncated unless another line follows it.
    lines.next()?;
    Via::parse(via.trim_ascii()).ok()?.branch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_the_branch_only_from_an_invite_or_options_with_a_complete_via() {
        let invite = b"INVITE sip:b@h SIP/2.0\r\nVia: SIP/2.0/UDP h;branch=z9hG4bK7\r\nFrom: <si";
        assert_eq!(quoted_branch(invite), Some("z9hG4bK7"));
        assert_eq!(quoted_branch(&invite[..55]), None, "the branch may be truncated");
        assert_eq!(quoted_branch(b""), None);
        let options = String::from_utf8_lossy(invite).replace("INVITE", "OPTIONS");
        assert_eq!(quoted_branch(options.as_bytes()), Some("z9hG4bK7"));
        let cancel = String::from_utf8_lossy(invite).replace("INVITE", "CANCEL");
        assert_eq!(quoted_branch(cancel.as_bytes()), None);
        assert_eq!(quoted_branch(b"INVITE x\r\nFrom: <sip:a@h>\r\nVia: SIP/2.0/UDP h\r\n"), None);
        assert_eq!(quoted_branch(b"INVITE \xff\nVia: \xff\xfe;branch\n\n"), None);
    }
}
