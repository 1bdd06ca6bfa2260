//! Hands inbound calls to applications. Such a call is admitted without targets, and its script
//! dials its parties.

use std::collections::BTreeMap;

use holdline_leg::reply::ErrorResponse;
use holdline_model::program::{Instructions, Origin, Program};
use holdline_model::{Admit, Script};
use holdline_routing::{Routing, ScreenedCall, is_number};
use holdline_sip::message::{Address, Method};

use super::Unroutable;
use crate::{RejectReason, caller_id};

/// Checks that a request may go to an application, which takes only calls.
pub(super) fn check(method: &Method) -> Result<(), Unroutable> {
    let rejection = Unroutable::Rejected(RejectReason::Method.with(ErrorResponse::Forbidden));
    (*method == Method::Invite).then_some(()).ok_or(rejection)
}

/// Returns the program of a call that is handed to an application.
pub(super) fn program(
    routing: &Routing,
    admit: &Admit,
    screened: &ScreenedCall,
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
        metadata: BTreeMap::new(),
        callback: None,
        script: Script::new(Instructions::Application(to.application.clone())),
    })
}
