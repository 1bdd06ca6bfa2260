//! Builds digest challenges for peers and parses those received from trunks.

use super::Algorithm;
use super::params::{DigestParams, quoted};

/// Returns the header value of a challenge for one algorithm.
#[must_use]
pub fn challenge(realm: &str, nonce: &str, algorithm: Algorithm, stale: bool) -> String {
    let realm = quoted(realm);
    let algorithm = algorithm.as_str();
    let stale = if stale { ", stale=true" } else { "" };
    format!("Digest realm={realm}, nonce=\"{nonce}\", algorithm={algorithm}, qop=\"auth\"{stale}")
}

/// A received challenge with a supported algorithm and qop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Challenge {
    pub realm: String,
    pub algorithm: Algorithm,
    pub(super) nonce: String,
    pub(super) opaque: Option<String>,
    /// Whether `qop=auth` is offered. If not, the response is computed as in RFC 2069.
    pub(super) has_qop: bool,
    /// The previous credentials were correct, but their nonce had expired.
    pub stale: bool,
}

impl Challenge {
    /// Selects a challenge from the header values: the first with the most preferred algorithm.
    /// Returns `None` if none is supported.
    pub fn best<'a>(values: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        Self::best_of(values, |_| true)
    }

    /// Like [`Challenge::best`], but considers only algorithms for which `is_allowed` returns true.
    pub fn best_of<'a>(
        values: impl Iterator<Item = &'a [u8]>,
        is_allowed: impl Fn(Algorithm) -> bool,
    ) -> Option<Self> {
        let known: Vec<Self> = values.filter_map(Self::parse).collect();
        let of = |wanted| known.iter().find(|challenge| challenge.algorithm == wanted);
        Algorithm::PREFERRED.into_iter().filter(|known| is_allowed(*known)).find_map(of).cloned()
    }

    /// Returns the server's nonce.
    #[must_use]
    pub fn nonce(&self) -> &str {
        &self.nonce
    }

    fn parse(value: &[u8]) -> Option<Self> {
        let params = DigestParams::parse(value)?;
        let qop = params.get("qop");
        let has_qop = qop.is_some_and(|qop| {
            qop.split(',').any(|option| option.trim().eq_ignore_ascii_case("auth"))
        });
        if qop.is_some() && !has_qop {
            return None;
        }
        Some(Self {
            realm: params.get("realm")?.to_owned(),
            algorithm: Algorithm::from_param(params.get("algorithm"))?,
            nonce: params.get("nonce")?.to_owned(),
            opaque: params.get("opaque").map(str::to_owned),
            has_qop,
            stale: params.get("stale").is_some_and(|stale| stale.eq_ignore_ascii_case("true")),
        })
    }
}
