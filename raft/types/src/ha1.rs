//! The password hashes of digest authentication (RFC 7616 section 3.4.2).

use std::fmt;

use serde::{Deserialize, Serialize};

/// `H(user:realm:password)` for each supported algorithm.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ha1 {
    /// The MD5 hash.
    pub md5: [u8; 16],
    /// The SHA-256 hash.
    pub sha256: [u8; 32],
}

/// Hides the hashes.
impl fmt::Debug for Ha1 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ha1(..)")
    }
}
