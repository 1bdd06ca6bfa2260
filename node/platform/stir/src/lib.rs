//! The keys and certificates of STIR/SHAKEN (RFC 8226): our signing key, and the certificates of
//! other signers, which are fetched, validated and cached.
//!
//! The call engine reads and writes PASSporTs, and uses this crate through [`StirKeys`].
//!
//! Invariant: loading never fails. Whatever cannot be loaded is reported, and the rest works.

mod cache;
mod certificate;
mod crl;
mod options;
mod signer;
#[cfg(test)]
mod tests;
mod verifier;

use std::path::Path;
use std::sync::Arc;

use holdline_model::{Cause, Millis};
use holdline_routing::{Signed, StirKeys, VerifyTimes};

pub use options::{SigningOptions, StirOptions, VerifyOptions};
use signer::Signer;
use verifier::Verifier;

/// The `[stir]` table with its files loaded. Clones share the cache.
#[derive(Clone, Debug, Default)]
pub struct Stir {
    signer: Option<Arc<Signer>>,
    verifier: Option<Arc<Verifier>>,
}

impl Stir {
    /// Reads the files, and returns the result with the problems found. This blocks.
    ///
    /// A part of `self` is kept if its files are unchanged. It is also kept if they no longer
    /// load, because they may be in the middle of a renewal.
    #[must_use]
    pub fn reload(&self, options: &StirOptions) -> (Self, Vec<String>) {
        let mut problems = Vec::new();
        let signer = options.signing.as_ref().and_then(|options| {
            let known = self.signer.as_ref().filter(|signer| signer.options == *options);
            let loaded = Signer::load(options, known).map_err(|cause| problems.push(cause));
            loaded.ok().or_else(|| known.cloned())
        });
        let verifier = options.verifying.as_ref().and_then(|options| {
            let known = self.verifier.as_ref().filter(|verifier| verifier.options == *options);
            let loaded = Verifier::load(options, known).map_err(|cause| problems.push(cause));
            loaded.ok().or_else(|| known.cloned())
        });
        (Self { signer, verifier }, problems)
    }

    /// Returns whether [`Stir::reload`] has kept everything of `other`.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.signer.as_ref().map(Arc::as_ptr) == other.signer.as_ref().map(Arc::as_ptr)
            && self.verifier.as_ref().map(Arc::as_ptr) == other.verifier.as_ref().map(Arc::as_ptr)
    }

    /// Returns the file of our certificate, and when its chain expires.
    #[must_use]
    pub fn expiry(&self) -> Option<(&Path, Millis)> {
        self.signer
            .as_ref()
            .map(|signer| (signer.options.certificate.as_path(), signer.validity.end))
    }

    /// Fetches and validates the certificate at `url`, so that [`StirKeys::verify`] knows the
    /// result. This ends within the fetch timeout, and concurrent calls share one download.
    pub async fn fetch(&self, now: Millis, url: &str) {
        if let Some(verifier) = &self.verifier {
            verifier.fetch(now, url).await;
        }
    }
}

impl StirKeys for Stir {
    fn certificate_url(&self, now: Millis) -> Option<&str> {
        let signer = self.signer.as_ref().filter(|signer| signer.validity.contains(&now))?;
        Some(&signer.options.certificate_url)
    }

    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.signer.as_ref()?.sign(message)
    }

    fn verify_times(&self) -> Option<VerifyTimes> {
        self.verifier.as_ref().map(|verifier| verifier.options.times)
    }

    fn verify(&self, now: Millis, signed: &Signed<'_>) -> Option<Result<(), Cause>> {
        self.verifier.as_ref()?.verify(now, signed)
    }
}
