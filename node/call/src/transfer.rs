//! New calls that reference a dialog of another call: to replace it as the last step of an attended
//! transfer (`Replaces`, RFC 3891), or to prove participation in it (`Target-Dialog`, RFC 4538).
//!
//! The referenced call may be in any slot and is looked up in the replicated state. The sender must
//! be authorized (RFC 3891 section 3): it is the referenced party, belongs to the call's tenant, or
//! was referred by that party.

use holdline_model::{CallId, CallRecord, Side, Target};
use holdline_sip::message::{HeaderName, Message};

use crate::call::ReceivedRequest;
use crate::messages::ErrorResponse;
use crate::out_of_dialog::Caller;
use crate::registrar::USERS;
use crate::replaces::{self, DialogName};
use crate::{CallEngine, RejectReason};

/// The resolved dialog references of an INVITE.
#[derive(Debug, Default)]
pub(crate) struct NamedDialogs {
    /// The peer whose dialog is to be replaced.
    pub(crate) target: Option<Target>,
    /// The number at which that peer was reached. It is billed and limited instead of the dialed
    /// one.
    pub(crate) number: Option<String>,
    /// Headers that reference dialogs as the callee knows them.
    pub(crate) fields: Vec<String>,
}

impl CallEngine {
    /// Resolves the dialog references of an INVITE. Fails with 481 if the dialog in Replaces does
    /// not exist or the caller is not authorized.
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
            // An unresolvable Target-Dialog is omitted, so the callee grants nothing based on it.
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
            // RFC 3891 section 3. Unauthorized and unknown get the same response, which hides
            // whether the dialog exists.
            None => Err((ErrorResponse::NoDialog, RejectReason::NoDialog)),
        }
    }

    /// Returns the referenced call, if this caller is authorized to reference it.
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

    /// Returns whether a caller is the given side of a call.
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

    /// Returns whether a call connects users of two different tenants. Neither may then transfer or
    /// redirect the other to a number, because the other would pay for that call.
    pub(crate) fn has_two_tenants(&self, call: CallId) -> bool {
        let Some(record) = self.record(call) else { return false };
        let is_user = |side| record.trunk(side).is_some_and(|trunk| trunk.as_str() == USERS);
        let callee = || self.registrar.tenant_of(&record.admission.to);
        is_user(Side::Caller)
            && is_user(Side::Callee)
            && callee().is_none_or(|tenant| tenant != record.admission.tenant)
    }

    /// Looks up a call in this engine, or else in the locally applied state.
    fn any_call(&self, call: CallId) -> Option<CallRecord> {
        match self.record(call) {
            Some(record) => Some(record.clone()),
            None => self.registrar.directory.call(call).ok().flatten(),
        }
    }
}

/// Returns the target for an INVITE that replaces this dialog, regardless of its Request-URI, and
/// the number at which that peer was reached.
fn replaced(
    name: &DialogName<'_>,
    record: &CallRecord,
    mut fields: Vec<String>,
) -> Option<(Target, String)> {
    let (side, dialog) = name.other_dialog(record)?;
    if name.is_early_only {
        // The dialog is already confirmed.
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

/// Returns the value of a header that has no [`HeaderName`].
fn field<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    let mut fields = message.headers();
    let found = fields.find(|header| header.raw_name.eq_ignore_ascii_case(name))?;
    std::str::from_utf8(found.value).ok()
}
