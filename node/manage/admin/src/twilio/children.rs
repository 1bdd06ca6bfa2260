//! Child calls: the parties that a call's `Dial`s have dialed.

use std::collections::BTreeMap;

use holdline_api::{CallView, time};
use holdline_model::program::CallStatus;
use holdline_model::{CallId, TransferKind};
use holdline_twiml::twilio::{CHILD_DIRECTION, call_sid, child_sid};
use serde_json::Value;

use super::{Account, resource};
use crate::call_error::CallRequestError;

impl Account {
    /// Returns the child calls of a call by their numbers, from its record and its CDRs. Only the
    /// fields that [`resource::call`] shows are their own.
    pub(super) async fn children(
        &self,
        call: CallId,
    ) -> Result<BTreeMap<u8, CallView>, CallRequestError> {
        let parent = self.handles.calls.details(&self.context, call).await?.call;
        let replica = &self.handles.replica;
        let mut children = BTreeMap::new();
        // The CDRs are read last, so that a child call that ends meanwhile is not missed.
        if let Some(record) = replica.read(move |state| state.call(call)).await? {
            let utc = |at| time::format(record.admission.utc_offset.to_utc(at));
            let active = record.children().filter(|(_, party)| party.is_active);
            for (child, party) in active.filter(|(_, party)| party.charge.tenant == self.tenant) {
                let status = party.child_events().last().map(CallStatus::after);
                let view = CallView {
                    status: status.unwrap_or(CallStatus::Queued).into(),
                    calling_party: child.from.clone(),
                    called_party: child.to.clone(),
                    started_at: utc(party.started_at),
                    answered_at: party.answer.map(|(_, at)| utc(at)),
                    ended_at: None,
                    duration_s: None,
                    price: None,
                    currency: None,
                    ..parent.clone()
                };
                children.insert(child.number, view);
            }
        }
        for cdr in replica.cdrs_of(call).await? {
            let number = cdr.details.program.as_ref().and_then(|program| program.child);
            let is_own =
                cdr.tenant == self.tenant && cdr.details.kind != Some(TransferKind::Surplus);
            let Some(number) = number.filter(|_| is_own) else { continue };
            let price = cdr.rating.price;
            let currency = price.and(cdr.currency());
            children.insert(number, CallView { price, currency, ..CallView::from(&cdr) });
        }
        Ok(children)
    }
}

/// Returns Twilio's representation of a child call.
pub(super) fn resource(account: &Account, number: u8, child: &CallView) -> Value {
    let sid = child_sid(child.id, number);
    let mut call = resource::call(account, child);
    call["uri"] = account.uri(&format!("/Calls/{sid}")).into();
    call["sid"] = sid.into();
    call["parent_call_sid"] = call_sid(child.id).into();
    call["direction"] = CHILD_DIRECTION.into();
    call
}
