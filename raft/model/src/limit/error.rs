//! Validation errors of the configuration of limits.

use serde::{Deserialize, Serialize};

use super::{Rate, Tokens};
use crate::Name;

/// An error in a [`super::LimitConfig`]. No part of that configuration takes effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LimitConfigError {
    /// A name is empty or too long.
    #[error("the name of a {what} has {len} bytes: it must have from 1 to {max}")]
    Name {
        /// The kind of limit.
        what: Name,
        /// The length of the name in bytes.
        len: u32,
        /// The maximum length.
        max: u32,
    },
    /// Two limits have the same name.
    #[error("two limits are named \"{name}\": rename one of them")]
    DuplicateName {
        /// The duplicate name.
        name: Name,
    },
    /// A parent class does not exist.
    #[error("class \"{class}\" has the parent \"{parent}\", which is not defined")]
    UnknownParent {
        /// The name of the class.
        class: Name,
        /// The name of the missing parent.
        parent: Name,
    },
    /// A class is its own ancestor.
    #[error(
        "class \"{class}\" is its own ancestor through its parent \"{parent}\": remove the cycle"
    )]
    Cycle {
        /// A class in the cycle.
        class: Name,
        /// The parent of that class.
        parent: Name,
    },
    /// The assured rates of the children exceed that of their parent.
    #[error(
        "the assured rates of the children of class \"{class}\" add up to {children}, more \
         than its own {assured}: lower the children's rates or raise the parent's"
    )]
    AssuredSum {
        /// The parent class.
        class: Name,
        /// The parent's assured rate.
        assured: Rate,
        /// The sum of the children's assured rates.
        children: Rate,
    },
    /// The bursts of the children exceed that of their parent.
    #[error(
        "the bursts of the children of class \"{class}\" add up to {children}, more than its \
         own {burst}: lower the children's bursts or raise the parent's"
    )]
    BurstSum {
        /// The parent class.
        class: Name,
        /// The parent's burst.
        burst: Tokens,
        /// The sum of the children's bursts.
        children: Tokens,
    },
    /// The unassigned part of a burst is too small to pay for an operation.
    #[error(
        "class \"{class}\" cannot lend its unassigned rate: its burst of {burst} minus its \
         children's {children} is less than the cost of one operation ({cost}); raise its \
         burst"
    )]
    NoRoomToLend {
        /// The parent class.
        class: Name,
        /// The parent's burst.
        burst: Tokens,
        /// The sum of the children's bursts.
        children: Tokens,
        /// The cost of the most expensive operation.
        cost: Tokens,
    },
    /// The ceiling is below the assured rate.
    #[error("class \"{class}\" has a ceiling of {ceiling}, below its assured rate of {assured}")]
    CeilingBelowAssured {
        /// The name of the class.
        class: Name,
        /// The configured ceiling.
        ceiling: Rate,
        /// The configured assured rate.
        assured: Rate,
    },
    /// `ceiling_burst` leaves no capacity for borrowing.
    #[error(
        "class \"{class}\" can never borrow: its ceiling_burst of {ceiling_burst} minus its \
         burst of {burst} is less than the cost of one operation ({cost}); raise \
         ceiling_burst"
    )]
    CeilingBurst {
        /// The name of the class.
        class: Name,
        /// The configured `ceiling_burst`.
        ceiling_burst: Tokens,
        /// The configured burst.
        burst: Tokens,
        /// The cost of the most expensive matching operation.
        cost: Tokens,
    },
    /// A bucket is too small to pay for an operation.
    #[error(
        "limit \"{class}\" can never admit a request: its rate is {rate} and its burst is \
         {burst}, but one operation costs {cost}; raise the burst"
    )]
    Burst {
        /// The name of the limit.
        class: Name,
        /// The configured rate.
        rate: Rate,
        /// The burst plus the allowed debt.
        burst: Tokens,
        /// The cost of the most expensive matching operation.
        cost: Tokens,
    },
    /// A rate is zero or too high.
    #[error("limit \"{class}\" has a rate of {rate}: it must be more than 0/s and at most {max}")]
    RateBounds {
        /// The name of the limit.
        class: Name,
        /// The configured rate.
        rate: Rate,
        /// The maximum rate.
        max: Rate,
    },
    /// A rate is a percentage, but the limit has no parent.
    #[error(
        "limit \"{class}\" has a rate of {share}, but a percentage requires a parent class: use \
     an absolute rate, such as \"25/s\""
    )]
    ShareOfNothing {
        /// The name of the limit.
        class: Name,
        /// The configured percentage.
        share: Rate,
    },
    /// A weight is out of range.
    #[error("class \"{class}\" has the weight {weight}: it must be from 1 to {max}")]
    Weight {
        /// The name of the class.
        class: Name,
        /// The configured weight.
        weight: u32,
        /// The maximum weight.
        max: u32,
    },
    /// An action is not valid for this limit.
    #[error("limit \"{class}\" has the action \"{action}\", {why}")]
    Action {
        /// The name of the limit.
        class: Name,
        /// The configured action.
        action: Name,
        /// The reason why it is not valid.
        why: Name,
    },
    /// A rejection status is neither 429 nor 503.
    #[error("limit \"{class}\" has the status {status}: it must be 429 or 503")]
    Status {
        /// The name of the limit, or `default` for the global setting.
        class: Name,
        /// The configured status code.
        status: u16,
    },
    /// A mark is not a valid header field.
    #[error(
        "limit \"{class}\" has the invalid mark {mark:?}: expected a header field, such as \"X-Limit: over\""
    )]
    Mark {
        /// The name of the limit.
        class: Name,
        /// The configured mark.
        mark: Name,
    },
    /// A source is not a valid CIDR prefix.
    #[error(
        "limit \"{class}\" has the invalid source {source_text:?}: expected a CIDR prefix, such as 192.0.2.0/24"
    )]
    Source {
        /// The name of the limit.
        class: Name,
        /// The configured source.
        source_text: Name,
    },
    /// A rate limit refers to the outbound trunk.
    #[error("limit \"{class}\" uses trunk_out, which only concurrent call limits support")]
    TrunkOut {
        /// The name of the limit.
        class: Name,
    },
    /// There are too many items of some kind.
    #[error("{count} {what} exceed the maximum of {max}")]
    TooMany {
        /// The kind of item.
        what: Name,
        /// The number of items.
        count: u64,
        /// The maximum number.
        max: u64,
    },
    /// A class does not exist.
    #[error("class \"{class}\" does not exist")]
    UnknownClass {
        /// The name in the command.
        class: Name,
    },
}
