//! Cluster-wide limits: hierarchical token buckets, per-key rate limits, concurrent call limits and
//! spend limits ([`Accounts`]).
//!
//! A [`LimitTable`] is the replicated state of all limits. `raft/apply` consults it while applying
//! the entry that admits a call, so every replica computes the same verdict from the same log.
//! `storage` persists its [`TableChange`]s, and `holdline limit simulate` runs the same code
//! offline.
//!
//! The table also holds what restricts single customers: the `cps` and `channels` of tenants and
//! trunks, suspensions, the counters of fraud rules, and wrong passwords. It merges the limits of rows
//! with those of their profiles ([`Tenants`]), indexes the API tokens, and assigns the ports of the
//! media relay.
//!
//! # Token flow
//!
//! Classes form trees, similar to Linux HTB. Tokens are created only at a root, at the root's
//! assured rate. Each class passes its children their assured rates and keeps the remainder. Tokens
//! that overflow a full bucket go to the parent's bucket. A tree therefore never holds more than
//! its root's burst.
//!
//! A request takes tokens from the bucket of its class first, then borrows from its ancestors as
//! far as its class allows. Borrowed tokens also count against the class's ceiling, which is a
//! second bucket that refills at the ceiling rate minus the assured rate. Borrowing therefore never
//! reduces the assured rate.
//!
//! As a parent's bucket refills, the new tokens are reserved for the children that tried to borrow
//! in the last second: by priority first, then in proportion to their weights (deficit round robin,
//! with one round each time the clock advances). A child's reservation is bounded, and is released
//! after one second without borrowing.
//!
//! # Determinism
//!
//! This crate is PURE: time comes from log entries (see [`LimitClock`]), all amounts are integers,
//! and nothing is iterated in hash order.
//!
//! # Invariants
//!
//! - Over any window of the logical clock, a class admits at most ceiling × time + ceiling burst,
//!   and a tree at most its root's rate × time + burst. Configured debts add to both bounds.
//! - A class with enough demand gets its assured rate, regardless of other classes.
//! - A rejected request consumes no tokens.
//! - A call starts to count against a concurrent call limit only while that limit has capacity.
//! - The leased part of each bucket equals what the leases hold, and does not refill.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

mod accounts;
mod bucket;
mod calls;
mod change;
mod clock;
mod fraud;
mod invites;
mod lease;
mod payer;
mod per_key;
mod plan;
mod ports;
mod rejections;
mod shared_names;
mod state;
mod table;
mod tenants;
mod tokens;
mod tree;
mod trunk_names;
mod users;
mod view;

#[cfg(test)]
mod tests;

pub use accounts::Accounts;
pub use bucket::{Bucket, BucketShape};
pub use calls::ActiveCall;
pub use change::{LimitRecord, LimitSettings, TableChange};
pub use clock::LimitClock;
pub use fraud::{FraudCounter, FraudKey, FraudUsage};
pub use invites::InviteIndex;
pub use lease::{LeaseKey, TokenLease};
pub use per_key::BucketKey;
pub use plan::{LeasableClass, LimitPlan, check};
pub use ports::PortRequest;
pub use rejections::{InviteDigest, RememberedRejection};
pub use state::LimitState;
pub use table::{AdmissionRequest, FraudStatus, LimitTable, TenantEffects};
pub use tenants::{DocumentTenants, Tenants};
pub use tokens::TokenIndex;
pub use tree::ClassLevels;
pub use trunk_names::TrunkNames;
pub use users::UserIndex;
pub use view::{ClassView, ConcurrentView, LimitView, PerKeyView};
