//! How orders change the recordings of a call or a conference.
//!
//! Invariant: an order affects only the recordings of its own tenant, and its errors reveal no others.

use holdline_types::audio::{MAX_SPEECH_BYTES, Sound};
use serde::{Deserialize, Serialize};

use super::{
    ActiveRecording, MAX_CALL_RECORDINGS, MAX_PAUSES, MAX_STARTED, Pause, RecordingOrder,
    RecordingSettings, RecordingSource,
};
use crate::endpoint::{Dialect, MAX_URL_BYTES};
use crate::{Millis, Name};

/// Why a recording cannot be started or changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RecordingError {
    #[error("no such recording is in progress")]
    NotActive,
    #[error(
        "the configuration has started this recording, so it cannot be stopped: pause it instead"
    )]
    Imposed,
    #[error(
        "the limit of {MAX_CALL_RECORDINGS} recordings at a time or {MAX_STARTED} in all has been reached"
    )]
    TooMany,
    #[error("the recording has reached its limit of {MAX_PAUSES} pauses")]
    TooManyPauses,
    #[error("a URL or the announcement of the recording is too long")]
    Oversized,
}

/// The recordings of a call or a conference that have not stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveRecordings {
    /// Ordered by number. At most [`MAX_CALL_RECORDINGS`] of each tenant, and one by its policy.
    pub active: Vec<ActiveRecording>,
    /// The number of the last recording that was started, or 0.
    pub started: u16,
}

impl ActiveRecordings {
    #[must_use]
    pub fn get(&self, number: u16) -> Option<&ActiveRecording> {
        self.active.iter().find(|recording| recording.number == number)
    }

    /// Adds a recording under the next number, and returns that. A policy's is exempt from the limits,
    /// so that a tenant cannot crowd it out.
    ///
    /// # Errors
    /// [`RecordingError::TooMany`].
    pub fn start(&mut self, recording: ActiveRecording) -> Result<u16, RecordingError> {
        if !recording.is_imposed() {
            self.check_capacity(&recording.tenant)?;
        }
        self.started = self.started.checked_add(1).ok_or(RecordingError::TooMany)?;
        self.active.push(ActiveRecording { number: self.started, ..recording });
        Ok(self.started)
    }

    /// Checks an order of a tenant. Pausing a paused recording, or resuming one in progress, is valid
    /// and has no effect.
    ///
    /// # Errors
    /// The reason why [`Self::apply`] would ignore it.
    pub fn check(&self, tenant: &Name, order: &RecordingOrder) -> Result<(), RecordingError> {
        let selected = || self.active.iter().filter(|recording| recording.obeys(tenant, order));
        match order {
            RecordingOrder::Start { settings, .. } if !settings.is_within_limits() => {
                Err(RecordingError::Oversized)
            }
            RecordingOrder::Start { .. } => self.check_capacity(tenant),
            _ if selected().next().is_none() => Err(RecordingError::NotActive),
            RecordingOrder::Pause { .. } if !selected().all(ActiveRecording::may_pause) => {
                Err(RecordingError::TooManyPauses)
            }
            RecordingOrder::Stop { .. } if selected().all(ActiveRecording::is_imposed) => {
                Err(RecordingError::Imposed)
            }
            RecordingOrder::Pause { .. }
            | RecordingOrder::Resume { .. }
            | RecordingOrder::Stop { .. } => Ok(()),
        }
    }

    /// Carries out an order at `at` on the cluster clock, if it passes [`Self::check`].
    pub fn apply(&mut self, tenant: &Name, order: &RecordingOrder, at: Millis) {
        if self.check(tenant, order).is_err() {
            return;
        }
        if let RecordingOrder::Start { dialect, settings } = order {
            let settings = (**settings).clone();
            let source = RecordingSource::Api;
            _ = self.start(ActiveRecording::new(tenant.clone(), source, *dialect, settings, at));
        }
        self.active.retain_mut(|recording| {
            !recording.obeys(tenant, order) || recording.carry_out(order, at)
        });
    }

    fn check_capacity(&self, tenant: &Name) -> Result<(), RecordingError> {
        let own = self.active.iter().filter(|recording| recording.tenant == *tenant);
        let fits = own.count() < MAX_CALL_RECORDINGS && self.started < MAX_STARTED;
        fits.ok_or(RecordingError::TooMany)
    }
}

impl ActiveRecording {
    /// Returns an optional recording to the store. [`ActiveRecordings::start`] gives it its number.
    #[must_use]
    pub const fn new(
        tenant: Name,
        source: RecordingSource,
        dialect: Dialect,
        settings: RecordingSettings,
        since: Millis,
    ) -> Self {
        Self {
            number: 0,
            tenant,
            source,
            dialect,
            settings,
            recorder: None,
            is_required: false,
            since,
            pauses: Vec::new(),
        }
    }

    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.pauses.last().is_some_and(|pause| pause.until.is_none())
    }

    /// Returns whether it is paused, or has room for a further pause.
    fn may_pause(&self) -> bool {
        self.is_paused() || self.pauses.len() < MAX_PAUSES
    }

    /// Carries out an order that it [obeys](Self::obeys), and returns whether it continues. No order
    /// stops the recording of a policy.
    fn carry_out(&mut self, order: &RecordingOrder, at: Millis) -> bool {
        match order {
            RecordingOrder::Stop { .. } => return self.is_imposed(),
            RecordingOrder::Pause { is_skipped, .. } if !self.is_paused() && self.may_pause() => {
                self.pauses.push(Pause { from: at, until: None, is_skipped: *is_skipped });
            }
            RecordingOrder::Resume { .. } => {
                if let Some(pause) = self.pauses.last_mut() {
                    pause.until = pause.until.or(Some(at.max(pause.from)));
                }
            }
            RecordingOrder::Start { .. } | RecordingOrder::Pause { .. } => {}
        }
        true
    }

    /// Returns whether no order can stop it.
    fn is_imposed(&self) -> bool {
        self.source == RecordingSource::Policy
    }

    /// Returns whether an order of a tenant concerns it.
    fn obeys(&self, tenant: &Name, order: &RecordingOrder) -> bool {
        match order {
            RecordingOrder::Start { .. } => false,
            RecordingOrder::Pause { number, .. }
            | RecordingOrder::Resume { number }
            | RecordingOrder::Stop { number } => {
                self.tenant == *tenant && number.is_none_or(|number| number == self.number)
            }
        }
    }
}

impl RecordingSettings {
    /// Returns whether its URLs and texts are short enough to be stored.
    #[must_use]
    pub fn is_within_limits(&self) -> bool {
        let status = self.callback.iter().map(|callback| &callback.endpoint);
        let mut endpoints = status.chain(&self.transcript_callback);
        let is_short = match &self.announcement {
            Some(Sound::Url(url)) => url.len() <= MAX_URL_BYTES,
            Some(Sound::Speech(speech)) => speech.text.len() <= MAX_SPEECH_BYTES,
            _ => true,
        };
        is_short
            && endpoints.all(|endpoint| endpoint.url.len() <= MAX_URL_BYTES)
            && self.callback.as_ref().is_none_or(|callback| callback.events.len() <= 3)
    }
}
