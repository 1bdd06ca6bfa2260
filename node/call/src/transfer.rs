//! New calls that name a dialog of another call: to take its place (`Replaces`, RFC 3891), as the last step of an
//! attended transfer, or to show that its sender takes part in it (`Target-Dialog`, RFC 4538).
//!
//! The call that is named may be anybody's: its ids are looked up in the replicated state. Who replaces a dialog
//! takes a party's place, so it must be allowed to (section 3 of RFC 3891): it is that party, or of the tenant whose
//! call it is, or the party has referred it here.

use holdline_model::{CallId, CallRecord, Side, Target};
use holdline_sip::message::{HeaderName, Message};

use crate::call::ReceivedRequest;
use crate::messages::ErrorResponse;
use crate::out_of_dialog::Caller;
use crate::registrar::USERS;
use crate::replaces::{self, DialogName};
use crate::{CallEngine, RejectReason};

/// What the dialogs that an INVITE names lead to.
#[derive(Debug, Default)]
pub(crate) struct NamedDialogs {
    /// Whoever has the dialog that is to be replaced.
    pub(crate) target: Option<Target>,
    /// By which number that was reached: what is billed and limited, whatever was dialled now.
    pub(crate) number: Option<String>,
    /// Header fields that name dialogs as the callee knows them.
    pub(crate) fields: Vec<String>,
}

impl CallEngine {
    /// Looks the dialogs up that the INVITE of this caller names; the refusal, if one is not there.
    pub(crate) fn named_dialogs(
        &self,
        request: &ReceivedRequest,
        caller: &Caller,
    ) -> Result<NamedDialogs, (ErrorResponse, RejectReason)> {
        let message = &request.message;
        let mut fields = Vec::new();
        if let Some(value) = field(message, "Target-Dialog")
            && let Some(name) = DialogName::of_target_dialog(value)
            && let Some(record) = self.named_call(&name, message, caller)
            && let Some((_, dialog)) = name.other_dialog(&record)
            && let Some(value) = replaces::target_dialog(dialog)
        {
            // One that is unknown is left out: what it would have proved is not proved.
            fields.push(format!("Target-Dialog: {value}"));
        }
        let Some(value) = message.header(HeaderName::Replaces) else {
            return Ok(NamedDialogs { fields, ..NamedDialogs::default() });
        };
        let name = std::str::from_utf8(value).ok().and_then(DialogName::of_replaces);
        let record = name.as_ref().and_then(|name| self.named_call(name, message, caller));
        let target = name.zip(record).and_then(|(name, record)| replaced(&name, &record, fields));
        match target {
            Some((target, number)) => {
                Ok(NamedDialogs { target: Some(target), number: Some(number), fields: Vec::new() })
            }
            // RFC 3891 section 3. Who may not know it hears no more than who is wrong.
            None => Err((ErrorResponse::NoDialog, RejectReason::NoDialog)),
        }
    }

    /// The call whose dialog is named, if this caller may name it.
    fn named_call(
        &self,
        name: &DialogName<'_>,
        invite: &Message,
        caller: &Caller,
    ) -> Option<CallRecord> {
        let record = self.any_call(name.call()?.0)?;
        let side = name.side_in(&record)?;
        let is_allowed = name.is_handed_over()
            || record.admission.tenant == caller.tenant
            || self.is_party(&record, side, invite, caller);
        is_allowed.then_some(record)
    }

    /// Whether a caller is a side of a call.
    fn is_party(&self, record: &CallRecord, side: Side, invite: &Message, caller: &Caller) -> bool {
        if record.trunk(side) != Some(&caller.trunk) {
            return false;
        }
        if caller.trunk.as_str() != USERS {
            return true;
        }
        let theirs = match side {
            Side::Caller => &record.admission.from,
            Side::Callee => &record.admission.to,
        };
        let aor = self.registrar.local_aor(invite.from().uri);
        aor.is_some() && aor == self.registrar.local_aor(theirs)
    }

    /// Whether a call is one between users of two tenants: neither has the other one call a number, because who obeys
    /// pays.
    pub(crate) fn has_two_tenants(&self, call: CallId) -> bool {
        let Some(record) = self.record(call) else { return false };
        let is_user = |side| record.trunk(side).is_some_and(|trunk| trunk.as_str() == USERS);
        let callee = || self.registrar.tenant_of(&record.admission.to);
        is_user(Side::Caller)
            && is_user(Side::Callee)
            && callee().is_none_or(|tenant| tenant != record.admission.tenant)
    }

    /// A call, whoever owns it: our own as we know it, others as this node has applied them.
    fn any_call(&self, call: CallId) -> Option<CallRecord> {
        match self.record(call) {
            Some(record) => Some(record.clone()),
            None => self.registrar.directory.call(call).ok().flatten(),
        }
    }
}

/// Whom an INVITE that replaces this dialog goes to, wherever it was dialled; and by which number that was reached.
fn replaced(
    name: &DialogName<'_>,
    record: &CallRecord,
    mut fields: Vec<String>,
) -> Option<(Target, String)> {
    let (side, dialog) = name.other_dialog(record)?;
    if name.is_early_only {
        // It is up.
        return None;
    }
    let trunk = record.trunk(side)?.clone();
    fields.push(format!("Replaces: {}", replaces::replaces(dialog, false)?));
    let number = match side {
        Side::Caller => &record.admission.from,
        Side::Callee => &record.admission.to,
    };
    let routes = dialog.route_set.clone();
    let target = Target::new(trunk, dialog.flow, dialog.remote_target.clone());
    let target = Target { routes, fields, ..target };
    Some((target, number.clone()))
}

/// The value of a header field that the lexer has no name for.
fn field<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    let mut fields = message.headers();
    let found = fields.find(|header| header.raw_name.eq_ignore_ascii_case(name))?;
    std::str::from_utf8(found.value).ok()
}
