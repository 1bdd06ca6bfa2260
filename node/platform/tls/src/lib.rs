//! The cryptography of every TLS client and server.
//!
//! It is *ring*, which has no post-quantum key exchange. rustls recommends aws-lc-rs for that
//! reason, but it would add minutes to every first build.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// Returns the cipher suites, key exchanges and signature algorithms for a rustls configuration.
#[must_use]
#[expect(deprecated, reason = "see the crate's documentation")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
