//! The session state of a call: re-INVITEs, UPDATEs, reliable provisional responses, and the CSeq
//! numbers of relayed requests.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::record::{CallRecord, CseqShift, Side};
use crate::{Early, End, Flow, LocalRequest, Millis, NewTarget, Reinvited, Updated};

/// The state of in-dialog changes to a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionState {
    /// The most recent committed re-INVITE.
    pub reinvite: Option<Reinvite>,
    /// The previous re-INVITE. Its final response may still be retransmitted if the ACK was lost.
    pub before: Option<Reinvite>,
    /// The caller's remote target, if an UPDATE changed it before the answer. After the answer, the
    /// dialog holds it.
    pub caller_target: Option<NewTarget>,
    /// The callee's remote target, likewise.
    pub callee_target: Option<NewTarget>,
    /// The reliable provisional responses in commit order. Our RSeq for the first is 1. At most
    /// [`crate::limits::MAX_RELIABLE`].
    pub reliable: Vec<ReliableProvisional>,
}

/// A reliable provisional response (RFC 3262).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReliableProvisional {
    /// The index of the target that sent it.
    pub attempt: u16,
    /// The RSeq as received.
    pub rseq: u32,
    /// The response as received.
    pub response: Bytes,
    /// Whether the caller has sent a PRACK for it.
    pub acked: bool,
}

/// A re-INVITE relayed from one side to the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reinvite {
    /// The side that sent it.
    pub from: Side,
    /// The CSeq number as received. The outgoing number is derived from the dialog.
    pub cseq: u32,
    /// The flow on which it arrived.
    pub flow: Flow,
    /// The request as received. It is emptied when the ACK arrives.
    pub request: Bytes,
    /// The status code of the final response, or 0 while there is none.
    pub status: u16,
    /// The final response as received. It is emptied when the ACK arrives.
    pub response: Bytes,
    /// The time at which the final response was proposed.
    pub answered_at: Millis,
    /// Whether the ACK has arrived.
    pub acked: bool,
    /// The ACK as received if it carries SDP (late offer), otherwise empty.
    pub ack: Bytes,
}

impl Reinvite {
    /// Returns whether the re-INVITE has no final response yet.
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        self.status == 0
    }

    /// Returns whether the final response is a 2xx.
    #[must_use]
    pub const fn is_success(&self) -> bool {
        self.status >= 200 && self.status < 300
    }
}

impl CallRecord {
    /// Records a relayed re-INVITE that has no final response yet.
    pub fn reinviting(&mut self, from: Side, cseq: u32, flow: Flow, request: &Bytes) {
        self.advance_cseq(from, cseq);
        let state = self.session.get_or_insert_default();
        let last = state.reinvite.take().filter(|last| !last.is_pending());
        if let Some(mut last) = last.filter(|last| last.from != from || last.cseq != cseq) {
            last.request = Bytes::new();
            last.response = Bytes::new();
            state.before = Some(last);
        }
        state.reinvite = Some(Reinvite {
            from,
            cseq,
            flow,
            request: request.clone(),
            status: 0,
            response: Bytes::new(),
            answered_at: Millis::default(),
            acked: false,
            ack: Bytes::new(),
        });
    }

    /// Records the final response to a re-INVITE. A failure leaves the session expiry unchanged.
    pub fn reinvited(&mut self, change: &Reinvited, at: Millis) {
        self.reinviting(change.from, change.cseq, change.flow, &change.request);
        if let Some(reinvite) = self.session.as_mut().and_then(|state| state.reinvite.as_mut()) {
            reinvite.status = change.status;
            reinvite.response = change.response.clone();
            reinvite.answered_at = at;
        }
        self.retarget(change.caller_target.as_ref(), change.callee_target.as_ref());
        if let Some(answer) = self.answer.as_mut().filter(|_| change.status < 300) {
            answer.session_by = change.session_by;
        }
    }

    /// Records the ACK of a re-INVITE.
    pub fn reinvite_acked(&mut self, ack: &Bytes) {
        if let Some(reinvite) = self.session.as_mut().and_then(|state| state.reinvite.as_mut()) {
            reinvite.request = Bytes::new();
            reinvite.response = Bytes::new();
            reinvite.acked = true;
            reinvite.ack = ack.clone();
        }
    }

    /// Records the 2xx to an UPDATE.
    pub fn updated(&mut self, change: &Updated) {
        self.advance_cseq(change.from, change.cseq);
        self.retarget(change.caller_target.as_ref(), change.callee_target.as_ref());
        if let Some(answer) = &mut self.answer {
            answer.session_by = change.session_by;
        }
    }

    /// Records a provisional response if it is reliable.
    pub fn record_reliable(&mut self, early: &Early) {
        let Some(rseq) = early.rseq else { return };
        let (attempt, response) = (early.attempt, early.response.clone());
        let state = self.session.get_or_insert_default();
        state.reliable.push(ReliableProvisional { attempt, rseq, response, acked: false });
    }

    /// Records the PRACK for the response to which we gave this RSeq.
    pub fn pracked(&mut self, rseq: u32) {
        let index = usize::try_from(rseq).unwrap_or(usize::MAX).wrapping_sub(1);
        if let Some(state) = &mut self.session
            && let Some(reliable) = state.reliable.get_mut(index)
        {
            reliable.acked = true;
        }
    }

    /// Looks up a reliable provisional response by its bytes, and returns it with our RSeq for it.
    #[must_use]
    pub fn reliable(&self, response: &[u8]) -> Option<(u32, &ReliableProvisional)> {
        let state = self.session.as_ref()?;
        (1..).zip(&state.reliable).find(|(_, reliable)| reliable.response == response)
    }

    /// Discards the remote target of the previous callee when the call moves to another target.
    pub fn forget_callee(&mut self) {
        if let Some(state) = &mut self.session {
            state.callee_target = None;
        }
    }

    /// Prepares the dialogs for our BYEs, and discards the messages of any re-INVITE except its
    /// ACK.
    pub fn ending(&mut self, end: &End) {
        if let Some(answer) = &mut self.answer {
            if end.bye_caller {
                answer.caller.local_cseq = end.caller_cseq.saturating_sub(1);
            }
            if end.bye_callee {
                answer.callee.local_cseq = end.callee_cseq.saturating_sub(1);
            }
        }
        if let Some(reinvite) = self.session.as_mut().and_then(|state| state.reinvite.as_mut()) {
            reinvite.request = Bytes::new();
            reinvite.response = Bytes::new();
        }
    }

    /// Advances the CSeq numbers of both dialogs for a request that is relayed from one side.
    pub fn advance_cseq(&mut self, from: Side, cseq: u32) {
        let Some(answer) = &mut self.answer else { return };
        let (source, sink) = match from {
            Side::Caller => (&mut answer.caller, &mut answer.callee),
            Side::Callee => (&mut answer.callee, &mut answer.caller),
        };
        source.remote_cseq = source.remote_cseq.max(cseq);
        sink.local_cseq = sink.local_cseq.max(sink.passed_cseq(cseq));
    }

    /// Records a request that we originate, so that later requests from the other side are relayed
    /// with higher CSeq numbers.
    pub fn local_request_sent(&mut self, change: &LocalRequest) {
        let Some(answer) = &mut self.answer else { return };
        let dialog = match change.to {
            Side::Caller => &mut answer.caller,
            Side::Callee => &mut answer.callee,
        };
        dialog.local_cseq = dialog.local_cseq.max(change.cseq);
        let least = i64::from(change.cseq) - i64::from(change.seen);
        let CseqShift { after, .. } = dialog.shift;
        dialog.shift = CseqShift { before: after, pivot: change.seen, after: after.max(least) };
    }

    /// Updates the remote targets (RFC 3261 section 12.2.1.2).
    fn retarget(&mut self, caller: Option<&NewTarget>, callee: Option<&NewTarget>) {
        if let Some(answer) = &mut self.answer {
            for (dialog, target) in [(&mut answer.caller, caller), (&mut answer.callee, callee)] {
                if let Some(target) = target {
                    dialog.remote_target.clone_from(&target.uri);
                    dialog.flow = target.flow;
                }
            }
            return;
        }
        if caller.is_none() && callee.is_none() {
            return;
        }
        let state = self.session.get_or_insert_default();
        state.caller_target = caller.cloned().or(state.caller_target.take());
        state.callee_target = callee.cloned().or(state.callee_target.take());
    }
}
