//! Conferences, and their participants' seats.

use std::assert_matches;
use std::sync::Arc;

use holdline_model::audio::{AudioEvent, AudioReport, PlaybackId};
use holdline_model::conference::*;
use holdline_model::delivery::Delivery;
use holdline_model::event::EventBody;
use holdline_model::media::{MediaReport, MediaReports, MediaState, Observed};
use holdline_model::program::{Dialect, Endpoint, HttpMethod, Instructions, Origin, Verb};
use holdline_model::recording::{Manifest, RecordingSettings};
use holdline_model::{ClockReading, HangupBy, Keyed, Rejection, Script, ScriptStep, State as _};
use proptest::prelude::*;

use super::calls::{answer, end};
use super::*;
use crate::conference::{follow_call, follow_tenant, step_of};
use crate::events::Events;

const NOW: Millis = Millis(5_000);

const fn call(nonce: u64) -> CallId {
    CallId { nonce, ..CALL }
}

fn room() -> JoinSettings {
    JoinSettings::new("room".to_owned())
}

fn clock(now: Millis) -> ClockReading {
    ClockReading { now, ..ClockReading::default() }
}

fn endpoint() -> Endpoint {
    Endpoint { url: "https://h/".to_owned(), method: HttpMethod::Post }
}

impl Cluster {
    /// Returns a cluster with the answered calls 0 to `count - 1`.
    fn with_callers(count: u64) -> Self {
        let mut cluster = Self::new();
        for nonce in 0..count {
            let CallChange::Admit(mut admit) = admit() else { panic!("not an admission") };
            admit.call_id = format!("caller-{nonce}");
            admit.branch = format!("z9hG4bK{nonce}");
            cluster.run(&call_command(call(nonce), 1, 1, 2_000, CallChange::Admit(admit)));
            cluster.run(&call_command(call(nonce), 1, 2, 3_000, answer()));
        }
        cluster
    }

    /// Brings an active call to a new `Conference` step, or away from one. The engine's tests cover the
    /// changes that do so.
    fn move_script(&mut self, nonce: u64, tenant: &str, join: Option<JoinSettings>) {
        let mut record = self.state.calls[&call(nonce)].clone();
        if record.end.is_some() {
            return;
        }
        self.index += 1;
        let before = step_of(&record);
        let mut program = super::joining::program(Origin::Inbound);
        program.tenant = tenant.into();
        program.script =
            Script::new(Instructions::Verbs(join.map(Verb::from).into_iter().collect()));
        let number = self.index as u16;
        program.script.step = ScriptStep::Conferring { number, conference: None, since: NOW };
        record.program = Some(program);
        record.media = Some(Arc::new(super::media::media(&[])));
        let position = LogPosition { index: self.index, position: 0 };
        let mut events = Events::new(position, &mut self.actions);
        follow_call(&mut self.state, &mut events, before, &mut record, NOW).unwrap();
        self.state.calls.insert(record.call, record);
    }

    pub(super) fn enter(&mut self, nonce: u64, join: JoinSettings) {
        self.move_script(nonce, "acme", Some(join));
    }

    fn hang_up_caller(&mut self, nonce: u64) {
        let step = self.state.calls[&call(nonce)].step.0 + 1;
        self.run(&call_command(call(nonce), 1, step, NOW.0, end(HangupBy::Caller)));
    }

    fn confer(&mut self, command: ConferenceCommand) -> Result<(), Rejection> {
        self.run(&Command::Conference(Box::new(command))).entry().unwrap().map(drop)
    }

    fn order_room(&mut self, id: ConferenceId, order: ConferenceOrder) -> Result<(), Rejection> {
        self.confer(ConferenceCommand::Order {
            tenant: "acme".into(),
            id,
            order,
            clock: clock(NOW),
        })
    }

    fn create_room(&mut self, nonce: u64) -> ConferenceId {
        let id = ConferenceId { call: call(nonce), number: 0 };
        let settings = room().new_conference(Dialect::Json);
        let tenant = "acme".into();
        self.confer(ConferenceCommand::Create { tenant, id, settings, clock: clock(NOW) }).unwrap();
        id
    }

    fn every<R: Keyed>(&self) -> Vec<R> {
        let records = self.state.scan_keyed::<R>(&[], usize::MAX).unwrap();
        records.into_iter().map(|(_, record)| record).collect()
    }

    fn only_room(&self) -> Conference {
        let mut all = self.every::<Conference>();
        assert_eq!(all.len(), 1);
        all.remove(0)
    }

    fn media_of(&self, nonce: u64) -> MediaState {
        self.state.keyed(&MediaState::key(call(nonce))).unwrap().unwrap_or_default()
    }

    /// Returns the causes of a call's `ConferenceLeft` events.
    fn exits(&self, nonce: u64) -> Vec<Option<String>> {
        let cause = |(_, event): (u32, AudioEvent)| {
            if let AudioEvent::ConferenceLeft { cause, .. } = event { Some(cause) } else { None }
        };
        self.media_of(nonce).audio.events.into_iter().filter_map(cause).collect()
    }

    fn end_playback(&mut self, nonce: u64, id: PlaybackId, cause: Option<String>) {
        let number = self.media_of(nonce).audio.last_number() + 1;
        let report = AudioReport::Event { number, event: AudioEvent::PlaybackEnded { id, cause } };
        let observed = Observed::Audio { generation: None, report };
        let reports = vec![MediaReport { call: call(nonce), moves: 0, observed }];
        self.run(&Command::Media(MediaReports { at: NOW, reports }));
    }

    fn has_no_rooms(&self) -> bool {
        self.every::<Conference>().is_empty()
            && self.every::<ActiveConference>().is_empty()
            && self.every::<ListedConference>().is_empty()
            && self.every::<TenantConferences>().is_empty()
            && self.every::<ConferenceExpiry>().is_empty()
    }
}

#[test]
fn a_conference_starts_with_its_moderator_and_ends_with_it() {
    use ConferenceEventKind::{Ended, Joined, Left, Started};
    let mut cluster = Cluster::with_callers(3);
    let guest = JoinSettings { starts_on_enter: false, ..room() };
    let events = ConferenceEventKind::ALL.into();
    let callback = Some(ConferenceCallback { endpoint: endpoint(), events });
    let recording = Some(RecordingSettings::default());
    cluster.enter(0, JoinSettings { callback, recording, ..guest.clone() });
    cluster.enter(1, JoinSettings { is_muted: true, ..guest });
    assert_eq!(cluster.only_room().mix_plan(), None);
    assert_eq!(cluster.media_of(0).seat.unwrap().music(), Some(&Music::Default));

    cluster.enter(2, JoinSettings { ends_on_exit: true, ..room() });
    let plan = cluster.only_room().mix_plan().unwrap();
    assert_eq!(plan.members, [(call(0), true), (call(1), false), (call(2), true)]);
    assert_eq!(plan.recording, Some(cluster.every::<Manifest>()[0].id));
    assert_eq!(cluster.media_of(0).seat.unwrap().music(), None);

    cluster.actions.clear();
    cluster.hang_up_caller(2);
    assert_eq!(cluster.only_room().end.unwrap().reason, ConferenceEndReason::ModeratorLeft);
    assert!(cluster.actions.contains(&Action::ConferenceChanged(plan.conference)));
    assert!(cluster.actions.contains(&Action::AudioEvent(call(1))));
    assert_eq!((cluster.exits(1), cluster.media_of(1).seat), (vec![None], None));
    assert!(cluster.every::<Manifest>()[0].stopped_at.is_some());
    let sent = cluster.every::<Delivery>().into_iter().map(|delivery| {
        let EventBody::Conference(event) = delivery.event.body else { panic!("another event") };
        (event.sequence, event.kind)
    });
    let expected = (1..).zip([Joined, Joined, Joined, Started, Left, Left, Left, Ended]);
    assert_eq!(sent.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[test]
fn a_call_that_was_removed_or_not_admitted_stays_out() {
    let mut cluster = Cluster::with_callers(4);
    let labeled = JoinSettings { label: Some("a".to_owned()), max_participants: 2, ..room() };
    cluster.enter(0, labeled.clone());
    cluster.enter(1, labeled);
    cluster.enter(2, room());
    cluster.enter(3, room());
    assert_matches!(&cluster.exits(1)[..], [Some(cause)] if cause.contains("label"));
    assert_matches!(&cluster.exits(3)[..], [Some(cause)] if cause.contains("full"));

    let id = cluster.only_room().id;
    let remove = ConferenceOrder::Remove { call: call(2) };
    assert_eq!(cluster.order_room(id, remove.clone()), Ok(()));
    assert_eq!(cluster.order_room(id, remove), Err(Rejection::UnknownParticipant));
    for nonce in 1..4 {
        let reply = cluster.run(&call_command(call(nonce), 1, 3, NOW.0, CallChange::Media));
        assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
    }
    assert_eq!(cluster.only_room().participants.len(), 1);
}

#[test]
fn a_tenant_neither_joins_nor_changes_the_conference_of_another() {
    let mut cluster = Cluster::with_callers(3);
    cluster.move_script(0, "globex", Some(room()));
    let id = cluster.only_room().id;
    assert_eq!(cluster.order_room(id, ConferenceOrder::End), Err(Rejection::UnknownConference));
    cluster.enter(1, JoinSettings { conference: Some(id), ..room() });
    assert_eq!(cluster.only_room().participants.len(), 1);
    cluster.enter(2, room());
    assert_eq!(cluster.every::<ActiveConference>().len(), 2);

    follow_tenant(&mut cluster.state, &"globex".into(), &mut cluster.actions).unwrap();
    assert_eq!((cluster.only_room().tenant, cluster.exits(0)), ("acme".into(), vec![None]));
}

#[test]
fn an_unused_conference_ends_and_a_late_party_does_not_revive_it() {
    let mut cluster = Cluster::with_callers(1);
    let id = cluster.create_room(7);
    cluster.create_room(8);
    let unused_at = NOW + KEEP_EMPTY_CONFERENCE;
    cluster.confer(ConferenceCommand::Expire(clock(Millis(unused_at.0 - 1)))).unwrap();
    assert_eq!(cluster.only_room().status(), ConferenceStatus::Init);
    cluster.confer(ConferenceCommand::Expire(clock(unused_at))).unwrap();
    cluster.enter(0, JoinSettings { conference: Some(id), ..room() });
    assert_eq!(cluster.only_room().end.unwrap().reason, ConferenceEndReason::Unused);
    assert_eq!(cluster.exits(0), [Some("the conference has ended".to_owned())]);
    cluster.confer(ConferenceCommand::Expire(clock(unused_at + KEEP_CONFERENCE_HISTORY))).unwrap();
    assert!(cluster.has_no_rooms());
}

#[test]
fn a_conference_is_removed_once_all_requests_for_it_are_withdrawn_unless_a_call_has_joined() {
    let mut cluster = Cluster::with_callers(1);
    let id = cluster.create_room(7);
    cluster.create_room(8);
    for is_last in [false, true] {
        cluster.confer(ConferenceCommand::Withdraw(id)).unwrap();
        assert_eq!(cluster.has_no_rooms(), is_last);
    }
    let id = cluster.create_room(9);
    cluster.enter(0, room());
    cluster.confer(ConferenceCommand::Withdraw(id)).unwrap();
    assert_eq!(cluster.only_room().participants.len(), 1);
    assert_eq!(cluster.state.calls[&call(0)].joined_conference(), Some(id));
}

#[test]
fn a_new_conference_displaces_the_oldest_of_a_full_history() {
    let mut cluster = Cluster::new();
    let oldest = cluster.create_room(1);
    cluster.order_room(oldest, ConferenceOrder::End).unwrap();
    let counts = TenantConferences { next: MAX_CONFERENCE_HISTORY, stored: 1, empty: 0 };
    cluster.state.put_keyed(&TenantConferences::key(&"acme".into()), &counts).unwrap();
    let newest = cluster.create_room(2);
    assert_eq!(cluster.only_room().id, newest);
}

#[test]
fn an_announcement_is_played_once_and_failed_music_is_replaced() {
    let mut cluster = Cluster::with_callers(2);
    cluster.enter(0, room());
    cluster.enter(1, room());
    let id = cluster.only_room().id;
    let hold_music = Music::Url(endpoint());
    let change = ParticipantChange { is_held: Some(true), hold_music, ..Default::default() };
    cluster.order_room(id, ConferenceOrder::Update { call: call(0), change }).unwrap();
    assert_eq!(cluster.only_room().mix_plan().unwrap().members, [(call(1), true)]);
    let announcement = Music::Url(endpoint());
    cluster.order_room(id, ConferenceOrder::Announce { call: None, announcement }).unwrap();

    let playing: Vec<_> = cluster.media_of(0).seat.unwrap().playback_ids().collect();
    cluster.end_playback(0, playing[0], Some("404".to_owned()));
    cluster.end_playback(0, playing[1], None);
    let seat = cluster.media_of(0).seat.unwrap();
    assert_eq!((seat.music(), &seat.announcement), (Some(&Music::Default), &None));
    assert!(seat.playback_ids().all(|id| !playing.contains(&id)));
    assert!(cluster.media_of(1).seat.unwrap().announcement.is_some());
}

const CALLERS: u64 = 5;

fn assert_in_step(cluster: &Cluster) {
    let conferences = cluster.every::<Conference>();
    let active: Vec<_> = conferences.iter().filter(|one| one.end.is_none()).collect();
    assert_eq!(active.len(), cluster.every::<ActiveConference>().len());
    assert!(conferences.iter().all(|one| one.participants.is_empty() == one.expires_at.is_some()));
    for nonce in 0..CALLERS {
        let record = &cluster.state.calls[&call(nonce)];
        let joined = conferences.iter().filter(|one| one.participant(record.call).is_some());
        let joined: Vec<_> = joined.map(|one| (one.id, &one.tenant, step_of(record))).collect();
        let seat = cluster.media_of(nonce).seat.zip(record.program.as_ref());
        let seat =
            seat.map(|(seat, program)| (seat.conference, &program.tenant, Some(seat.number)));
        assert_eq!(joined, Vec::from_iter(seat));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_conference_outlives_its_calls(
        steps in prop::collection::vec((0..10_u8, 0..CALLERS, any::<[bool; 3]>()), 1..30),
    ) {
        let mut cluster = Cluster::with_callers(CALLERS);
        for (kind, nonce, [is_foreign, starts_on_enter, ends_on_exit]) in steps {
            let tenant = if is_foreign { "globex" } else { "acme" };
            let join = JoinSettings { starts_on_enter, ends_on_exit, max_participants: 3, ..room() };
            let id = cluster.media_of(nonce).seat.map(|seat| seat.conference);
            let remove = ConferenceOrder::Remove { call: call(nonce) };
            match (kind, id) {
                (0, _) => cluster.move_script(nonce, tenant, None),
                (1, _) => cluster.hang_up_caller(nonce),
                (2, Some(id)) => drop(cluster.order_room(id, remove)),
                (3, Some(id)) => drop(cluster.order_room(id, ConferenceOrder::End)),
                (4, _) => _ = cluster.create_room(100 + cluster.index),
                _ => cluster.move_script(nonce, tenant, Some(join)),
            }
            assert_in_step(&cluster);
        }
        (0..CALLERS).for_each(|nonce| cluster.hang_up_caller(nonce));
        assert_in_step(&cluster);
        let unused_at = NOW + KEEP_EMPTY_CONFERENCE;
        cluster.confer(ConferenceCommand::Expire(clock(unused_at))).unwrap();
        prop_assert!(cluster.every::<ActiveConference>().is_empty());
        cluster.confer(ConferenceCommand::Expire(clock(unused_at + KEEP_CONFERENCE_HISTORY))).unwrap();
        prop_assert!(cluster.has_no_rooms());
    }
}
