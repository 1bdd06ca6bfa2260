//! Hands inbound calls to applications. Such a call is admitted without targets, and its script
//! dials its parties.

use std::collections::BTreeMap;

use holdline_leg::header_policy::is_named;
use holdline_leg::reply::ErrorResponse;
use holdline_model::program::{CallerDetails, Instructions, Origin, Program};
use holdline_model::{
    Admit, Script, StirResult, Verification, application_headers, bounded, plain_number,
};
use holdline_routing::{HeaderAction, Routing, Rules, ScreenedCall, is_number};
use holdline_sip::header::diversion::{DIVERSION, HISTORY_INFO};
use holdline_sip::message::{Address, Message, Method};

use super::Unroutable;
use crate::RejectReason;
use crate::identity::stir::verify::is_caller;
use crate::identity::{caller_id, diversion};

/// Checks that a request may go to an application, which takes only calls.
pub(super) fn check(method: &Method) -> Result<(), Unroutable> {
    let rejection = Unroutable::Rejected(RejectReason::Method.with(ErrorResponse::Forbidden));
    (*method == Method::Invite).ok_or(rejection)
}

/// Returns the program of a call that is handed to an application.
pub(super) fn program(
    routing: &Routing,
    admit: &Admit,
    screened: &ScreenedCall,
    details: impl FnOnce() -> CallerDetails,
) -> Option<Program> {
    let is_handed_over = admit.targets.is_empty() && screened.rejection.is_none();
    let to = routing.application_named(screened.application().filter(|_| is_handed_over)?)?;
    let shown = Address::parse(admit.caller_id.as_bytes()).map_or("", |address| address.uri);
    let party = |uri: &str, number: &str| match is_number(uri) {
        true => number.to_owned(),
        false => caller_id::without_parameters(uri),
    };
    let calling = admit.presentation.caller(&admit.demand);
    let is_anonymous = admit.presentation.is_withheld
        || caller_id::is_anonymous(shown)
        || caller_id::is_anonymous_number(calling);
    Some(Program {
        tenant: to.tenant.clone(),
        origin: Origin::Inbound,
        dialect: to.dialect,
        from: match is_anonymous {
            true => caller_id::ANONYMOUS_NUMBER.to_owned(),
            // Screening may have replaced a name by a number.
            false if is_number(&format!("tel:{calling}")) => calling.to_owned(),
            false => party(shown, calling),
        },
        to: party(&admit.to, &admit.demand.called),
        caller: Some(details())
            .filter(|details| *details != CallerDetails::default())
            .map(Box::new),
        metadata: BTreeMap::new(),
        callback: to.callback.clone(),
        script: Script::new(Instructions::Application(to.application.clone())),
    })
}

/// Returns what an application may learn from an INVITE. `rules` are the caller's inbound rules.
pub(super) fn details(
    admit: &Admit,
    invite: &Message,
    rules: &Rules,
    verification: Option<&Verification>,
) -> CallerDetails {
    // A name or a header could identify the caller.
    if admit.presentation.is_withheld {
        return CallerDetails::default();
    }
    let identity = admit.caller_id.as_bytes();
    // A number in a name has not been screened.
    let address =
        Address::parse(identity).ok().filter(|_| caller_id::number_in_name(identity).is_none());
    let name = address.map(|address| String::from_utf8_lossy(address.display));
    let name = name.map(|name| bounded(name.trim().trim_matches('"')).into_owned());
    let calling = admit.presentation.caller(&admit.demand);
    let stir = verification.map(|verification| match &verification.number {
        // The signature may cover P-Asserted-Identity, while From shows another number.
        Some(signed) if !is_caller(rules, calling, signed) => StirResult::Unsigned,
        Some(_) | None => verification.result,
    });
    let is_ruled = |name: &str| {
        rules.headers.iter().any(|action| {
            let (HeaderAction::Remove(pattern)
            | HeaderAction::Set { name: pattern, .. }
            | HeaderAction::Copy { to: pattern, .. }) = action;
            is_named(name, pattern)
        })
    };
    let mut headers = application_headers(invite.bytes());
    headers.retain(|(name, _)| !is_ruled(name));
    let hop = diversion::latest(None, invite).filter(|hop| !hop.is_private);
    let hop = hop.filter(|_| !is_ruled(DIVERSION) && !is_ruled(HISTORY_INFO));
    // Without a user part, the result would be a carrier's host.
    let hop = hop.filter(|hop| hop.uri.contains('@') || hop.uri.starts_with("tel:"));
    CallerDetails {
        name: name.filter(|name| !name.is_empty()),
        forwarded_from: hop.map(|hop| bounded(&plain_number(&hop.uri)).into_owned()),
        stir,
        headers,
    }
}
