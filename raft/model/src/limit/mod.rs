//! The words of limits: what an operator configures, what a request needs, what the verdict is.
//!
//! How buckets fill and who may take from them is in `raft/limit`; that the verdict is part of the
//! admission's reply is in `raft/apply`. Amounts are whole numbers of billionths of a token, rates
//! billionths per millisecond: there is no float and no rounding that could add up.

mod config;
mod fault;
mod lease;
mod rate;
mod request;
mod tokens;
mod verdict;

pub use config::{
    Borrow, ConcurrentConfig, ClassConfig, Dimension, PerKeyConfig, LimitAction, LimitConfig, Match,
};
pub use fault::LimitFault;
pub use lease::{LeaseTokens, TokenGrant};
pub use rate::{InvalidRate, Rate};
pub use request::{Demand, LimitRequest, Operation};
pub use tokens::{InvalidTokens, Tokens};
pub use verdict::{LimitRejection, LimitVerdict, Passage, Shortage};
