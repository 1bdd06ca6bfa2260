//! What the switch plays by configuration: the announcement of a rejection, the warning before the money
//! runs out, ringback, and music on hold (docs/how-to/play-announcements.md).
//!
//! Invariant: a call stores only the sounds that it may need, and nothing if none is configured.

use std::time::Duration;

use holdline_types::audio::{Playback, PlaybackId, RepeatedSound, Sound, Tone};
use serde::{Deserialize, Serialize};

use crate::audio::AudioNeed;
use crate::media::StreamKind;
use crate::negotiation::MediaDescription;
use crate::{CallRecord, Controller, LegId, Millis, Name, Phase, Side, Target};

/// The longest that an announcement is played. A warning may be cut off after this time.
pub const MAX_ANNOUNCEMENT: Duration = Duration::from_secs(30);

/// The playback of [`CallSounds::rejection`]. Such a call has no script, whose verb could have this ID.
pub const REJECTION_PLAYBACK: PlaybackId = PlaybackId::Script(0);

/// The sounds that the configuration has chosen for one call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallSounds {
    /// Played as early media before a call without targets is rejected.
    pub rejection: Option<Sound>,
    /// The caller's warning, and how long before the end of its money it is played.
    pub low_balance: Option<(Sound, Duration)>,
    pub ringback: Ringback,
    pub hold_music: Option<Sound>,
}

/// What a party hears while another is dialed for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ringback {
    /// [`Tone::Ringback`], if the call is relayed anyway.
    #[default]
    Default,
    Off,
    Sound(Sound),
}

/// The state of a call's low balance warning. Apply changes it with the call's reservations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceWarning {
    /// When the call must renew its reservations, so that apply can decide whether to warn.
    pub due_at: Option<Millis>,
    /// The number of warnings so far.
    pub number: u16,
    /// The tenant's number of top-ups at the latest warning. There is no other until that has changed.
    pub top_ups: Option<u64>,
    /// Set from a warning until the call's first change after this time.
    pub plays_until: Option<Millis>,
}

impl CallSounds {
    /// Returns whether a party that is on hold may be played something.
    #[must_use]
    pub const fn plays_on_hold(&self) -> bool {
        self.hold_music.is_some() || matches!(self.ringback, Ringback::Sound(_))
    }

    /// Returns whether the call should be relayed for its sounds.
    #[must_use]
    pub const fn needs_relay(&self) -> bool {
        self.plays_on_hold() || self.low_balance.is_some()
    }
}

impl BalanceWarning {
    /// Follows a change at `at`. `warn_at` is when the warning is due, at the present rate of spending.
    pub fn follow(&mut self, at: Millis, warn_at: Option<Millis>, top_ups: u64) {
        let is_due = warn_at.is_some_and(|warn_at| warn_at <= at);
        self.plays_until.take_if(|until| *until <= at);
        self.top_ups.take_if(|known| *known != top_ups && !is_due);
        if is_due && self.top_ups.is_none() {
            self.number = self.number.saturating_add(1);
            self.top_ups = Some(top_ups);
            self.plays_until = Some(at + MAX_ANNOUNCEMENT);
        }
        self.due_at = warn_at.filter(|_| self.top_ups.is_none());
    }
}

impl CallRecord {
    /// Returns the sounds that were configured for the call, if any.
    #[must_use]
    pub fn sounds(&self) -> Option<&CallSounds> {
        self.terms()?.sounds.as_deref()
    }

    /// Returns what the caller is to hear before its call is rejected.
    #[must_use]
    pub fn announcement(&self) -> Option<&Sound> {
        let is_waiting = self.phase == Phase::Inviting && self.cancel.is_none();
        self.sounds()?.rejection.as_ref().filter(|_| is_waiting && self.is_unroutable())
    }

    /// Returns the state of the low balance warning, if the call has one.
    #[must_use]
    pub fn balance_warning(&self) -> Option<&BalanceWarning> {
        self.funds.as_ref()?.warning.as_deref()
    }

    /// Returns what is to be played now by configuration, at most one playback for each leg.
    #[must_use]
    pub fn service_playbacks(&self) -> Vec<Playback> {
        let Some(media) = self.media.as_deref() else { return Vec::new() };
        let playback = |id, to, tenant: &Name, sound, times| Playback {
            id,
            to,
            tenant: tenant.clone(),
            sounds: vec![RepeatedSound { sound, times }],
            stops_at_digit: false,
        };
        let caller = self.admission.calling_tenant();
        if let Some(sound) = self.announcement() {
            let announcement =
                || playback(REJECTION_PLAYBACK, LegId::Inbound, caller, sound.clone(), 1);
            return self.has_audio(AudioNeed::Early).then(announcement).into_iter().collect();
        }
        let of_end = |side: Side| {
            let to = self.connected_end(side)?.id;
            let audio = self.agreed_audio(to).filter(|audio| audio.direction.receives)?;
            audio.formats.iter().find(|format| format.payload.is_decodable())?;
            if let Some((number, sound)) = self.warning().filter(|_| to == LegId::Inbound) {
                return Some(playback(PlaybackId::Warning(number), to, caller, sound.clone(), 1));
            }
            let ringback = self.ringback(side).map(|sound| (PlaybackId::Ringback(to), sound));
            let music = || Some((PlaybackId::Hold(to), self.hold_music(side)?.clone()));
            let (id, sound) = ringback.or_else(music)?;
            Some(playback(id, to, &media.tenant, sound, 0))
        };
        Side::BOTH.into_iter().filter_map(of_end).collect()
    }

    fn warning(&self) -> Option<(u16, &Sound)> {
        let warning = self.balance_warning().filter(|warning| warning.plays_until.is_some())?;
        Some((warning.number, &self.sounds()?.low_balance.as_ref()?.0))
    }

    /// Returns the ringback for an end that waits while a party is dialed for the other end.
    fn ringback(&self, side: Side) -> Option<Sound> {
        let is_dialing = self.is_dialing() && self.controller == Controller::Join(side.other());
        // The other call of an attended transfer has been answered already.
        let is_linking = self.joining().is_some_and(|leg| self.is_accepted_link(leg.id));
        // During a transfer by the API, the two ends keep talking.
        let is_talking = self.connected_ends().is_some()
            && self.charged().last().is_some_and(|party| party.charge.order.is_some());
        if !is_dialing || is_linking || is_talking || self.cancel.is_some() {
            return None;
        }
        match self.sounds().map(|sounds| &sounds.ringback) {
            None | Some(Ringback::Default) => Some(Sound::Tone(Tone::Ringback)),
            Some(Ringback::Off) => None,
            Some(Ringback::Sound(sound)) => Some(sound.clone()),
        }
    }

    /// Returns the music for an end that is on hold. A trunk that holds with `sendonly` sends its own
    /// (RFC 3264 section 8.4), but a phone that does so is silent.
    fn hold_music(&self, side: Side) -> Option<&Sound> {
        let music = self.sounds()?.hold_music.as_ref()?;
        let is_holding = |leg: LegId| {
            let is_phone = self.trunk_of(leg).is_some_and(|trunk| trunk.as_str() == Target::USERS);
            let direction = self.agreed_audio(leg).map(|audio| audio.direction);
            direction.is_some_and(|direction| !direction.receives && (is_phone || !direction.sends))
        };
        let is_held = self.is_held_by_order()
            || self.connected_end(side.other()).is_some_and(|other| is_holding(other.id));
        is_held.then_some(music)
    }

    /// Returns the audio stream of a leg, as its peer sees it.
    #[must_use]
    pub fn agreed_audio(&self, leg: LegId) -> Option<&MediaDescription> {
        let streams = self.media.as_deref()?.negotiation(leg)?.streams().iter();
        let mut used = streams.filter(|one| one.remote.is_ok()).map(|one| &one.description);
        used.find(|stream| stream.kind == Some(StreamKind::Audio))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_repeated_only_after_a_top_up() {
        let mut warning = BalanceWarning::default();
        warning.follow(Millis(0), Some(Millis(10)), 1);
        assert_eq!((warning.number, warning.due_at), (0, Some(Millis(10))));
        warning.follow(Millis(10), Some(Millis(10)), 1);
        assert_eq!((warning.number, warning.due_at), (1, None));
        // Another call has ended, so the money lasts longer.
        warning.follow(Millis(20), Some(Millis(30)), 1);
        warning.follow(Millis(30), Some(Millis(30)), 1);
        assert_eq!((warning.number, warning.due_at), (1, None));
        warning.follow(Millis(40), Some(Millis(50)), 2);
        warning.follow(Millis(50), Some(Millis(50)), 2);
        assert_eq!(warning.number, 2);
        warning.follow(Millis(50) + MAX_ANNOUNCEMENT, Some(Millis(50)), 2);
        assert_eq!((warning.number, warning.plays_until), (2, None));
    }
}
