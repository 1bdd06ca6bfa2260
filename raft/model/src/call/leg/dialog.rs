//! Our side of a dialog (RFC 3261 section 12).

use serde::{Deserialize, Serialize};

use crate::{Flow, NewTarget, limits};

/// One of the two ends of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Side {
    /// The party that sent the initial INVITE, or that the switch dialed first.
    Caller,
    /// The party to which we sent the INVITE.
    Callee,
}

impl Side {
    /// The caller and the callee.
    pub const BOTH: [Self; 2] = [Self::Caller, Self::Callee];

    /// Returns the other party.
    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Caller => Self::Callee,
            Self::Callee => Self::Caller,
        }
    }

    /// Returns this side's element of a `[caller, callee]` pair.
    pub const fn of<T>(self, [caller, callee]: &[T; 2]) -> &T {
        match self {
            Self::Caller => caller,
            Self::Callee => callee,
        }
    }

    /// Returns this side's element of a `[caller, callee]` pair, mutably.
    pub const fn of_mut<T>(self, [caller, callee]: &mut [T; 2]) -> &mut T {
        match self {
            Self::Caller => caller,
            Self::Callee => callee,
        }
    }
}

/// The state needed to send and validate in-dialog requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dialog {
    pub call_id: String,
    /// Our URI and tag: the From value of requests that we send.
    pub local: String,
    /// The peer's URI and tag: the To value of requests that we send.
    pub remote: String,
    /// The last committed CSeq number that we sent. Later requests may have used numbers up to
    /// [`crate::limits::CSEQ_AHEAD`] above it.
    pub local_cseq: u32,
    /// The highest CSeq number reserved for a request of our own, or 0. A request that is relayed
    /// from now on gets a higher one.
    pub own_cseq: u32,
    /// The offset added to the CSeq of a request relayed into this dialog, so that every owner
    /// relays it with the same number. Requests that we originate increase the offset for later
    /// requests.
    pub shift: CseqShift,
    /// The CSeq number of the peer's last request, or 0 if it has sent none.
    pub remote_cseq: u32,
    /// The peer's Contact URI: the Request-URI of requests that we send.
    pub remote_target: String,
    /// The Route values in sending order, each a name-addr.
    pub route_set: Vec<String>,
    /// The flow for requests to the peer. See also [`crate::LegPath`].
    pub flow: Flow,
    /// Whether the peer has sent an Allow header without REFER.
    pub lacks_refer: bool,
}

/// Maps CSeq numbers of the other dialog to CSeq numbers of this one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CseqShift {
    /// The offset for requests up to `pivot`.
    pub before: i64,
    /// The highest CSeq received when we last originated a request, or 0 if we never did.
    pub pivot: u32,
    /// The offset for requests above `pivot`.
    pub after: i64,
}

impl CseqShift {
    /// Returns a shift with the same offset for all requests.
    #[must_use]
    pub const fn of(by: i64) -> Self {
        Self { before: by, pivot: 0, after: by }
    }

    /// Returns the shifted CSeq number, limited to [`Dialog::MAX_CSEQ`].
    #[must_use]
    pub fn apply(self, cseq: u32) -> u32 {
        let by = if cseq > self.pivot { self.after } else { self.before };
        u32::try_from(i64::from(cseq) + by).unwrap_or(Dialog::MAX_CSEQ).min(Dialog::MAX_CSEQ)
    }
}

impl Dialog {
    /// The highest valid CSeq number (RFC 3261 section 8.1.1.5).
    pub const MAX_CSEQ: u32 = (1 << 31) - 1;

    /// Returns the CSeq number with which a request from the other side is relayed into this
    /// dialog.
    #[must_use]
    pub fn relayed_cseq(&self, cseq: u32) -> u32 {
        self.shift.apply(cseq)
    }

    /// Sets the remote target (RFC 3261 section 12.2.1.2).
    pub fn retarget(&mut self, target: &NewTarget) {
        self.remote_target = target.uri.clone();
        self.flow = target.flow;
    }

    /// Skips the CSeq numbers that relayed requests may have used without a commit.
    pub fn skip_uncommitted(&mut self) {
        self.local_cseq =
            self.local_cseq.saturating_add(limits::CSEQ_AHEAD).min(Self::MAX_CSEQ - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relayed_cseq_numbers_continue_above_our_own_request() {
        let shift = CseqShift { before: 1, pivot: 7, after: 3 };
        assert_eq!([6, 7, 8, 9].map(|cseq| shift.apply(cseq)), [7, 8, 11, 12]);
        assert_eq!(CseqShift::of(-4).apply(5), 1);
        assert_eq!(CseqShift::of(2).apply(Dialog::MAX_CSEQ), Dialog::MAX_CSEQ);
    }
}
