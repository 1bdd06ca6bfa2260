//! A call's sessions with SIPREC recorders (RFC 7866; docs/concepts/internals/recording.md).
//!
//! A session has a leg and a target, which [`CallRecord::leg`] and [`CallRecord::target`] find.
//!
//! Invariant: neither is in [`CallRecord::legs`] or [`CallRecord::targets`], so nothing that routes,
//! limits, bills or lists a call sees a recorder.

use serde::{Deserialize, Serialize};

use crate::{CallRecord, LegId, LegRecord, LegState, Millis, Step, Target, limits};

/// The maximum number of sessions in a record. The oldest that have ended are dropped first.
const MAX_SESSIONS: usize = 16;

/// The recording sessions of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Siprec {
    /// The number of sessions so far, at most [`RecorderSession::MAX_PER_CALL`].
    pub opened: u8,
    /// Oldest first. One that has ended stays for its retransmissions, or until the next takes its place.
    pub sessions: Vec<RecorderSession>,
}

/// One INVITE to a recorder, and the dialog that it creates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecorderSession {
    /// The number of its recording, which has at most one open session.
    pub recording: u16,
    pub target: Target,
    /// It has only a state and a dialog. Its SDP and ports are in [`CallRecord::media`].
    pub leg: LegRecord,
    pub opened_at: Millis,
    /// The step and the time of its latest change. They are set when that is applied.
    pub step: Step,
    pub changed_at: Millis,
    /// The recorded party and the one that it hears, as in our latest metadata.
    pub parties: [MetadataParty; 2],
    /// The CSeq number of our UPDATE with that metadata, until it has a final response.
    pub update: Option<u32>,
    /// The CSeq number of the recorder's latest re-INVITE or UPDATE that we have accepted.
    pub served: Option<u32>,
    pub served_at: Millis,
    /// How long after its latest change the recorder is sent an OPTIONS, if at all.
    pub keepalive_ms: Option<u64>,
    /// Whether the INVITE uses TCP only because it is too large for UDP.
    pub is_moved_to_tcp: bool,
    /// The number of the recording's sessions that have failed in a row, including this one if it has.
    pub failures: u8,
    /// Why it has ended, unless it is open or was only no longer wanted.
    pub setback: Option<Setback>,
}

/// A participant in the metadata (RFC 7865 section 6.5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataParty {
    /// `None` for the switch itself.
    pub leg: Option<LegId>,
    pub aor: String,
    pub since: Millis,
}

/// What has ended a session that was still wanted. It decides how the next one is opened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setback {
    /// The next one follows after a pause. The text is the cause if the recorder is given up.
    Failed(String),
    /// The next one stays on UDP.
    NoTcp,
    /// The next one repeats the INVITE with this header of credentials.
    Challenged(String),
}

impl RecorderSession {
    /// The maximum number of sessions during one call.
    pub const MAX_PER_CALL: u8 = 127;

    /// The [`Target::party`] of a call's first session. No other party has it or a higher one.
    pub const FIRST_PARTY: u8 = 128;

    /// Returns whether it is being set up or is established.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        !self.leg.is_leaving()
    }

    /// Marks it for the CANCEL or BYE that it needs.
    pub fn release(&mut self) {
        self.leg.state =
            if self.leg.dialog.is_some() { LegState::Releasing } else { LegState::Canceling };
        self.update = None;
    }
}

impl CallRecord {
    /// Returns the sessions with recorders, oldest first.
    #[must_use]
    pub fn recorder_sessions(&self) -> &[RecorderSession] {
        self.siprec.as_deref().map_or(&[], |siprec| siprec.sessions.as_slice())
    }

    /// Returns the session that has this leg.
    #[must_use]
    pub fn recorder_session(&self, id: LegId) -> Option<&RecorderSession> {
        self.recorder_sessions().iter().find(|session| session.leg.id == id)
    }

    /// Returns whether the call has had a session with a recorder, or needs one.
    #[must_use]
    pub fn uses_siprec(&self) -> bool {
        self.siprec.is_some()
            || self.active_recordings().iter().any(|recording| recording.recorder.is_some())
    }

    /// Adds or replaces a session, and drops those that are no longer needed.
    pub(crate) fn put_recorder_session(&mut self, session: &RecorderSession, at: Millis) {
        let active: Vec<u16> =
            self.active_recordings().iter().map(|recording| recording.number).collect();
        let session = RecorderSession { step: self.step, changed_at: at, ..session.clone() };
        let Siprec { opened, sessions } = &mut **self.siprec.get_or_insert_default();
        match sessions.iter_mut().find(|known| known.leg.id == session.leg.id) {
            Some(known) => *known = session,
            None => {
                *opened = opened.saturating_add(1);
                sessions.push(session);
            }
        }
        let latest = |number: &u16| sessions.iter().rfind(|known| known.recording == *number);
        let kept: Vec<LegId> = active.iter().filter_map(latest).map(|known| known.leg.id).collect();
        let mut excess = sessions.len().saturating_sub(MAX_SESSIONS);
        sessions.retain(|known| {
            let is_recent = excess == 0 && at.since(known.changed_at) < limits::TOMBSTONE_MS;
            let stays = is_recent || known.is_open() || kept.contains(&known.leg.id);
            excess = excess.saturating_sub(usize::from(!stays));
            stays
        });
    }

    /// Releases the open sessions of a call that ends.
    pub(crate) fn release_recorders(&mut self, at: Millis) {
        let step = self.step;
        let sessions = self.siprec.iter_mut().flat_map(|siprec| &mut siprec.sessions);
        for session in sessions.filter(|session| session.is_open()) {
            session.release();
            session.step = step;
            session.changed_at = at;
        }
    }
}
