//! Call outcomes, as input to trunk health.

use std::net::SocketAddr;

use holdline_model::{Millis, Name};

/// The outcome of one INVITE sent to a trunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallOutcome {
    pub trunk: Name,
    /// Time at which the INVITE was sent.
    pub tried_at: Millis,
    /// Destination of the INVITE.
    pub peer: SocketAddr,
    /// Hash of the calling tenant if the trunk belongs to another one, or else of the calling user.
    /// Set only for `Progress`, `Failed` and `Slow`, and never for a call between trunks of one tenant.
    pub customer: Option<u64>,
    pub result: InviteOutcome,
}

/// The result of an INVITE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InviteOutcome {
    /// The first response of any kind arrived.
    First {
        /// Time from the INVITE to that response, in milliseconds.
        after_ms: u64,
    },
    /// The callee is ringing or has answered, so the trunk works.
    Progress,
    /// A final response other than 2xx arrived.
    Failed {
        /// SIP status code.
        status: u16,
        /// The Retry-After value, in seconds.
        retry_after_s: Option<u32>,
    },
    /// No response arrived before the timeout.
    TimedOut,
    /// The trunk sent 100 Trying, but did not ring within the limit on post-dial delay.
    Slow,
    /// The INVITE could not be sent.
    Unreachable,
    /// This address failed, and the call continues with another address of the same trunk.
    AddressFailed,
    /// No INVITE was sent: the trunk has calls, and has stopped responding to the probes for them.
    Dead,
}
