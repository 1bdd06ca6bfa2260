//! Parser limits. Exceeding one produces a specific [`super::ParseErrorKind`], so metrics show
//! which limit was hit.

/// The maximum size of a message, from the start line to the end of the body.
pub const MAX_MESSAGE_BYTES: usize = 65_535;

/// The maximum length of the start line.
pub const MAX_START_LINE_BYTES: usize = 4_096;

/// The maximum length of a header field, including its name and continuation lines.
pub const MAX_HEADER_BYTES: usize = 8_192;

/// The maximum number of header fields in a message.
pub const MAX_HEADERS: usize = 256;

/// The maximum number of Via values, and separately of Contact, Route and Record-Route values
/// combined.
pub const MAX_LIST_VALUES: usize = 128;

/// The largest Max-Forwards value (RFC 3261 section 20.22).
pub const MAX_MAX_FORWARDS: u32 = 255;
