//! Reconstructs our outstanding requests, so that responses can be validated by Call-ID, tags and
//! CSeq (RFC 3261 sections 8.1.3 and 12.2.1).

use std::borrow::Cow;

use holdline_model::{Dialog, Flow, Name, Side};
use holdline_sip::message::{Message, Method};

use super::Call;
use crate::dialogs;
use crate::messages::{self, RequestKind};

/// The identifiers and destination of a request that we sent.
#[derive(Debug)]
pub(crate) struct SentRequest<'a> {
    call_id: Cow<'a, str>,
    from_tag: String,
    /// `None` accepts any tag, as for a response that creates the dialog.
    to_tag: Option<String>,
    /// `None` if the number cannot be derived from the record.
    cseq: Option<u32>,
    pub(crate) to: CallPeer<'a>,
}

/// The addresses from which a peer of a call may send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallPeer<'a> {
    /// The flow on which we send to it.
    pub(crate) flow: Flow,
    /// Other flows that it has used.
    pub(crate) others: [Option<Flow>; 2],
    /// Its trunk, all of whose source addresses are accepted.
    pub(crate) trunk: Option<&'a Name>,
}

impl<'a> SentRequest<'a> {
    fn within(dialog: Cow<'a, Dialog>, cseq: Option<u32>, to: CallPeer<'a>) -> Self {
        let tag = |identity: &str| dialogs::tag_of(identity).unwrap_or_default().to_owned();
        let (from_tag, to_tag) = (tag(&dialog.local), Some(tag(&dialog.remote)));
        let call_id = match dialog {
            Cow::Borrowed(dialog) => Cow::Borrowed(dialog.call_id.as_str()),
            Cow::Owned(dialog) => Cow::Owned(dialog.call_id),
        };
        Self { call_id, from_tag, to_tag, cseq, to }
    }

    /// Returns whether a response matches this request.
    pub(crate) fn is_named_by(&self, response: &Message) -> bool {
        let to_tag = response.to().tag.unwrap_or_default();
        response.call_id() == self.call_id
            && response.from().tag == Some(self.from_tag.as_str())
            && self.to_tag.as_ref().is_none_or(|tag| tag == to_tag)
            && self.cseq.is_none_or(|cseq| response.cseq().number == cseq)
    }
}

impl Call {
    /// Returns the request that a branch identifies.
    pub(crate) fn sent(&self, branch: &str, method: &Method) -> Option<SentRequest<'_>> {
        let (_, suffix) = branch.split_once('.')?;
        let within = |side, dialog: &'_ Dialog| self.peer(side, dialog.flow);
        match RequestKind::from_suffix(suffix)? {
            RequestKind::Invite(attempt) => Some(SentRequest {
                call_id: self.record.identifiers().callee_call_id().into(),
                from_tag: self.record.identifiers().callee_tag(),
                to_tag: None,
                cseq: Some(messages::invite_cseq(attempt)),
                to: self.target_peer(attempt)?,
            }),
            RequestKind::Bye(side) => {
                let dialog = self.dialog(side)?;
                let again = u32::from(suffix.ends_with('1'));
                let cseq = messages::bye_cseq(dialog).saturating_add(again);
                Some(SentRequest::within(Cow::Borrowed(dialog), Some(cseq), within(side, dialog)))
            }
            RequestKind::Fork => {
                let dialog = self.fork(branch)?;
                Some(SentRequest::within(Cow::Borrowed(dialog), None, within(Side::Callee, dialog)))
            }
            RequestKind::Own(side, number) => {
                let dialog = self.dialog(side)?;
                Some(SentRequest::within(Cow::Borrowed(dialog), Some(number), within(side, dialog)))
            }
            RequestKind::Relay(side, number) => {
                let dialog = self.dialog_within(side)?;
                // An earlier, challenged try had a different CSeq number.
                let is_last =
                    messages::relayed::branch(&self.record, side, &dialog, number) == branch;
                let (cseq, to) = (dialog.passed_cseq(number), within(side, &dialog));
                let sent = SentRequest::within(dialog, is_last.then_some(cseq), to);
                // A PRACK goes to the fork that sent the provisional response, which may be another
                // dialog.
                let is_prack = *method == Method::Prack;
                Some(if is_prack { SentRequest { to_tag: None, cseq: None, ..sent } } else { sent })
            }
        }
    }

    /// Describes a side to which requests are sent on `flow`.
    fn peer(&self, side: Side, flow: Flow) -> CallPeer<'_> {
        let target = self.record.targets.get(usize::from(self.record.attempt));
        let first = match side {
            Side::Caller => Some(self.record.admission.flow),
            Side::Callee => target.map(|target| target.flow),
        };
        CallPeer {
            flow,
            others: [first, self.party(side).last_flow],
            trunk: self.record.trunk(side),
        }
    }

    /// Describes the caller by the flow of its INVITE.
    pub(crate) fn caller_peer(&self) -> CallPeer<'_> {
        let admission = &self.record.admission;
        CallPeer { flow: admission.flow, others: [None; 2], trunk: Some(&admission.trunk) }
    }

    /// Returns the targets that may still answer the call.
    pub(crate) fn pending_peers(&self) -> impl Iterator<Item = CallPeer<'_>> {
        self.record.pending().filter_map(|attempt| self.target_peer(attempt))
    }

    fn target_peer(&self, attempt: u16) -> Option<CallPeer<'_>> {
        let target = self.record.targets.get(usize::from(attempt))?;
        Some(CallPeer { flow: target.flow, others: [None; 2], trunk: Some(&target.trunk) })
    }

    /// Returns whether the callee's dialog is committed.
    pub(crate) fn has_callee(&self) -> bool {
        self.callee_dialog().is_some()
    }
}
