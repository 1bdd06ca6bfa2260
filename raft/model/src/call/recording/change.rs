//! How the recordings of a call start, follow it, and stop (docs/concepts/internals/recording.md).
//!
//! Invariant: a tenant has at most one recording by policy at a time, and no order stops it.

use std::sync::Arc;

use bytes::Bytes;

use crate::call::orders::MAX_ORDER_IDS;
use crate::recording::{ActiveRecording, RecordingOrder, RecordingSource};
use crate::{
    CallRecord, CallRecordings, Dial, LegId, MAX_PLANNED_RECORDINGS, Millis, Name, NewRecording,
    Phase, PlannedRecording, RecordedEnd, RecordedParty, RecordingOutcome, Side,
};

impl CallRecord {
    /// Starts a recording of an end, and returns its number. Returns `None` if that end is not connected,
    /// or the tenant has too many.
    pub(crate) fn start_recording(
        &mut self,
        new: NewRecording,
        side: Side,
        at: Millis,
    ) -> Option<u16> {
        let NewRecording { tenant, source, dialect, settings } = new;
        let leg = self.connected_end(side)?.id;
        let all = self.recordings.get_or_insert_default();
        let recording = ActiveRecording::new(tenant, source, dialect, settings, at);
        let number = all.running.start(recording).ok()?;
        all.ends.push(RecordedEnd { number, side, leg, announced: Vec::new(), failure: None });
        Some(number)
    }

    /// Stops the recordings for which `stops` is true. Apply records the time in their manifests.
    pub(crate) fn stop_recordings(&mut self, stops: impl Fn(&ActiveRecording) -> bool) {
        if let Some(all) = self.recordings.as_deref_mut() {
            all.running.active.retain(|recording| !stops(recording));
        }
    }

    pub(in crate::call) fn recording_ordered(
        &mut self,
        id: u64,
        tenant: &Name,
        order: &RecordingOrder,
        at: Millis,
    ) {
        if let RecordingOrder::Start { dialect, settings } = order {
            let new = NewRecording {
                tenant: tenant.clone(),
                source: RecordingSource::Api,
                dialect: *dialect,
                settings: (**settings).clone(),
            };
            let number = self.start_recording(new, self.side_of_tenant(tenant), at);
            if let Some((all, number)) = self.recordings.as_deref_mut().zip(number) {
                all.ordered.insert(0, (id, number));
                all.ordered.truncate(MAX_ORDER_IDS);
            }
        } else if let Some(all) = self.recordings.as_deref_mut() {
            let was_paused = all.running.active.iter().any(ActiveRecording::is_paused);
            all.running.apply(tenant, order, at);
            // They may be a card number. The relay counts on from the last one.
            if let Some(media) = self.media.as_mut().filter(|_| was_paused) {
                let digits = &mut Arc::make_mut(media).digits;
                digits.drain(..digits.len().saturating_sub(1));
            }
        }
    }

    pub(in crate::call) fn recording_changed(&mut self, change: &RecordingOutcome) -> Option<()> {
        match change {
            RecordingOutcome::Announced { number, leg } => {
                let present: Vec<_> = self.ends.into_iter().flatten().collect();
                let all = self.recordings.as_deref_mut()?;
                let end = all.ends.iter_mut().find(|end| end.number == *number)?;
                end.announced.retain(|other| other != leg && present.contains(other));
                end.announced.push(*leg);
            }
            RecordingOutcome::Failed { number, cause, stops } => {
                let all = self.recordings.as_deref_mut()?;
                let end = all.ends.iter_mut().find(|end| end.number == *number)?;
                end.failure.get_or_insert_with(|| cause.clone());
                all.running
                    .active
                    .retain(|own| own.number != *number || own.is_required || !*stops);
            }
            RecordingOutcome::RelayDeclined(moved) => self.leave_relay(moved),
        }
        Some(())
    }

    /// Drops the relay. The ends that had moved to it are then due an offer of the other party's SDP.
    fn leave_relay(&mut self, moved: &[(LegId, Bytes)]) {
        self.media = None;
        for (id, told) in moved {
            self.update_leg(*id, |leg| {
                leg.sdp.local = told.clone();
                leg.sdp.owns_origin = true;
                leg.session.get_or_insert_default().offers = 0;
            });
        }
    }

    /// Forgets what apply has already copied from the recordings that have stopped.
    pub(in crate::call) fn forget_stopped_recordings(&mut self) {
        if let Some(CallRecordings { running, ends, .. }) = self.recordings.as_deref_mut() {
            ends.retain(|end| running.active.iter().any(|own| own.number == end.number));
        }
    }

    /// Plans the recordings of a party that is about to be dialed. Unless it rings together with the
    /// previous one, that party's are dropped.
    pub(in crate::call) fn plan_recordings(&mut self, party: &Dial) {
        let is_added = self.is_gathering();
        if self.recordings.is_some() || !party.recordings.is_empty() {
            let planned = &mut self.recordings.get_or_insert_default().planned;
            planned.retain(|own| is_added || matches!(own.party, RecordedParty::End(_)));
            planned.extend(party.recordings.iter().cloned());
            planned.truncate(MAX_PLANNED_RECORDINGS);
        }
    }

    /// Starts the recordings whose party has been connected, and stops those whose tenant has left the call.
    pub(in crate::call) fn follow_recordings(&mut self, at: Millis) {
        let Some(all) = self.recordings.as_deref_mut() else { return };
        match self.phase {
            Phase::Inviting => {}
            Phase::Answered | Phase::Confirmed => {
                let planned = std::mem::take(&mut all.planned);
                self.follow_recorded_ends();
                planned.into_iter().for_each(|planned| self.start_if_connected(planned, at));
            }
            Phase::Finished => {
                all.planned = Vec::new();
                all.running.active = Vec::new();
                if let Some(media) = &mut self.media {
                    Arc::make_mut(media).digits = Vec::new();
                }
            }
        }
    }

    fn start_if_connected(&mut self, planned: PlannedRecording, at: Millis) {
        let has_party = |side: &Side| {
            self.connected_end(*side).is_some_and(|leg| match &planned.party {
                RecordedParty::End(own) => own == side,
                RecordedParty::Dialed(keys) => {
                    leg.id == LegId::Outbound(self.attempt)
                        && self
                            .target(leg.id)
                            .is_some_and(|to| keys.contains(&RecordedParty::key(to)))
                }
            })
        };
        let Some(side) = Side::BOTH.into_iter().find(has_party) else {
            if self.is_dialing() {
                self.recordings.get_or_insert_default().planned.push(planned);
            }
            return;
        };
        let PlannedRecording { recording: new, recorder, is_required, .. } = planned;
        let is_same = |own: &&ActiveRecording| own.tenant == new.tenant && own.source == new.source;
        let known = self.active_recordings().iter().find(is_same).map(|own| own.number);
        let number = known.or_else(|| self.start_recording(new, side, at));
        let all = self.recordings.get_or_insert_default();
        if let Some(own) = all.running.active.iter_mut().find(|own| Some(own.number) == number) {
            own.is_required |= is_required;
            if known.is_none() {
                own.recorder = recorder;
            }
        }
    }

    /// Moves each recording to the leg that is now at its end. It stops if another tenant has put a party
    /// or a script there, because its own tenant then has no part in the conversation.
    fn follow_recorded_ends(&mut self) {
        let Some(mut all) = self.recordings.take() else { return };
        let CallRecordings { running, ends, .. } = &mut *all;
        running.active.retain(|recording| {
            let Some(end) = ends.iter_mut().find(|end| end.number == recording.number) else {
                return true;
            };
            let successor = match self.connected_end(end.side) {
                Some(leg) if leg.id == end.leg => None,
                Some(leg) => {
                    end.leg = leg.id;
                    self.paying_party(leg.id).map(|party| &party.charge.tenant)
                }
                None if self.scripted_side() == Some(end.side) => {
                    self.program.as_deref().map(|program| &program.tenant)
                }
                None => None,
            };
            recording.tenant == *self.tenant()
                || successor.is_none_or(|tenant| *tenant == recording.tenant)
        });
        self.recordings = Some(all);
    }
}
