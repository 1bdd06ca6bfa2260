//! Keeps the manifests of recordings in step with their calls and conferences, and applies
//! `RecordingCommand`.
//!
//! Invariant: a manifest is created only by the entry that starts its recording, so a deleted one never
//! returns.
//!
//! Invariant: a complete manifest gains no audio, and `recording.completed` is reported once.

use holdline_limit::LimitState;
use holdline_model::access::{ApiToken, AuditEvent, AuditKind};
use holdline_model::delivery::Callback;
use holdline_model::event::EventBody;
use holdline_model::recording::{
    ActiveRecording, CatalogSize, DeletedAudio, FullTenant, Listing, MAX_KEY_BYTES, MAX_PARTIES,
    MAX_PER_COMMAND, MAX_RUNS, MAX_TRANSCRIPT_BYTES, Manifest, RecordedCall, RecordingChange,
    RecordingCommand, RecordingEvent, RecordingEventKind, RecordingId, RecordingStatus,
    RecordingUsage, Run, Subject, Unfinished, Written,
};
use holdline_model::{
    CallRecord, Millis, Name, Reply, State, UtcOffset, bounded_number, limits, plain_number,
};

use crate::events::{self, Events};
use crate::outcome::out_of_bounds;
use crate::{Action, ApplyOutcome, LogPosition};

/// What one command has done to the recordings of a call or a conference.
pub(crate) struct Mirrored<'a> {
    pub(crate) subject: Subject,
    pub(crate) before: &'a [ActiveRecording],
    /// Empty if the call or conference has ended.
    pub(crate) after: &'a [ActiveRecording],
    /// Added to [`Manifest::parties`].
    pub(crate) parties: Vec<String>,
    /// The recorded call.
    pub(crate) call: Option<&'a CallRecord>,
    pub(crate) utc_offset: UtcOffset,
    /// On the cluster clock.
    pub(crate) at: Millis,
}

/// Follows a change of a call, which had the recordings `before`.
pub(crate) fn follow_call<S: LimitState>(
    state: &mut S,
    events: &mut Events<'_>,
    before: &[ActiveRecording],
    record: &CallRecord,
    at: Millis,
) -> Result<(), S::Error> {
    let after = record.active_recordings();
    if before.is_empty() && after.is_empty() {
        return Ok(());
    }
    let subject = Subject::Call(record.call);
    let parties = parties_of(record);
    let utc_offset = record.admission.utc_offset;
    let call = Some(record);
    mirror(state, events, &Mirrored { subject, before, after, parties, call, utc_offset, at })
}

/// Creates, updates and stops manifests.
pub(crate) fn mirror<S: LimitState>(
    state: &mut S,
    events: &mut Events<'_>,
    change: &Mirrored<'_>,
) -> Result<(), S::Error> {
    let lacks = |all: &[ActiveRecording], one: &ActiveRecording| {
        all.iter().all(|other| other.number != one.number)
    };
    for old in change.before {
        let id = RecordingId { subject: change.subject, number: old.number };
        let Some(stored) = state.keyed::<Manifest>(&id.key())? else { continue };
        let mut manifest = stored.clone();
        change.add_to(&mut manifest);
        match change.after.iter().find(|new| new.number == old.number) {
            Some(new) => manifest.recording.clone_from(new),
            None => manifest.stopped_at = Some(change.at.max(old.since)),
        }
        // A recorder's audio is not written by any node.
        manifest.is_complete = manifest.stopped_at.is_some() && old.recorder.is_some();
        update(state, events, &stored, manifest, change.at)?;
    }
    for new in change.after.iter().filter(|new| lacks(change.before, new)) {
        create(state, events, change, new)?;
    }
    Ok(())
}

impl Mirrored<'_> {
    /// Adds the parties, and the failure that the call knows of.
    fn add_to(&self, manifest: &mut Manifest) {
        for party in &self.parties {
            if let Err(place) = manifest.parties.binary_search(party)
                && manifest.parties.len() < MAX_PARTIES
            {
                manifest.parties.insert(place, party.clone());
            }
        }
        let number = manifest.id.number;
        let failure = (self.call).and_then(|call| call.recording_failure(number));
        fail(manifest, failure);
    }
}

/// Returns the numbers of everybody who has taken part in a call.
pub(crate) fn parties_of(record: &CallRecord) -> Vec<String> {
    let admission = &record.admission;
    let decision = record.terms().map(|terms| &terms.decision);
    let received =
        decision.into_iter().flat_map(|decision| [&decision.received_from, &decision.received_to]);
    let charged = record.charged().iter().map(|party| party.charge.to.as_str());
    let programmed =
        record.program.iter().flat_map(|program| [program.from.as_str(), program.to.as_str()]);
    let number_of = |party: &str| bounded_number(&plain_number(party)).into_owned();
    [admission.from.as_str(), admission.to.as_str()]
        .into_iter()
        .chain(received.filter_map(|uri| uri.as_deref()))
        .chain(charged)
        .chain(programmed)
        .map(number_of)
        .collect()
}

fn create<S: LimitState>(
    state: &mut S,
    events: &mut Events<'_>,
    change: &Mirrored<'_>,
    recording: &ActiveRecording,
) -> Result<(), S::Error> {
    let tenant = &recording.tenant;
    if !state.limits(|table| table.tenants().has(tenant))? {
        return Ok(());
    }
    let usage = usage_of(state, tenant)?;
    let mut manifest = Manifest {
        id: RecordingId { subject: change.subject, number: recording.number },
        recording: recording.clone(),
        created_at: change.utc_offset.to_utc(recording.since),
        stopped_at: None,
        is_complete: false,
        runs: Vec::new(),
        failure: None,
        transcript: None,
        generation: usage.generation,
        call: change.call.map(|record| recorded_call(record, tenant)),
        parties: Vec::new(),
    };
    change.add_to(&mut manifest);
    let size: CatalogSize = state.keyed(&[])?.unwrap_or_default();
    if usage.is_full() || !size.has_capacity_for(&usage) {
        // A recorder gets its audio all the same.
        if recording.recorder.is_some() {
            return Ok(());
        }
        manifest.stopped_at = Some(change.at);
        manifest.is_complete = true;
        let cause = if usage.is_full() {
            "the tenant's recordings have reached their quota"
        } else {
            "the cluster has reached its maximum number of recordings"
        };
        fail(&mut manifest, Some(cause));
        return report(state, events, &manifest, RecordingEventKind::Completed, change.at);
    }
    let Manifest { id, generation, created_at, .. } = manifest;
    for key in Listing::keys(&manifest) {
        state.put_keyed(&key, &Listing { id, generation, created_at })?;
    }
    change_usage(state, tenant, |usage| {
        usage.manifests += 1;
        usage.catalog_entries = usage.catalog_entries.saturating_add(manifest.catalog_entries());
        usage.bytes = usage.bytes.saturating_add(manifest.counted_bytes());
    })?;
    state.put_keyed(&id.key(), &manifest)?;
    report(state, events, &manifest, RecordingEventKind::Started, change.at)
}

fn recorded_call(record: &CallRecord, tenant: &Name) -> RecordedCall {
    let program = record.program.as_deref().filter(|program| program.tenant == *tenant);
    let (from, to) = program.map_or_else(
        || events::parties(record),
        |program| (program.from.clone(), program.to.clone()),
    );
    RecordedCall {
        from: holdline_model::bounded(&from).into_owned(),
        to: holdline_model::bounded(&to).into_owned(),
        origin: program.map_or(holdline_model::program::Origin::Inbound, |program| program.origin),
    }
}

/// Stores a changed manifest, and whatever follows from the change.
fn update<S: LimitState>(
    state: &mut S,
    events: &mut Events<'_>,
    stored: &Manifest,
    mut manifest: Manifest,
    at: Millis,
) -> Result<(), S::Error> {
    if manifest == *stored {
        return Ok(());
    }
    let key = manifest.id.key();
    let completes = manifest.is_complete && !stored.is_complete;
    if completes && manifest.duration().is_zero() {
        manifest.recording.settings.transcribes = false;
    }
    match (stored.is_unfinished(), manifest.is_unfinished()) {
        (false, true) => state.put_keyed(&key, &Unfinished(manifest.id))?,
        (true, false) => state.delete_keyed::<Unfinished>(&key)?,
        (false, false) | (true, true) => {}
    }
    let added = manifest.counted_bytes().saturating_sub(stored.counted_bytes());
    if added > 0 || manifest.catalog_entries() != stored.catalog_entries() {
        change_usage(state, &manifest.recording.tenant, |usage| {
            let others = usage.catalog_entries.saturating_sub(stored.catalog_entries());
            usage.catalog_entries = others.saturating_add(manifest.catalog_entries());
            if usage.generation == manifest.generation {
                usage.bytes = usage.bytes.saturating_add(added);
            }
        })?;
    }
    state.put_keyed(&key, &manifest)?;
    if completes {
        report(state, events, &manifest, RecordingEventKind::Completed, at)?;
    }
    if manifest.transcript.is_some() && stored.transcript.is_none() {
        report(state, events, &manifest, RecordingEventKind::Transcribed, at)?;
    }
    Ok(())
}

fn report<S: LimitState>(
    state: &mut S,
    events: &mut Events<'_>,
    manifest: &Manifest,
    kind: RecordingEventKind,
    at: Millis,
) -> Result<(), S::Error> {
    let ActiveRecording { tenant, source, dialect, settings, since, .. } = &manifest.recording;
    // A later tenant with that name must not get the event.
    if usage_of(state, tenant)?.generation != manifest.generation {
        return Ok(());
    }
    let status = match kind {
        RecordingEventKind::Started => RecordingStatus::InProgress,
        RecordingEventKind::Completed | RecordingEventKind::Transcribed => manifest.status(),
    };
    let (failure, endpoint) = if kind == RecordingEventKind::Transcribed {
        (manifest.transcript.clone().and_then(Result::err), settings.transcript_callback.clone())
    } else {
        let wanted = settings.callback.as_ref().filter(|wanted| wanted.events.contains(&status));
        (manifest.failure.clone(), wanted.map(|wanted| wanted.endpoint.clone()))
    };
    let body = RecordingEvent {
        id: manifest.id,
        kind,
        status,
        source: *source,
        channels: settings.channels,
        created_at: manifest.created_at,
        duration_ms: Millis::from(manifest.duration()).0,
        call: manifest.call.clone(),
        failure,
        transcript: None,
    };
    let utc = UtcOffset::between(*since, manifest.created_at).to_utc(at);
    let published = EventBody::Recording(Box::new(body.clone()));
    let mut event = events.publish(state, at, utc, tenant.clone(), published)?;
    let Some(endpoint) = endpoint else { return Ok(()) };
    let transcript = manifest.transcript.clone().and_then(Result::ok);
    event.body = EventBody::Recording(Box::new(RecordingEvent { transcript, ..body }));
    events.call_back(state, &event, at, Callback { endpoint, dialect: *dialect, sequence: 0 })
}

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &RecordingCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    if !is_within_bounds(&command.change) {
        return Ok(Err(out_of_bounds("size of a change to recordings")));
    }
    let at = command.at;
    let events = &mut Events::new(position, actions);
    match &command.change {
        RecordingChange::Written(reports) => {
            for written in reports {
                add_written(state, events, written, at)?;
            }
        }
        RecordingChange::Complete(ids) => {
            for id in ids {
                edit(state, events, *id, at, |manifest| {
                    manifest.is_complete |= manifest.stopped_at.is_some();
                })?;
            }
        }
        RecordingChange::Transcribed(id, outcome) => edit(state, events, *id, at, |manifest| {
            if manifest.is_complete && manifest.awaits_transcript() {
                manifest.transcript = Some(match outcome {
                    Ok(text) => Ok(cut(text, MAX_TRANSCRIPT_BYTES)),
                    Err(cause) => Err(cut(cause, limits::MAX_CAUSE_BYTES)),
                });
            }
        })?,
        RecordingChange::DeleteTranscript(id) => edit(state, events, *id, at, |manifest| {
            if manifest.transcript.take().is_some() {
                manifest.recording.settings.transcribes = false;
            }
        })?,
        RecordingChange::Delete(ids) => {
            for id in ids {
                delete(state, *id)?;
            }
        }
        RecordingChange::Purged(tombstones) => {
            for purged in tombstones {
                if state.keyed::<DeletedAudio>(&purged.key())?.as_ref() == Some(purged) {
                    state.delete_keyed::<DeletedAudio>(&purged.key())?;
                    resize_catalog(state, 1, 0)?;
                }
            }
        }
        RecordingChange::SetQuotas(quotas) => {
            for (tenant, quota) in quotas {
                change_usage(state, tenant, |usage| usage.quota_bytes = *quota)?;
            }
        }
        RecordingChange::Played(id) => audit_playback(state, *id, at)?,
    }
    Ok(Ok(Reply::At(position.index)))
}

fn is_within_bounds(change: &RecordingChange) -> bool {
    match change {
        RecordingChange::Written(reports) => {
            let mut runs = reports.iter().filter_map(|written| written.run.as_ref());
            reports.len() <= MAX_PER_COMMAND && runs.all(|run| run.key.len() <= MAX_KEY_BYTES)
        }
        RecordingChange::Complete(ids) | RecordingChange::Delete(ids) => {
            ids.len() <= MAX_PER_COMMAND
        }
        RecordingChange::Purged(tombstones) => tombstones.len() <= MAX_PER_COMMAND,
        RecordingChange::SetQuotas(quotas) => quotas.len() <= MAX_PER_COMMAND,
        RecordingChange::Transcribed(..)
        | RecordingChange::DeleteTranscript(_)
        | RecordingChange::Played(_) => true,
    }
}

fn audit_playback<S: State>(state: &mut S, id: RecordingId, at: Millis) -> Result<(), S::Error> {
    let Some(manifest) = state.keyed::<Manifest>(&id.key())? else { return Ok(()) };
    let event = AuditEvent {
        kind: AuditKind::Read,
        at: UtcOffset::between(manifest.recording.since, manifest.created_at).to_utc(at),
        actor: ApiToken::CLUSTER.to_owned(),
        tenant: manifest.recording.tenant.to_string(),
        action: format!("GET /v1/recordings/{id}/audio"),
        status: Some(200),
        count: 1,
        details: vec!["played to a call".to_owned()],
        ..AuditEvent::default()
    };
    crate::audit::add(state, event, at)
}

/// Changes a manifest, if it exists.
fn edit<S: LimitState>(
    state: &mut S,
    events: &mut Events<'_>,
    id: RecordingId,
    at: Millis,
    change: impl FnOnce(&mut Manifest),
) -> Result<(), S::Error> {
    let Some(stored) = state.keyed::<Manifest>(&id.key())? else { return Ok(()) };
    let mut manifest = stored.clone();
    change(&mut manifest);
    update(state, events, &stored, manifest, at)
}

fn add_written<S: LimitState>(
    state: &mut S,
    events: &mut Events<'_>,
    written: &Written,
    at: Millis,
) -> Result<(), S::Error> {
    let mut exists = false;
    edit(state, events, written.id, at, |manifest| {
        exists = true;
        if let Some(run) = &written.run {
            add_run(manifest, run);
        }
        if !manifest.is_complete {
            fail(manifest, written.failure.as_deref());
            manifest.is_complete = written.is_last && manifest.stopped_at.is_some();
        }
    })?;
    match &written.run {
        Some(run) if !exists => bury(state, written.id, run),
        Some(_) | None => Ok(()),
    }
}

/// Adds or lengthens a run, unless the manifest is complete or full.
fn add_run(manifest: &mut Manifest, run: &Run) {
    let is_open = !manifest.is_complete;
    if let Some(known) = manifest.runs.iter_mut().find(|known| known.id == run.id) {
        if is_open {
            known.length_ms = known.length_ms.max(run.length_ms);
        }
        return;
    }
    let count = manifest.runs.len();
    let is_accepted = is_open && count < MAX_RUNS;
    if is_open && !is_accepted {
        fail(manifest, Some("the recording was interrupted too often"));
    }
    // A rejected run's place must still be known, so that its objects are deleted with the others.
    let is_new_place = manifest.runs.iter().all(|known| known.place != run.place);
    if is_accepted || (is_new_place && count < MAX_RUNS + limits::MAX_ROSTER) {
        let length_ms = if is_accepted { run.length_ms } else { 0 };
        let index = manifest.runs.partition_point(|known| known.from <= run.from);
        manifest.runs.insert(index, Run { length_ms, ..run.clone() });
    }
}

/// Keeps the first cause of missing audio.
fn fail(manifest: &mut Manifest, cause: Option<&str>) {
    if manifest.failure.is_none() {
        manifest.failure = cause.map(|cause| cut(cause, limits::MAX_CAUSE_BYTES));
    }
}

fn cut(text: &str, max_bytes: usize) -> String {
    text.split_at(text.floor_char_boundary(max_bytes)).0.to_owned()
}

/// Deletes a manifest, and with it the keys of its audio, if it has stopped or its tenant was removed.
pub(crate) fn delete<S: State>(state: &mut S, id: RecordingId) -> Result<(), S::Error> {
    let key = id.key();
    let Some(manifest) = state.keyed::<Manifest>(&key)? else { return Ok(()) };
    let tenant = &manifest.recording.tenant;
    let is_current = usage_of(state, tenant)?.generation == manifest.generation;
    if is_current && manifest.stopped_at.is_none() {
        return Ok(());
    }
    state.delete_keyed::<Manifest>(&key)?;
    if manifest.is_unfinished() {
        state.delete_keyed::<Unfinished>(&key)?;
    }
    for listing in Listing::keys(&manifest) {
        state.delete_keyed::<Listing>(&listing)?;
    }
    for run in &manifest.runs {
        bury(state, id, run)?;
    }
    change_usage(state, tenant, |usage| {
        debug_assert!(usage.manifests > 0, "{id} was counted");
        usage.manifests = usage.manifests.saturating_sub(1);
        usage.catalog_entries = usage.catalog_entries.saturating_sub(manifest.catalog_entries());
        if is_current {
            usage.bytes = usage.bytes.saturating_sub(manifest.counted_bytes());
        }
    })
}

/// Leaves a tombstone for the place of a run whose manifest is gone.
fn bury<S: State>(state: &mut S, id: RecordingId, run: &Run) -> Result<(), S::Error> {
    let mut deleted = DeletedAudio { place: run.place.clone(), id, version: 0 };
    let key = deleted.key();
    match state.keyed::<DeletedAudio>(&key)? {
        Some(earlier) => deleted.version = earlier.version.wrapping_add(1),
        None => resize_catalog(state, 0, 1)?,
    }
    state.put_keyed(&key, &deleted)
}

fn resize_catalog<S: State>(state: &mut S, removed: u32, added: u32) -> Result<(), S::Error> {
    if removed == added {
        return Ok(());
    }
    let CatalogSize(before) = state.keyed(&[])?.unwrap_or_default();
    state.put_keyed(&[], &CatalogSize(before.saturating_sub(removed).saturating_add(added)))
}

/// Disowns the recordings of a tenant that no longer exists. There may be millions, so the leader
/// deletes them later.
pub(crate) fn follow_tenant<S: LimitState>(state: &mut S, tenant: &Name) -> Result<(), S::Error> {
    if state.limits(|table| table.tenants().has(tenant))? {
        return Ok(());
    }
    change_usage(state, tenant, |usage| {
        usage.generation = usage.generation.saturating_add(1);
        usage.bytes = 0;
        usage.quota_bytes = None;
    })
}

fn usage_of<S: State>(state: &S, tenant: &Name) -> Result<RecordingUsage, S::Error> {
    let stored = state.keyed::<RecordingUsage>(tenant.as_bytes())?;
    let none = || RecordingUsage { tenant: tenant.clone(), ..RecordingUsage::default() };
    Ok(stored.unwrap_or_else(none))
}

/// Changes a tenant's usage. It is stored only while it counts any manifests.
fn change_usage<S: State>(
    state: &mut S,
    tenant: &Name,
    change: impl FnOnce(&mut RecordingUsage),
) -> Result<(), S::Error> {
    let key = tenant.as_bytes();
    let before = usage_of(state, tenant)?;
    let mut usage = before.clone();
    change(&mut usage);
    resize_catalog(state, before.catalog_entries, usage.catalog_entries)?;
    match (before.is_full(), usage.manifests > 0 && usage.is_full()) {
        (false, true) => state.put_keyed(key, &FullTenant(tenant.clone()))?,
        (true, false) => state.delete_keyed::<FullTenant>(key)?,
        (false, false) | (true, true) => {}
    }
    match (before.manifests, usage.manifests) {
        (0, 0) => Ok(()),
        (_, 0) => state.delete_keyed::<RecordingUsage>(key),
        (_, _) => state.put_keyed(key, &usage),
    }
}
