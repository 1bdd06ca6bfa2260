//! Inbound processing before routing: number normalization, caller ID screening and call barring.
//!
//! Invariant: an emergency call is never rejected here.

use std::borrow::Cow;

use holdline_model::number::PhoneNumber;
use holdline_model::{Cause, DialedNumber, EndReason, Name, NumberForward};

use super::emergency::SHORT_CODE_DIGITS;
use super::{Dialled, Forward, Routing, with_number};
use crate::DialPlan;
use crate::{Barring, CallOrigin, RouteBy, RuleStage, Rules, Steps};

/// A call as received.
#[derive(Clone, Copy, Debug)]
pub struct InboundCall<'a> {
    /// The call's origin, with the calling number as received.
    pub origin: CallOrigin<'a>,
    /// The Request-URI.
    pub uri: &'a str,
    /// The numbers in P-Asserted-Identity and similar headers. Barring also matches on these.
    pub asserted: &'a [String],
    /// Rules that translate the called number, in place of the source's inbound rules.
    pub dialled_by: Option<&'a Rules>,
    /// Whether `uri` names one of our users, whose digits are no international number.
    pub is_to_user: bool,
}

/// A call after inbound processing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScreenedCall {
    /// The new Request-URI, if a rule changed it.
    pub uri: Option<String>,
    /// The new calling number, if a rule changed it.
    pub caller: Option<String>,
    /// Whether this is an emergency call, which no rule may reject.
    pub is_emergency: bool,
    /// The cause, if the call is rejected.
    pub rejection: Option<Cause>,
    /// Whether `rejection` holds only if the call leaves the caller's tenant, because it is for a
    /// caller ID that is meaningful inside it.
    pub may_stay_inside: bool,
    /// Set by [`Routing::deliver`] if the number table forwards the call to another number.
    pub forward: Option<Forward>,
    /// What routes the call, if not the called number.
    pub route_by: Option<RouteBy>,
    /// The number of the table that has the call's destination as a target, and its owner.
    pub entry: Option<(PhoneNumber, Name)>,
    /// The call as it would go to each further target of that number, in order.
    pub fallbacks: Vec<Self>,
    /// The fallbacks that the engine dials as parties if the call's own targets are unavailable.
    pub forwards: Vec<NumberForward>,
}

impl Routing {
    /// Returns the inbound rules of `trunk` or, if there is no such trunk, of the users of
    /// `tenant`.
    #[must_use]
    pub fn inbound_rules(&self, trunk: &str, tenant: &str) -> &Rules {
        match self.named(trunk) {
            Some(trunk) => &trunk.policy.inbound,
            None => self.tenant_rules(tenant),
        }
    }

    /// Returns the inbound rules of a tenant's users.
    #[must_use]
    pub fn tenant_rules(&self, tenant: &str) -> &Rules {
        let of_row = || self.rows.get(tenant)?.user_rules.as_deref();
        self.user_rules.get(tenant).or_else(of_row).unwrap_or(&self.common_rules)
    }

    /// Applies the called-number rules to a URI. Returns `None` if the number is unchanged.
    #[must_use]
    pub fn translated(uri: &str, rules: &Rules) -> Option<String> {
        if rules.callee.is_empty() && rules.country.is_none() {
            return None;
        }
        let dialled = Dialled::of(uri)?;
        let number = dialled.number();
        let new = rules.called(&number);
        // The rules have seen the number without separators and escapes, and so must the carrier.
        let is_respelled =
            DialedNumber::new(&number).is_number() && !dialled.user.starts_with(&number);
        (new != number || is_respelled).then(|| with_number(uri, &new))
    }

    /// Returns whether [`Routing::screen`] will find an emergency call. Overload control needs this
    /// before the call is authenticated and routed.
    #[must_use]
    pub fn is_emergency_call(&self, call: &InboundCall<'_>) -> bool {
        let rules = self.inbound_rules(call.origin.trunk, call.origin.tenant);
        let shown = rules.calling(RuleStage::Inbound, call.origin.caller, &call.origin);
        let caller = shown.as_deref().unwrap_or(call.origin.caller);
        self.called(call, rules, &CallOrigin { caller, ..call.origin }).1
    }

    /// Returns the new Request-URI if the rules change it, and whether the call is an emergency call.
    fn called(
        &self,
        call: &InboundCall<'_>,
        rules: &Rules,
        origin: &CallOrigin<'_>,
    ) -> (Option<String>, bool) {
        // Only short codes skip translation: 911234567890 may be an ordinary number in India.
        let is_emergency = |uri: &str| {
            self.is_emergency(uri, origin)
                || (!call.is_to_user && self.is_presumed_emergency(uri, origin))
        };
        let stays = || Self::number(call.uri).len() <= SHORT_CODE_DIGITS && is_emergency(call.uri);
        let uri = Self::translated(call.uri, call.dialled_by.unwrap_or(rules)).filter(|_| !stays());
        let translated = uri.as_deref().unwrap_or(call.uri);
        let is_emergency = is_emergency(translated);
        if is_emergency || call.is_to_user {
            return (uri, is_emergency);
        }
        let number = Self::number(translated);
        if let Some(short) = self.emergency_within(&number, origin) {
            return (Some(with_number(translated, short)), true);
        }
        let dialed = DialedNumber::new(&number);
        let digits = dialed.international().filter(|_| matches!(dialed.exit(), "+" | "00"));
        let plain = digits.and_then(DialPlan::without_zero);
        let plain = plain.map(|digits| with_number(translated, &[dialed.exit(), &digits].concat()));
        (plain.or(uri), false)
    }

    /// Applies the inbound rules and call barring, and decides whether this is an emergency call.
    pub fn screen(&self, call: &InboundCall<'_>, steps: &mut Steps) -> ScreenedCall {
        self.screened(call, false, steps)
    }

    /// Like [`Routing::screen`], for a call that the caller transfers or forwards. That call presents
    /// another party, so it is not rejected for its caller ID.
    pub fn screen_on_behalf(&self, call: &InboundCall<'_>, steps: &mut Steps) -> ScreenedCall {
        self.screened(call, true, steps)
    }

    fn screened(
        &self,
        call: &InboundCall<'_>,
        is_on_behalf: bool,
        steps: &mut Steps,
    ) -> ScreenedCall {
        if !self.has_rules() {
            let (uri, is_emergency) = self.called(call, Rules::NONE, &call.origin);
            return ScreenedCall { uri, is_emergency, ..ScreenedCall::default() };
        }
        let rules = self.inbound_rules(call.origin.trunk, call.origin.tenant);
        let received = call.origin.caller;
        let shown = rules.calling(RuleStage::Inbound, received, &call.origin);
        let shown = shown.or_else(|| is_on_behalf.then(|| rules.translated_caller(received)));
        let origin = CallOrigin { caller: shown.as_deref().unwrap_or(received), ..call.origin };
        let caller = (origin.caller != received).then(|| origin.caller.to_owned());
        if let Some(caller) = &caller {
            steps.record(|| {
                let step = format!("inbound rules: caller {received} → {caller}");
                let translated = rules.translated_caller(received);
                match translated == caller.as_str() {
                    true => step,
                    false => format!(
                        "{step}, the `default_caller_id`, because {translated} is not an allowed \
                         caller ID"
                    ),
                }
            });
        }
        let (uri, is_emergency) = self.called(call, rules, &origin);
        let dialled = uri.as_deref().unwrap_or(call.uri);
        let called = Self::number(dialled);
        if uri.is_some() {
            steps.record(|| format!("inbound rules: callee {} → {called}", Self::number(call.uri)));
        }
        let called = DialedNumber::new(&called);
        let called = if call.is_to_user { called.as_name() } else { called };
        // A barring may have been written for the numbers as they were before the sender had a country.
        let dialled_by = call.dialled_by.unwrap_or(rules);
        let as_received = dialled_by.country.is_some().then(|| Self::number(call.uri));
        let written = as_received.as_deref().map(|number| dialled_by.called_as_written(number));
        let written = written.as_deref().map_or(called, DialedNumber::new);
        let bars = |barring: &&Barring, origin: &CallOrigin<'_>| {
            let is_national = written.as_str() != called.as_str();
            if !is_national {
                return barring.bars(origin, called);
            }
            let spellings = [called, written];
            spellings.iter().any(|number| barring.bars(origin, *number))
                && !spellings.iter().any(|number| barring.except.contains(number.as_str()))
        };
        let asserted = call
            .asserted
            .iter()
            .filter_map(|number| rules.calling(RuleStage::Inbound, number, &origin));
        let barring =
            [Cow::Borrowed(origin.caller)].into_iter().chain(asserted).find_map(|caller| {
                let origin = CallOrigin { caller: &caller, ..origin };
                self.barrings_of(origin.tenant).find(|barring| bars(barring, &origin))
            });
        let may_stay_inside = shown.is_none()
            && barring.is_none()
            && is_extension(&rules.translated_caller(received))
            && !self.is_carrier(origin.trunk);
        let mut rejection = match shown {
            Some(_) => barring.map(|barring| barring.cause()),
            None => Some(Self::foreign_caller_id(received, origin.trunk)),
        };
        if let Some(cause) = rejection.take_if(|_| is_emergency) {
            steps.record(|| format!("emergency call allowed despite: {}", cause.text));
        }
        ScreenedCall {
            is_emergency,
            uri,
            caller,
            rejection,
            may_stay_inside,
            ..ScreenedCall::default()
        }
    }

    /// Returns the cause for a call from `trunk` that may not present `number`.
    #[must_use]
    pub fn foreign_caller_id(number: &str, trunk: &str) -> Cause {
        EndReason::CallerIdNotAllowed.cause_with(403, format_args!("{number} from {trunk}"))
    }
}

/// Returns whether a caller ID is an extension or a name, and cannot pass for a public number.
#[must_use]
pub fn is_extension(caller: &str) -> bool {
    let digits = caller.chars().filter(|character| character.is_numeric()).count();
    digits <= MAX_EXTENSION_DIGITS && !caller.starts_with('+')
}

const MAX_EXTENSION_DIGITS: usize = 5;
