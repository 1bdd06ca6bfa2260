//! Sets a call up: dials its parties, and responds to its caller.
//!
//! | module | decides |
//! |---|---|
//! | `dialer` | which targets of a party are tried, and when dialing has failed |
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
pub(super) mod own_response;
pub(super) mod trunk_outcome;
pub(super) mod waker;
