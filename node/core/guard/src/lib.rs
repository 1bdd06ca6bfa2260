//! Local protection of a node against abusive peers and overload. None of it waits for consensus.
//!
//! | type | purpose |
//! |---|---|
//! | [`HeavyHitters`] | finds the busiest keys, with a count-min sketch and a bounded candidate set |
//! | [`SourceLimiter`] | limits the rate per source address, before any state is created |
//! | [`Bans`] | drops traffic from CIDR prefixes until an expiry; merged between nodes |
//! | [`OverloadController`], [`OfferedLoad`], [`AdmissionGate`] | limit the CPS that a saturated node accepts |
//! | [`TenantQuotas`] | bounds the commits that a tenant causes, and counts its share of calls and memory |
//! | [`LeasedTokens`], [`TokenLeaser`] | spend tokens leased from a replicated bucket, without a commit |
//!
//! This crate is pure: time and seeds are arguments. `now_ns` is the node's monotonic clock in
//! nanoseconds; times on which nodes must agree are [`holdline_types::Millis`]. No state here is
//! replicated. Cluster-wide limits are decided in apply.
//!
//! Invariant: every table that peers can fill has a fixed bound from its creation.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

mod bans;
mod cidr_set;
mod gate;
mod hash;
mod meter;
mod offered_load;
mod overload;
mod quota;
mod sketch;
mod source_limit;
mod token_lease;
mod top;
mod top_list;

pub use bans::{Ban, BanError, BanReason, BanScope, Bans};
pub use cidr_set::CidrSet;
pub use gate::{AdmissionGate, GateClosed, GateCounts};
pub use hash::HashSeed;
pub use meter::{Meter, MeterRate};
pub use offered_load::{OfferedLoad, ShardDelay};
pub use overload::{MinDelays, OverloadController, OverloadOptions, OverloadState};
pub use quota::{
    BYTES_PER_COMMIT, CapacityOptions, QuotaUsage, TenantQuota, TenantQuotas, WorkKind,
};
pub use sketch::CountMin;
pub use source_limit::{
    SourceLimitCause, SourceLimitOptions, SourceLimiter, SourceVerdict, Traffic,
};
pub use token_lease::{
    LeaseStatus, LeasedTokenCounts, LeasedTokens, SpendOutcome, TokenLeaseRequest, TokenLeaser,
    TokenLeaserOptions,
};
pub use top::{HeavyHitter, HeavyHitters, TopOptions, merge};
pub use top_list::{TopDimension, TopList};
