//! Digest authentication (RFC 7616, RFC 8760), both as a server for callers and registering
//! devices, and as a client of trunks. Performs no I/O: the caller supplies the time and the
//! randomness.
//!
//! | Module | Contents |
//! |---|---|
//! | `algorithm` | MD5, SHA-256 and HA1 |
//! | `params` | the parameter syntax of challenges and credentials |
//! | `challenge` | building and parsing challenges |
//! | `credentials` | verifying and computing credentials |
//! | `nonce` | signed nonces, which any node can verify but only one slot owner accepts |
//! | `replays` | replay detection by nonce count |
//!
//! Invariants:
//! - `qop=auth` is always offered, so every request needs its own nonce count. Credentials without
//!   it (RFC 2069) count as the first use of their nonce, so they cannot be replayed either.
//! - An unknown user takes the same time and gets the same response as a wrong password: the digest
//!   is computed over a dummy HA1 and compared in constant time.

mod algorithm;
mod challenge;
mod credentials;
mod nonce;
mod params;
mod replays;

#[cfg(test)]
mod tests;

pub use algorithm::{Algorithm, Algorithms, fingerprint, ha1, qualified_logins};
pub use challenge::{Challenge, challenge};
pub use credentials::{ClientCredentials, Credentials, CredentialsError};
pub use nonce::{Nonce, NonceKey};
pub use replays::{NonceReplays, NonceUse};
