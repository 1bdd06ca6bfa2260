//! New calls that reference a dialog of another call: to replace it as the last step of an attended
//! transfer (`Replaces`, RFC 3891), or to prove participation in it (`Target-Dialog`, RFC 4538).
//!
//! The referenced call may be in any slot and is looked up in the replicated state. The sender must
//! be authorized (RFC 3891 section 3): it is the referenced party, was referred by that party, or
//! belongs to the tenant of the call and of that party's trunk.

use holdline_model::{CallId, CallRecord, LegId, Name, Target};
use holdline_registrar::{Registrar, USERS};
use holdline_routing::Routing;
use holdline_sip::header::replaces::DialogName;
use holdline_sip::message::{HeaderName, Message};

use super::Caller;
use crate::transfer::replaces::{self, DialogLookup as _};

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
    /// The trunk that an application or an API request names by its address.
    pub(crate) trunk: Option<Name>,
}

/// Resolves the dialog references of an INVITE. `find` looks up a call in any slot.
///
/// Returns `None` if the dialog in Replaces does not exist or the caller is not authorized. Both get
/// the same response (RFC 3891 section 3), which hides whether the dialog exists.
pub(crate) fn named_dialogs(
    invite: &Message,
    caller: &Caller,
    users: &Registrar,
    routing: &Routing,
    find: impl Fn(CallId) -> Option<CallRecord>,
) -> Option<NamedDialogs> {
    let user = caller.user.as_ref().map(|user| format!("sip:{user}")).unwrap_or_default();
    let referenced = |name: &DialogName<'_>| {
        let record = find(name.call()?)?;
        authorized(name, &record, caller, &user, users, routing).then_some(record)
    };
    let mut fields = Vec::new();
    if let Some(name) = field(invite, "Target-Dialog").and_then(DialogName::of_target_dialog)
        && let Some(record) = referenced(&name)
        && let Some((_, dialog)) = name.other_dialog(&record)
        && let Some(value) = replaces::target_dialog(dialog)
    {
        // An unresolvable Target-Dialog is omitted, so the callee grants nothing based on it.
        fields.push(format!("Target-Dialog: {value}"));
    }
    let Some(value) = invite.header(HeaderName::Replaces) else {
        return Some(NamedDialogs { fields, ..NamedDialogs::default() });
    };
    let name = DialogName::of_replaces(std::str::from_utf8(value).ok()?)?;
    let (target, number) = replaced(&name, &referenced(&name)?, fields)?;
    Some(NamedDialogs { target: Some(target), number: Some(number), ..NamedDialogs::default() })
}

/// Returns whether a caller may use a reference to a dialog of `record`. If it is a user, `account` is
/// the URI with its name.
pub(super) fn authorized(
    name: &DialogName<'_>,
    record: &CallRecord,
    caller: &Caller,
    account: &str,
    users: &Registrar,
    routing: &Routing,
) -> bool {
    let Some(leg) = name.side_in(record).and_then(|side| record.end_leg(side)) else {
        return false;
    };
    let is_same_user =
        || users.local_aor(account).is_some_and(|aor| record.user_of(leg) == Some(aor));
    let is_party = record.trunk_of(leg) == Some(&caller.trunk)
        && (caller.trunk.as_str() != USERS || is_same_user());
    // The dialog with a carrier is not the tenant's, although the call is.
    let trunk = record.trunk_of(leg).and_then(|name| routing.trunk(name));
    let is_tenants = caller.belongs_to(routing, &record.admission.tenant)
        && trunk.is_none_or(|trunk| trunk.belongs_to(&caller.tenant));
    name.is_handed_over() || is_tenants || is_party
}

/// Returns the URI from which the peer of a leg has called, or at which it was reached.
pub(super) fn uri_of(record: &CallRecord, leg: LegId) -> &str {
    match record.charged_party(leg) {
        Some(party) => &party.charge.to,
        None if leg == LegId::Inbound => &record.admission.from,
        None => &record.admission.to,
    }
}

/// Returns the target for an INVITE that replaces this dialog, regardless of its Request-URI, and
/// the number at which that peer was reached.
pub(super) fn replaced(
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
    let number = uri_of(record, record.end_leg(side)?);
    let routes = dialog.route_set.clone();
    let target = Target::new(trunk, dialog.flow, dialog.remote_target.clone());
    let user = record.end_leg(side).and_then(|leg| record.user_of(leg));
    let target = Target { routes, fields: fields.into(), user, ..target };
    Some((target, number.to_owned()))
}

/// Returns the value of a header that has no [`HeaderName`].
fn field<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    let mut fields = message.headers();
    let found = fields.find(|header| header.raw_name.eq_ignore_ascii_case(name))?;
    std::str::from_utf8(found.value).ok()
}
