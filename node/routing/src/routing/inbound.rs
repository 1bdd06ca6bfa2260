//! What happens to a call before it is routed: its numbers are normalised, its caller ID screened, and it may be barred.
//!
//! Invariant: an emergency call is never refused here.

use std::borrow::Cow;

use holdline_model::{Cause, Name};

use super::route::SHORT_CODE_DIGITS;
use super::{Dialled, EMERGENCY_NUMBERS, Routing, is_sos, with_number};
use crate::{CallOrigin, RuleStage, Rules, Steps};

/// A call as it comes in.
#[derive(Clone, Copy, Debug)]
pub struct InboundCall<'a> {
    /// With the calling number as it came.
    pub origin: CallOrigin<'a>,
    /// The Request-URI.
    pub uri: &'a str,
    /// The numbers in P-Asserted-Identity and the like: a block list knows a caller by these, too.
    pub asserted: &'a [String],
    /// Whose rules translate the called number, if not those of where the call comes from.
    pub dialled_by: Option<&'a Rules>,
}

/// A call as routes see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScreenedCall {
    /// The Request-URI, if it is another one now.
    pub uri: Option<String>,
    /// The calling number, if it is another one now.
    pub caller: Option<String>,
    /// No rule may refuse it.
    pub is_emergency: bool,
    /// Why it goes nowhere.
    pub refusal: Option<Cause>,
}

impl Routing {
    /// The rules for calls from a trunk; if there is none of that name, for those of a tenant's users.
    #[must_use]
    pub fn inbound_rules(&self, trunk: &str, tenant: &str) -> &Rules {
        match self.trunks.iter().find(|it| it.name.as_str() == trunk) {
            Some(trunk) => &trunk.policy.inbound,
            None => self.user_rules.get(&Name::from(tenant)).unwrap_or(Rules::NONE),
        }
    }

    /// A URI with its number translated as a called one; `None` if it stays.
    pub(super) fn translated(uri: &str, rules: &Rules) -> Option<String> {
        rules.callee.first()?;
        let number = Dialled::of(uri)?.number();
        let new = rules.called(&number);
        (new != number).then(|| with_number(uri, &new))
    }

    /// Applies the inbound rules and the barrings. `is_listed`: whether a URI is on the list of emergency numbers.
    pub fn screen(
        &self,
        call: &InboundCall<'_>,
        is_listed: &dyn Fn(&str) -> bool,
        steps: &mut Steps,
    ) -> ScreenedCall {
        if !self.has_rules() {
            return ScreenedCall {
                uri: None,
                caller: None,
                is_emergency: is_listed(call.uri),
                refusal: None,
            };
        }
        let rules = self.inbound_rules(call.origin.trunk, call.origin.tenant);
        let received = call.origin.caller;
        let shown = rules.calling(RuleStage::Inbound, received);
        let origin = CallOrigin { caller: shown.as_deref().unwrap_or(received), ..call.origin };
        let caller = (origin.caller != received).then(|| origin.caller.to_owned());
        if let Some(caller) = &caller {
            steps.say(|| format!("inbound rules: caller {received} → {caller}"));
        }
        let is_emergency = |uri: &str| {
            is_listed(uri)
                || self
                    .route(uri, &origin)
                    .is_some_and(|route| route.is_emergency(&Self::number(uri)))
        };
        // Whoever has forgotten to configure these has not meant to bar them. They get no other privilege.
        let is_spared = |uri: &str| {
            is_emergency(uri)
                || is_sos(uri)
                || EMERGENCY_NUMBERS.contains(&Self::number(uri).as_str())
        };
        // 911234567890 may be a number in India: only its translation tells.
        let stays = || is_spared(call.uri) && Self::number(call.uri).len() <= SHORT_CODE_DIGITS;
        let uri = Self::translated(call.uri, call.dialled_by.unwrap_or(rules)).filter(|_| !stays());
        let dialled = uri.as_deref().unwrap_or(call.uri);
        let called = Self::number(dialled);
        if uri.is_some() {
            steps.say(|| format!("inbound rules: callee {} → {called}", Self::number(call.uri)));
        }
        let asserted =
            call.asserted.iter().filter_map(|number| rules.calling(RuleStage::Inbound, number));
        let barring =
            [Cow::Borrowed(origin.caller)].into_iter().chain(asserted).find_map(|caller| {
                let origin = CallOrigin { caller: &caller, ..origin };
                self.barrings.iter().find(|barring| barring.bars(&origin, &called))
            });
        let mut refusal = match shown {
            Some(_) => barring.map(|barring| barring.cause()),
            None => Some(Cause {
                status: 403,
                text: format!("caller ID {received} is not allowed from {}", origin.trunk).into(),
            }),
        };
        if let Some(cause) = refusal.take_if(|_| is_spared(dialled)) {
            steps.say(|| format!("an emergency call passes, though: {}", cause.text));
        }
        ScreenedCall { is_emergency: is_emergency(dialled), uri, caller, refusal }
    }
}
