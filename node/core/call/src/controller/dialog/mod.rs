//! Runs the dialogs of a call once they exist, and ends them.
//!
//! | module | decides |
//! |---|---|
//! | `relay`, `reinvite` | how in-dialog requests pass between the two ends |
//! | `offers` | when our SDP for such a request is committed, if the call is relayed |
//! | `join` | how a party that the switch has dialed is connected (RFC 3725), and our own re-INVITEs |
//! | `transfer` | whether a REFER is relayed or carried out, and what its sender is notified |
//! | `media` | when the relay needs further ports or a new address, and how digits are converted |
//! | `liveness` | when a peer is probed, and when it counts as gone |
//! | `budget` | when more money is reserved, and when the call ends for lack of it |
//! | `hangup` | how the call ends |

pub(super) mod budget;
pub(super) mod hangup;
pub(super) mod join;
pub(super) mod liveness;
pub(super) mod media;
pub(super) mod offers;
pub(super) mod reinvite;
pub(super) mod relay;
pub(super) mod transfer;
