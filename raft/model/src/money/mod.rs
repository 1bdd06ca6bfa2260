//! Money: the accounts of tenants, and the rates at which calls are priced.
//!
//! What one call has reserved is in `call/funds.rs`, and what it has cost is in `cdr/rating.rs`.

pub(crate) mod account;
pub(crate) mod rate;
