//! Chooses the configured sounds of a new call, and which rejections are announced
//! (docs/how-to/play-announcements.md). The record then says what is played when.
//!
//! A call whose rejection is announced is admitted without targets, so it passes the limits like any
//! other, and ends with the cause that it would have had at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_guard::{Meter, MeterRate};
use holdline_model::announcements::{CallSounds, MAX_ANNOUNCEMENT, Ringback};
use holdline_model::audio::Sound;
use holdline_model::{Admit, Cause, EndReason, Millis, Name, Pricing, Sdp};
use holdline_registrar::Directory;
use holdline_routing::Occasion;

use super::customer_of;
use crate::environment::Environment;

/// The announcements of one tenant in one engine: 2 per second with a burst of 20. They are free, so
/// this bounds the ports and the CPU time that a tenant can take with them.
const RATE: MeterRate = MeterRate::new(2, 20);

/// The number of tenants that can have a meter. Further ones get bare rejections.
const MAX_METERS: usize = 1_024;

/// Decides what the new calls of an engine are played.
#[derive(Debug, Default)]
pub(crate) struct Announcer {
    /// The tenants that have had an announcement recently.
    meters: BTreeMap<Name, Meter>,
}

impl Announcer {
    /// Adds its sounds to the terms of a new call.
    pub(crate) fn prepare(
        &mut self,
        now: Millis,
        env: &Environment,
        directory: &dyn Directory,
        admit: &mut Admit,
    ) {
        if !env.routing.has_announcements() || admit.demand.is_emergency || env.media.is_none() {
            return;
        }
        if !admit.targets.is_empty() || admit.program.is_some() {
            return set_sounds(admit, sounds_in_call(env, directory, admit));
        }
        let rejection = admit.terms.as_ref().and_then(|terms| terms.rejection.as_ref());
        let occasion = occasion_of(rejection.map_or(EndReason::NoRoute, |cause| cause.reason));
        if let Some(sound) = occasion.and_then(|occasion| self.take(now, env, admit, occasion)) {
            announce(now, admit, sound);
        }
    }

    /// Returns the admission that announces `cause`, in place of one that its tenant's money does not
    /// cover. A caller is not told about the money of another tenant.
    pub(crate) fn without_money(
        &mut self,
        now: Millis,
        env: &Environment,
        admit: &Admit,
        cause: Cause,
    ) -> Option<Admit> {
        let has_one_payer = admit.side_charges().iter().all(|charge| charge.tenant == admit.tenant);
        if !has_one_payer || !is_paid_by_caller(env, admit) {
            return None;
        }
        let sound = self.take(now, env, admit, Occasion::NoBalance)?;
        let mut admit = Admit { targets: Vec::new(), program: None, ..admit.clone() };
        admit.recordings.clear();
        let terms = Arc::make_mut(admit.terms.as_mut()?);
        terms.rejection = Some(cause);
        terms.decision.pricing = Pricing::Free;
        terms.number = None;
        announce(now, &mut admit, sound);
        Some(admit)
    }

    /// Returns the announcement for a caller, if it can be played now, and counts it.
    fn take(
        &mut self,
        now: Millis,
        env: &Environment,
        admit: &Admit,
        occasion: Occasion,
    ) -> Option<Sound> {
        let foreign = admit.demand.foreign_caller.as_ref();
        let tenant = foreign.map_or(&admit.tenant, |caller| &caller.tenant);
        let sound = env.routing.announcements_of(tenant).sound(occasion)?;
        let anchor = admit.flow.local;
        if env.media.is_none()
            || env.overloads.relays.contains(&anchor)
            || env.overloads.lacks_audio(anchor, tenant)
            || Sdp::in_message(&admit.invite).is_empty()
        {
            return None;
        }
        self.count(now, tenant).then(|| sound.clone())
    }

    /// Counts an announcement of `tenant`, and returns whether its rate allows it.
    fn count(&mut self, now: Millis, tenant: &Name) -> bool {
        let now_ns = now.0.saturating_mul(1_000_000);
        if self.meters.len() >= MAX_METERS {
            self.meters.retain(|_, meter| !meter.is_idle(now_ns));
        }
        (self.meters.len() < MAX_METERS || self.meters.contains_key(tenant))
            && self.meters.entry(tenant.clone()).or_default().take(now_ns, RATE)
    }
}

fn occasion_of(reason: EndReason) -> Option<Occasion> {
    use EndReason as R;
    if matches!(reason, R::Barred | R::BlockedByDeck | R::BlockedBySellDeck) {
        return Some(Occasion::Barred);
    }
    matches!(reason, R::NoRoute | R::NumberUnassigned | R::NoRate | R::Unpriced)
        .then_some(Occasion::UnknownNumber)
}

/// Returns what a call that is dialed may be played later.
fn sounds_in_call(env: &Environment, directory: &dyn Directory, admit: &Admit) -> CallSounds {
    let program = admit.program.as_deref();
    let tenant = customer_of(env, directory, &admit.tenant, program, &admit.targets);
    let table = env.routing.announcements_of(&tenant);
    let is_priced = program.is_some() || admit.sell_rate().is_some_and(|rate| !rate.is_free());
    let is_warned = is_priced && is_paid_by_caller(env, admit);
    let warning = || env.routing.announcements_of(&admit.tenant).low_balance();
    CallSounds {
        rejection: None,
        low_balance: is_warned.then(warning).flatten(),
        ringback: match table.sound(Occasion::Ringback) {
            Some(sound) => Ringback::Sound(sound.clone()),
            None if table.is_off(Occasion::Ringback) => Ringback::Off,
            None => Ringback::Default,
        },
        hold_music: table.sound(Occasion::HoldMusic).cloned(),
    }
}

/// Returns whether the inbound leg is a customer of the call's tenant.
fn is_paid_by_caller(env: &Environment, admit: &Admit) -> bool {
    !admit.is_placed()
        && admit.demand.foreign_caller.is_none()
        && admit.terms.as_ref().is_some_and(|terms| !terms.decision.has_foreign_caller)
        && !env.is_carrier_trunk(&admit.trunk)
}

fn announce(now: Millis, admit: &mut Admit, sound: Sound) {
    admit.answer_by = admit.answer_by.min(now + MAX_ANNOUNCEMENT);
    set_sounds(admit, CallSounds { rejection: Some(sound), ..CallSounds::default() });
}

fn set_sounds(admit: &mut Admit, sounds: CallSounds) {
    if let Some(terms) = admit.terms.as_mut().filter(|_| sounds != CallSounds::default()) {
        Arc::make_mut(terms).sounds = Some(Box::new(sounds));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_of_meters_excludes_only_further_tenants() {
        let mut announcer = Announcer::default();
        let mut count =
            |tenant: usize| announcer.count(Millis(1), &Name::from(format!("t{tenant}")));
        assert!((0..MAX_METERS).all(&mut count));
        assert!(!count(MAX_METERS));
        assert!(count(0));
    }
}
