//! `AlarmCommand`: raises, acknowledges, silences and clears alarms, and advances the receivers'
//! cursors.
//!
//! Invariant: only one review per revision takes effect. The others get `Reply::Count(0)`.
//!
//! Invariant: the entry that changes an alarm also writes its event.

use holdline_limit::LimitState;
use holdline_model::alarm::{
    Alarm, AlarmCommand, AlarmEvent, AlarmKey, AlarmReview, AlarmScope, AlarmStep, AlarmTable,
    Finding, OperatorNote, ReceiverCursor, Silence,
};
use holdline_model::{Millis, Rejection, Reply, State};

use crate::events::Events;
use crate::outcome::over_limit;
use crate::{Action, ApplyOutcome, LogPosition};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &AlarmCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let mut table: AlarmTable = state.keyed(&[])?.unwrap_or_default();
    if let Some(rejection) = exceeded_limit(&table, command) {
        return Ok(Err(rejection));
    }
    match command {
        AlarmCommand::Review(late) if late.revision != table.revision => {
            return Ok(Ok(Reply::Count(0)));
        }
        AlarmCommand::Review(decided) => {
            review(state, &mut table, decided, &mut Events::new(position, actions))?;
        }
        AlarmCommand::Acknowledge { id, note } => {
            let open = table
                .active
                .iter_mut()
                .find(|alarm| alarm.id == *id && alarm.acknowledged.is_none());
            if let Some(alarm) = open {
                alarm.acknowledged = Some(note.clone());
                let alarm = alarm.clone();
                append(state, &mut table, note.at, AlarmStep::Acknowledged, alarm)?;
            }
        }
        AlarmCommand::Silence(silence) => {
            let id = replaced(&table, silence).unwrap_or(table.last_silence + 1);
            table.last_silence = table.last_silence.max(id);
            table.silences.insert(id, silence.clone());
        }
        AlarmCommand::Unsilence { id, at } => {
            table.silences.remove(id);
            announce(state, &mut table, *at)?;
        }
        AlarmCommand::Delivered { receiver, scope, up_to } => {
            let log = table.log_mut(*scope);
            if let Some(cursor) = log.receivers.get_mut(receiver) {
                cursor.delivered = cursor.delivered.max(*up_to).min(log.last_event);
            }
        }
    }
    state.put_keyed(&[], &table)?;
    Ok(Ok(Reply::At(position.index)))
}

fn review<S: LimitState>(
    state: &mut S,
    table: &mut AlarmTable,
    review: &AlarmReview,
    events: &mut Events<'_>,
) -> Result<(), S::Error> {
    let at = review.at;
    table.revision += 1;
    // A silence that was set while the clocks were ahead would otherwise last until that date.
    table
        .silences
        .retain(|_, silence| silence.until > at && silence.note.at.since(at) < SILENCE_AHEAD_MS);
    set_receivers(table, review);
    for key in &review.end {
        if let Some(alarm) = remove(state, table, key)? {
            let alarm = Alarm { ended_at: Some(at.max(alarm.began_at)), ..alarm };
            events.alarm(state, &alarm)?;
            append(state, table, at, AlarmStep::Ended, alarm)?;
        }
    }
    for finding in &review.begin {
        let key = &finding.key;
        let known = match key.scope() {
            AlarmScope::Platform => table.find(key).cloned(),
            AlarmScope::Customers => state.keyed::<Alarm>(key.path().as_bytes())?,
        };
        let mut alarm = match known {
            Some(alarm) => alarm,
            None if table.has_room(key) => {
                let alarm = insert(table, finding, at);
                events.alarm(state, &alarm)?;
                alarm
            }
            None => continue,
        };
        // There are too many alerts for `announce` to look at them all, so the leader names them.
        if key.scope() == AlarmScope::Customers {
            if !alarm.is_announced && table.silenced_until(key).is_none() {
                alarm.is_announced = true;
                append(state, table, at, AlarmStep::Began, alarm.clone())?;
            }
            state.put_keyed(key.path().as_bytes(), &alarm)?;
        }
    }
    announce(state, table, at)
}

/// Adds and removes cursors. A new receiver is owed the active alarms, but only later alerts.
fn set_receivers(table: &mut AlarmTable, review: &AlarmReview) {
    let AlarmTable { active, platform, customers, .. } = table;
    platform.receivers.retain(|name, _| review.receivers.contains(name));
    customers.receivers.retain(|name, _| review.receivers.contains(name));
    for name in &review.receivers {
        platform.receivers.entry(name.clone()).or_insert_with(|| ReceiverCursor {
            delivered: platform.last_event.saturating_sub(AlarmScope::Platform.max_events()),
            dropped: 0,
            added_after: platform.last_event,
            inherited: active.iter().map(|alarm| alarm.id).collect(),
        });
        customers.receivers.entry(name.clone()).or_insert_with(|| ReceiverCursor {
            delivered: customers.last_event,
            added_after: customers.last_event,
            ..ReceiverCursor::default()
        });
    }
}

/// Adds a new alarm to the table, or counts a new alert, which the caller then stores.
fn insert(table: &mut AlarmTable, finding: &Finding, at: Millis) -> Alarm {
    table.last_alarm += 1;
    let alarm = Alarm {
        id: table.last_alarm,
        finding: finding.clone(),
        began_at: at,
        ended_at: None,
        acknowledged: None,
        is_announced: false,
    };
    match finding.key.scope() {
        AlarmScope::Platform => table.active.push(alarm.clone()),
        AlarmScope::Customers => {
            *table.open_alerts.entry(finding.key.kind.clone()).or_default() += 1;
        }
    }
    alarm
}

/// Removes and returns an active alarm or an open alert.
fn remove<S: State>(
    state: &mut S,
    table: &mut AlarmTable,
    key: &AlarmKey,
) -> Result<Option<Alarm>, S::Error> {
    if key.scope() == AlarmScope::Platform {
        let position = table.active.iter().position(|alarm| alarm.finding.key == *key);
        return Ok(position.map(|position| table.active.remove(position)));
    }
    let path = key.path();
    let Some(alert) = state.keyed::<Alarm>(path.as_bytes())? else { return Ok(None) };
    state.delete_keyed::<Alarm>(path.as_bytes())?;
    let open = table.open_alerts.remove(&key.kind).unwrap_or(0);
    debug_assert!(open > 0, "{path} was not counted");
    table.open_alerts.extend((open > 1).then(|| (key.kind.clone(), open - 1)));
    Ok(Some(alert))
}

/// Writes the `Began` event of every active alarm that has none yet and is not silenced.
fn announce<S: State>(state: &mut S, table: &mut AlarmTable, at: Millis) -> Result<(), S::Error> {
    for mut alarm in std::mem::take(&mut table.active) {
        if !alarm.is_announced && table.silenced_until(&alarm.finding.key).is_none() {
            alarm.is_announced = true;
            append(state, table, at, AlarmStep::Began, alarm.clone())?;
        }
        table.active.push(alarm);
    }
    Ok(())
}

/// Appends an event, and drops the oldest one if the history is full.
fn append<S: State>(
    state: &mut S,
    table: &mut AlarmTable,
    at: Millis,
    step: AlarmStep,
    alarm: Alarm,
) -> Result<(), S::Error> {
    let scope = alarm.finding.key.scope();
    let log = table.log_mut(scope);
    log.last_event += 1;
    let seq = log.last_event;
    state.put_keyed(&scope.event_key(seq), &AlarmEvent { seq, at, step, alarm })?;
    let key = scope.event_key(seq.saturating_sub(scope.max_events()));
    let Some(oldest) = state.keyed::<AlarmEvent>(&key)? else { return Ok(()) };
    for cursor in log.receivers.values_mut() {
        cursor.dropped += u64::from(cursor.is_owed(&oldest));
        cursor.delivered = cursor.delivered.max(oldest.seq);
    }
    state.delete_keyed::<AlarmEvent>(&key)
}

/// Returns the ID of the existing silence with the same matcher.
fn replaced(table: &AlarmTable, silence: &Silence) -> Option<u64> {
    table.silences.iter().find(|(_, other)| other.matcher == silence.matcher).map(|(id, _)| *id)
}

fn exceeded_limit(table: &AlarmTable, command: &AlarmCommand) -> Option<Rejection> {
    let is_long = |text: &str| text.len() > AlarmTable::MAX_TEXT_BYTES;
    let of_note = |note: &OperatorNote| is_long(&note.by) || is_long(&note.comment);
    let of_finding = |Finding { key, cause, next_step, .. }: &Finding| {
        [&key.kind, &key.subject, cause, next_step].iter().any(|text| is_long(text))
    };
    let has_long_text = match command {
        AlarmCommand::Review(review) if review.receivers.len() > AlarmTable::MAX_RECEIVERS => {
            return Some(over_limit(AlarmTable::MAX_RECEIVERS, "alarm receivers"));
        }
        AlarmCommand::Silence(silence)
            if table.silences.len() >= AlarmTable::MAX_SILENCES
                && replaced(table, silence).is_none() =>
        {
            return Some(over_limit(AlarmTable::MAX_SILENCES, "silences"));
        }
        AlarmCommand::Review(review) => review.begin.iter().any(of_finding),
        AlarmCommand::Acknowledge { note, .. } => of_note(note),
        AlarmCommand::Silence(Silence { matcher, note, .. }) => {
            of_note(note) || matcher.kind.iter().chain(&matcher.subject).any(|text| is_long(text))
        }
        AlarmCommand::Unsilence { .. } | AlarmCommand::Delivered { .. } => false,
    };
    has_long_text.then(|| over_limit(AlarmTable::MAX_TEXT_BYTES, "bytes in a text of an alarm"))
}

/// How far in the future a silence may have been set before it is dropped.
const SILENCE_AHEAD_MS: u64 = 60_000;
