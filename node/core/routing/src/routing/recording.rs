//! Which calls are recorded by configuration (docs/how-to/record-calls.md).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::Name;
use holdline_model::audio::Sound;
use holdline_model::number::{NumberRange, PhoneNumber};
use holdline_model::recording::Channels;

use super::Routing;

/// Whether calls are recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecordingMode {
    #[default]
    Off,
    /// A call that cannot be recorded goes on.
    On,
    /// A call that cannot be recorded is rejected or ended, unless it is an emergency call.
    Required,
}

/// A `recording` table. What a tenant's lacks is taken from the document's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordingPolicy {
    pub mode: Option<RecordingMode>,
    /// The modes of single numbers. The first match applies.
    pub numbers: Vec<(NumberRange, RecordingMode)>,
    pub channels: Option<Channels>,
    /// `Some(None)` switches the announcement off.
    pub announcement: Option<Option<Sound>>,
    pub retention: Option<Duration>,
    pub quota_bytes: Option<u64>,
    /// The trunk of a SIPREC recorder.
    pub recorder: Option<Name>,
}

/// The recording policies of the document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DocumentRecording {
    pub common: RecordingPolicy,
    /// The table of each tenant of the document.
    pub tenants: BTreeMap<Name, RecordingPolicy>,
}

/// The recording policy that applies to one tenant.
#[derive(Clone, Copy, Debug)]
pub struct TenantRecording<'a> {
    own: Option<&'a RecordingPolicy>,
    common: &'a RecordingPolicy,
}

impl RecordingPolicy {
    /// The default of [`Self::retention`].
    pub const RETENTION: Duration = Duration::from_secs(30 * 86_400);
    /// The default of [`Self::quota_bytes`].
    const QUOTA_BYTES: u64 = 10_000_000_000;

    /// Returns `false` if the table makes no call be recorded.
    pub(super) fn records(&self) -> bool {
        let mut modes = self.mode.iter().chain(self.numbers.iter().map(|(_, mode)| mode));
        modes.any(|mode| *mode != RecordingMode::Off)
    }
}

impl<'a> TenantRecording<'a> {
    /// Returns the mode for a party of the tenant: that of one of its `numbers`, or else that of its
    /// `trunk`, or else the tenant's.
    #[must_use]
    pub fn mode(self, numbers: &[PhoneNumber], trunk: Option<RecordingMode>) -> RecordingMode {
        let mut listed = self.tables().flat_map(|table| &table.numbers);
        let of_number = listed.find_map(|(range, mode)| {
            numbers
                .iter()
                .any(|number| (range.first..=range.last).contains(number))
                .then_some(*mode)
        });
        of_number
            .or(trunk)
            .or_else(|| self.tables().find_map(|table| table.mode))
            .unwrap_or_default()
    }

    /// Returns the channels of the recordings that the policy starts.
    #[must_use]
    pub fn channels(self) -> Channels {
        self.tables().find_map(|table| table.channels).unwrap_or_default()
    }

    /// Returns what the parties hear before such a recording.
    #[must_use]
    pub fn announcement(self) -> Option<&'a Sound> {
        self.tables().find_map(|table| table.announcement.as_ref())?.as_ref()
    }

    /// Returns the trunk of the SIPREC recorder that gets those recordings instead of the store.
    #[must_use]
    pub fn recorder(self) -> Option<&'a Name> {
        self.tables().find_map(|table| table.recorder.as_ref())
    }

    /// Returns how long any recording of the tenant is kept.
    #[must_use]
    pub fn retention(self) -> Duration {
        self.tables().find_map(|table| table.retention).unwrap_or(RecordingPolicy::RETENTION)
    }

    /// Returns how much audio the tenant may have in the store.
    #[must_use]
    pub fn quota_bytes(self) -> u64 {
        self.tables().find_map(|table| table.quota_bytes).unwrap_or(RecordingPolicy::QUOTA_BYTES)
    }

    fn tables(self) -> impl Iterator<Item = &'a RecordingPolicy> {
        self.own.into_iter().chain([self.common])
    }
}

impl Routing {
    /// Sets the recording policies of the document and of its tenants.
    #[must_use]
    pub fn with_recording(self, recording: DocumentRecording) -> Self {
        let is_used = recording.common.records()
            || recording.tenants.values().any(RecordingPolicy::records)
            || self.trunks.as_slice().iter().any(|trunk| trunk.policy.recording.is_some());
        Self { recording: Arc::new(recording), has_document_recording: is_used, ..self }
    }

    /// Returns `false` if no call is recorded by configuration.
    #[must_use]
    pub const fn has_recording(&self) -> bool {
        self.has_document_recording || self.rows.with_recording > 0
    }

    /// Returns the recording policy of a tenant.
    #[must_use]
    pub fn recording_of(&self, tenant: &str) -> TenantRecording<'_> {
        let DocumentRecording { common, tenants } = &*self.recording;
        let of_row = || self.rows.get(tenant)?.recording.as_deref();
        let own = tenants.get(tenant).or_else(of_row);
        TenantRecording { own, common }
    }
}
