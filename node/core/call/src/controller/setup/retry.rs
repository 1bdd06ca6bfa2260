//! The INVITE that a target's failure response asks for: one to another destination, or one with
//! credentials, a longer session interval or another offer.

use holdline_leg::digest;
use holdline_leg::reply::status_of;
use holdline_model::{Cause, Dial, LegId, Target, limits};
use holdline_sip::message::{Message, Method};

use crate::controller::scope::Scope;
use crate::session_timer;

pub(super) const NOT_ACCEPTABLE: u16 = 488;

/// The responses with which a peer rejects the SDP of an INVITE, or the lack of it.
pub(super) const BAD_OFFER: [u16; 3] = [415, NOT_ACCEPTABLE, 606];

/// The maximum number of challenges accepted from one target of one party.
const MAX_CHALLENGES: usize = 3;

/// The resolved destination of a redirect.
#[derive(Debug)]
pub(crate) enum Redirected {
    /// Further targets for the dialed number, in order of preference.
    Targets(Vec<Target>),
    /// A lookup has found a routing number that the call may not reach.
    Rejected(Cause),
    /// A contact that requires a successor call.
    Number {
        contact: String,
        /// The URI that counts as dialed.
        uri: String,
        targets: Vec<Target>,
    },
    /// The party to which the target forwards the call, or why it may not.
    Forward(Result<Dial, Cause>),
}

/// Returns whether a response is a 300, 301 or 302 to an INVITE.
pub(crate) fn is_redirection(message: &Message) -> bool {
    matches!(message.status(), Some(300..=302)) && *message.method() == Method::Invite
}

/// Returns a copy of a target with credentials (401, 407), a longer session interval (422) or another
/// SDP offer, if the failure asks for that and we can comply.
pub(super) fn retry(cx: &Scope<'_>, attempt: u16, failure: &Message) -> Option<Target> {
    let view = cx.view(LegId::Outbound(attempt));
    let targets = &cx.record.targets;
    let target = view.target.filter(|_| targets.len() < limits::MAX_TARGETS)?;
    if BAD_OFFER.contains(&status_of(failure)) {
        let again = || Target { is_reoffered: true, parallel: false, ..target.clone() };
        return cx.planner(cx.record)?.may_reoffer(attempt).then(again);
    }
    let fields = if failure.status() == Some(422) {
        session_timer::longer(target, failure)?
    } else {
        let is_same = |other: &&Target| {
            (other.party, &other.trunk, other.flow, &other.uri)
                == (target.party, &target.trunk, target.flow, &target.uri)
        };
        let before = digest::credentials_in(target);
        let field = view.authorize(&cx.env.routing, failure, &target.uri, before);
        let field = field.filter(|_| targets.iter().filter(is_same).count() <= MAX_CHALLENGES)?;
        target
            .fields
            .iter()
            .filter(|field| !digest::is_credentials(field))
            .cloned()
            .chain([field])
            .collect()
    };
    Some(Target { fields, parallel: false, ..target.clone() })
}
