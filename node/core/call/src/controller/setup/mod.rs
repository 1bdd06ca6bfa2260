//! Sets a call up: dials its parties, and responds to its caller.
//!
//! | module | decides |
//! |---|---|
//! | `dialer` | when each target is sent its INVITE or its CANCEL, and what its responses lead to |
//! | `party` | with which targets a further party is dialed |
//! | `retry` | whether a failure response asks for another INVITE |
//! | `next_target` | which target is tried after a failure |
//! | `success` | whether a 2xx can be used, and whether one that has lost needs a CDR |
//! | `outcome` | how dialing goes on or ends, and with which cause |
//! | `fallback` | when a call whose targets are unavailable is forwarded by its number |
//! | `waker` | when a mobile app that was sent a push notification can be dialed |
//! | `trunk_outcome` | what an attempt shows about the health of its trunk |
//! | `bridge` | what the inbound leg is sent while its callee is dialed |
//! | `own_response` | what the switch sends in place of a callee |
//! | `copies` | whether a copy of the INVITE at another address replaces the call |

pub(super) mod bridge;
pub(super) mod copies;
pub(super) mod dialer;
pub(super) mod fallback;
pub(super) mod next_target;
pub(super) mod outcome;
pub(super) mod own_response;
pub(super) mod party;
pub(super) mod retry;
pub(super) mod success;
pub(super) mod trunk_outcome;
pub(super) mod waker;
