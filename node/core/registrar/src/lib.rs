//! The registrar (RFC 3261 section 10): authenticates the users of our domains and stores their
//! bindings.
//!
//! The crate is sans-IO. The call engine passes in requests, commit outcomes and the time, and
//! executes the returned [`Output`].
//!
//! | module | purpose |
//! |---|---|
//! | `options` | domains, timeouts and limits |
//! | `directory` | read access to users and bindings |
//! | `state` | the state of a [`Registrar`] |
//! | `authenticate` | digest authentication, and the limit on wrong passwords |
//! | `request` | parsing a REGISTER |
//! | `register` | executing a REGISTER |
//! | `response` | the 200 to a REGISTER |
//! | `output` | actions and results |
//! | `changes` | per-user rate limit on binding changes |
//! | `locate` | the location service |
//! | `push` | push notifications for mobile apps (RFC 8599) |
//! | `keepalive` | NAT keepalives and refresh notifications |
//!
//! An address of record hashes to a slot, and only that slot's owner handles its REGISTERs. A
//! change to a binding is committed before the 200 is sent. A binding is committed for 1.5 times
//! the granted interval, so a refresh that changes nothing and ends within that time needs no
//! commit.
//!
//! Invariant: a 200 never grants a binding beyond its committed lifetime.
//!
//! Invariant: an unauthenticated request leaves no state, except in the count of wrong passwords
//! for an account that exists.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

mod authenticate;
mod changes;
mod directory;
mod keepalive;
mod locate;
mod options;
mod output;
mod push;
mod register;
mod request;
mod response;
mod state;

pub use authenticate::{
    ChallengeScope, CheckedRequest, CredentialVerdict, DigestCheck, Login, claimed_users,
    hash_request,
};
pub use directory::{Directory, LoginCounts, NoUsers, Unreadable};
pub use keepalive::{KeepaliveOptions, Keepalives, NatKeepalive};
pub use locate::LocatedUri;
pub use options::{Domains, RegistrarOptions};
pub use output::{Authentication, Output, RegisterError, Registration};
pub use push::{PushOptions, without_push};
pub use register::{RegisterVerdict, VerifiedRegister};
pub use request::{requires_unsupported_extension, thousandths};
pub use state::{Registrar, USERS};
