//! `AlarmCommand`: raises, acknowledges, silences and clears alarms, and advances the receivers'
//! cursors.
//!
//! Invariant: only one review per revision takes effect. The others get `Reply::Count(0)`.
//!
//! Invariant: the entry that changes an alarm also writes its event.

use holdline_model::alarm::{
    Alarm, AlarmCommand, AlarmEvent, AlarmReview, AlarmStep, AlarmTable, Finding, OperatorNote,
    ReceiverCursor, Silence,
};
use holdline_model::{Millis, Rejection, Reply, State};

use crate::events::Events;
use crate::{Action, ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    command: &AlarmCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let mut table: AlarmTable = state.keyed(&[])?.unwrap_or_default();
    if let Some(what) = out_of_bounds(&table, command) {
        return Ok(Err(Rejection::OutOfBounds { what: what.to_owned() }));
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
        AlarmCommand::Delivered { receiver, up_to } => {
            if let Some(cursor) = table.receivers.get_mut(receiver) {
                cursor.delivered = cursor.delivered.max(*up_to).min(table.last_event);
            }
        }
    }
    state.put_keyed(&[], &table)?;
    Ok(Ok(Reply::At(position.index)))
}

fn review<S: State>(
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
    table.receivers.retain(|name, _| review.receivers.contains(name));
    for name in &review.receivers {
        table.receivers.entry(name.clone()).or_insert_with(|| ReceiverCursor {
            delivered: table.last_event.saturating_sub(AlarmTable::MAX_EVENTS),
            dropped: 0,
            added_after: table.last_event,
            inherited: table.active.iter().map(|alarm| alarm.id).collect(),
        });
    }
    let (ended, active): (Vec<_>, Vec<_>) =
        table.active.drain(..).partition(|alarm| review.end.contains(&alarm.finding.key));
    table.active = active;
    for alarm in ended {
        let alarm = Alarm { ended_at: Some(at.max(alarm.began_at)), ..alarm };
        events.alarm(state, &alarm)?;
        append(state, table, at, AlarmStep::Ended, alarm)?;
    }
    for finding in &review.begin {
        if table.find(&finding.key).is_none() && table.has_room(&finding.key.kind) {
            table.last_alarm += 1;
            let alarm = Alarm {
                id: table.last_alarm,
                finding: finding.clone(),
                began_at: at,
                ended_at: None,
                acknowledged: None,
                is_announced: false,
            };
            events.alarm(state, &alarm)?;
            table.active.push(alarm);
        }
    }
    announce(state, table, at)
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
    table.last_event += 1;
    let seq = table.last_event;
    state.put_keyed(&seq.to_be_bytes(), &AlarmEvent { seq, at, step, alarm })?;
    let key = seq.saturating_sub(AlarmTable::MAX_EVENTS).to_be_bytes();
    let Some(oldest) = state.keyed::<AlarmEvent>(&key)? else { return Ok(()) };
    for cursor in table.receivers.values_mut() {
        cursor.dropped += u64::from(cursor.is_owed(&oldest));
        cursor.delivered = cursor.delivered.max(oldest.seq);
    }
    state.delete_keyed::<AlarmEvent>(&key)
}

/// Returns the ID of the existing silence with the same matcher.
fn replaced(table: &AlarmTable, silence: &Silence) -> Option<u64> {
    table.silences.iter().find(|(_, other)| other.matcher == silence.matcher).map(|(id, _)| *id)
}

fn out_of_bounds(table: &AlarmTable, command: &AlarmCommand) -> Option<&'static str> {
    let is_long = |text: &str| text.len() > AlarmTable::MAX_TEXT_BYTES;
    let of_note = |note: &OperatorNote| is_long(&note.by) || is_long(&note.comment);
    let of_finding = |Finding { key, cause, next_step, .. }: &Finding| {
        [&key.kind, &key.subject, cause, next_step].iter().any(|text| is_long(text))
    };
    let has_long_text = match command {
        AlarmCommand::Review(review) if review.receivers.len() > AlarmTable::MAX_RECEIVERS => {
            return Some("the number of receivers");
        }
        AlarmCommand::Silence(silence)
            if table.silences.len() >= AlarmTable::MAX_SILENCES
                && replaced(table, silence).is_none() =>
        {
            return Some("the number of silences");
        }
        AlarmCommand::Review(review) => review.begin.iter().any(of_finding),
        AlarmCommand::Acknowledge { note, .. } => of_note(note),
        AlarmCommand::Silence(Silence { matcher, note, .. }) => {
            of_note(note) || matcher.kind.iter().chain(&matcher.subject).any(|text| is_long(text))
        }
        AlarmCommand::Unsilence { .. } | AlarmCommand::Delivered { .. } => false,
    };
    has_long_text.then_some("the length of a text")
}

/// How far in the future a silence may have been set before it is dropped.
const SILENCE_AHEAD_MS: u64 = 60_000;
