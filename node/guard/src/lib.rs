//! What a node does by itself, before and beside consensus, so that neither a noisy neighbour nor
//! its own success takes it down.
//!
//! | part | what |
//! |---|---|
//! | [`HeavyHitters`] | heavy hitters: a count-min sketch with a bounded set of candidates |
//! | [`Shield`] | limits per source address, before any state is made |
//! | [`Bans`] | blocks of addresses that are turned away, with expiry, merged between nodes |
//! | [`OverloadController`], [`AdmissionGate`] | how many new calls per second a saturated node lets in |
//! | [`LeasedTokens`], [`TokenLeaser`] | tokens leased from the cluster, spent here in nanoseconds |
//!
//! PURE: no clock, no randomness, no IO; time and seeds are arguments. Times are nanoseconds of the
//! node's monotonic clock (`now_ns`), or, where nodes must agree, [`holdline_model::Millis`]. Nothing here is
//! replicated state: what the whole cluster must agree on is evaluated in apply.
//!
//! Invariant: every table is bounded when it is made, and never grows.

#![warn(
    clippy::wildcard_enum_match_arm,
    clippy::float_arithmetic,
    clippy::iter_over_hash_type
)]

mod bans;
mod blocks;
mod emergency;
mod gate;
mod hash;
mod meter;
mod overload;
mod shield;
mod sketch;
mod token_lease;
mod top;
mod top_list;

pub use bans::{Ban, BanError, BanReason, BanScope, Bans};
pub use blocks::Blocks;
pub use emergency::EmergencyNumbers;
pub use gate::{AdmissionGate, GateClosed, GateCounts};
pub use hash::HashSeed;
pub use meter::{Meter, MeterRate};
pub use overload::{LeastDelays, OverloadController, OverloadOptions, OverloadState};
pub use shield::{Shield, ShieldCause, ShieldOptions, ShieldVerdict, Traffic};
pub use sketch::CountMin;
pub use token_lease::{
    LeaseFacts, LeasedTokenCounts, LeasedTokens, SpendOutcome, TokenLeaseRequest, TokenLeaser,
    TokenLeaserOptions,
};
pub use top::{HeavyHitter, HeavyHitters, TopOptions, merge};
pub use top_list::{TopDimension, TopList};
