//! Reads the manifests of recordings.
//!
//! Invariant: no manifest of a removed tenant is returned.

use std::time::Duration;

use holdline_model::recording::{
    CatalogSize, Listing, Manifest, RecordingId, RecordingUsage, Subject,
};
use holdline_model::{ClockReading, Millis, Name};

use crate::tables::{StateError, StateReader};

/// Selects recordings by tenant and date.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordingQuery {
    /// `None` for all tenants.
    pub tenant: Option<Name>,
    /// The earliest start, in UTC.
    pub from: Option<Millis>,
    /// Only recordings that have started before this time.
    pub until: Option<Millis>,
    /// The [`RecordingPage::next`] of the previous page.
    pub after: Option<(Millis, RecordingId)>,
    pub limit: usize,
}

/// One page of recordings, newest first. It may be short, or even empty, without being the last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordingPage {
    pub items: Vec<Manifest>,
    pub next: Option<(Millis, RecordingId)>,
}

impl StateReader {
    /// Returns the manifest of a recording.
    pub fn recording(&self, id: RecordingId) -> Result<Option<Manifest>, StateError> {
        let Some(manifest) = self.keyed::<Manifest>(&id.key())? else { return Ok(None) };
        Ok(self.has_owner(&manifest)?.then_some(manifest))
    }

    /// Returns the recordings of a call or a conference, of any tenant, ordered by number.
    pub fn recordings_of(&self, subject: Subject) -> Result<Vec<Manifest>, StateError> {
        let mut found = Vec::new();
        let mut from = subject.key();
        // Nearly all have one recording or none, so this reads little of the following subjects.
        while let Some((key, manifest)) = self.scan_keyed::<Manifest>(&from, 1)?.pop() {
            if manifest.id.subject != subject {
                break;
            }
            from = [key.as_slice(), &[0]].concat();
            if self.has_owner(&manifest)? {
                found.push(manifest);
            }
        }
        Ok(found)
    }

    /// Returns a page of recordings.
    pub fn recordings(&self, query: &RecordingQuery) -> Result<RecordingPage, StateError> {
        let prefix = match &query.tenant {
            Some(tenant) => {
                Listing::prefix(Some((tenant, self.recording_usage(tenant)?.generation)))
            }
            None => Listing::prefix(None),
        };
        let first = Listing::key(&prefix, query.from.unwrap_or_default(), None);
        let mut end = Listing::key(&prefix, query.until.unwrap_or(Millis(u64::MAX)), None);
        if let Some((created_at, id)) = query.after {
            end = end.min(Listing::key(&prefix, created_at, Some(id)));
        }
        let limit = query.limit.max(1);
        let mut listed = self.scan_keyed_back::<Listing>(&end, limit.saturating_add(1))?;
        listed.retain(|(key, _)| *key >= first);
        let has_more = listed.len() > limit;
        listed.truncate(limit);
        let last = listed.last().map(|(_, listing)| (listing.created_at, listing.id));
        let mut items = Vec::new();
        for (_, listing) in &listed {
            items.extend(self.recording(listing.id)?);
        }
        Ok(RecordingPage { items, next: last.filter(|_| has_more) })
    }

    /// Returns what the recordings of a tenant occupy.
    pub fn recording_usage(&self, tenant: &Name) -> Result<RecordingUsage, StateError> {
        let stored = self.keyed::<RecordingUsage>(tenant.as_bytes())?;
        let none = || RecordingUsage { tenant: tenant.clone(), ..RecordingUsage::default() };
        Ok(stored.unwrap_or_else(none))
    }

    /// Returns whether neither its quota nor the size of the catalog stops a tenant from recording.
    pub fn may_record(&self, tenant: &Name) -> Result<bool, StateError> {
        let usage = self.recording_usage(tenant)?;
        let size: CatalogSize = self.keyed(&[])?.unwrap_or_default();
        Ok(!usage.is_full() && size.has_capacity_for(&usage))
    }

    /// Returns up to `limit` recordings of a tenant that are due for deletion, oldest first: those that
    /// have stopped and are older than `retention`, and all that its name had before a removal. The age
    /// must show on both clocks, so a wrong date deletes nothing.
    pub fn expired_recordings(
        &self,
        tenant: &Name,
        clock: ClockReading,
        retention: Option<Duration>,
        limit: usize,
    ) -> Result<Vec<RecordingId>, StateError> {
        let cutoff = |now: Millis| Millis(retention.map_or(0, |kept| now.since(kept.into())));
        let is_old = |manifest: Manifest| {
            manifest.stopped_at.is_some() && manifest.recording.since < cutoff(clock.now)
        };
        let start = Listing::tenant_prefix(tenant);
        let current = Listing::prefix(Some((tenant, self.recording_usage(tenant)?.generation)));
        let end = Listing::key(&current, cutoff(clock.utc()), None);
        // Most tenants have nothing to delete, which their oldest recording shows.
        if self.scan_keyed::<Listing>(&start, 1)?.iter().all(|(key, _)| *key >= end) {
            return Ok(Vec::new());
        }
        let mut expired = Vec::new();
        for (key, Listing { id, .. }) in self.scan_keyed::<Listing>(&start, limit)? {
            if key < end && self.recording(id)?.is_none_or(is_old) {
                expired.push(id);
            }
        }
        Ok(expired)
    }

    fn has_owner(&self, manifest: &Manifest) -> Result<bool, StateError> {
        Ok(self.recording_usage(&manifest.recording.tenant)?.generation == manifest.generation)
    }
}
