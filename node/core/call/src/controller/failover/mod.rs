//! Keeps a call when our address or one of its parties dies.
//!
//! The takeover of a call by another node is in `handlers`.
//!
//! | module | decides |
//! |---|---|
//! | `relocator` | how legs leave a lost local address |
//! | `doubts` | whether a party that has fallen silent is dead |
//! | `rescue` | when another server takes the place of a dead callee |

pub(super) mod doubts;
pub(super) mod relocator;
pub(super) mod rescue;
