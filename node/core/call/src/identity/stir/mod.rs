//! STIR/SHAKEN without keys or IO: PASSporTs (RFC 8225), their verification (RFC 8224 section 6.2),
//! and the `verstat` parameter. Signatures and certificates are behind
//! [`holdline_routing::StirKeys`].

pub(crate) mod number;
pub(crate) mod passport;
pub(crate) mod verify;
pub(crate) mod verstat;

/// The name of the header that carries a signature (RFC 8224 section 4).
pub(crate) const IDENTITY: &str = "Identity";
