//! Derives events from the changes that commands make, and passes them to streams and webhooks.
//!
//! Invariant: an event depends only on the state and the command, so it is the same on every node.
//!
//! Invariant: an event contains nothing that its tenant may not see.

use holdline_limit::LimitState;
use holdline_model::alarm::Alarm;
use holdline_model::delivery::{Callback, QueueId};
use holdline_model::event::{
    CallEnd, CallEvent, Event, EventBody, EventId, RegisteredContact, RemovalReason,
};
use holdline_model::program::{CallEventKind, CallStatus, Origin, Program};
use holdline_model::stream::{
    PartyPrices, StreamCommand, StreamInterests, TakenOver, TakeoverCursor,
};
use holdline_model::{
    Binding, CallChange, CallCommand, CallRecord, Cause, Cdr, Currency, LegId, LocationRecord,
    Millis, Money, Name, Reply, Side, State, TransferKind,
};

use crate::outcome::{fenced, out_of_bounds};
use crate::{Action, ApplyOutcome, LogPosition, deliveries, streams};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &StreamCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let mut events = Events::new(position, actions);
    match command {
        StreamCommand::Listen { scope, until } => {
            streams::listen(state, events.next, scope, *until)
        }
        StreamCommand::Tick(clock) => streams::tick(state, *clock),
        StreamCommand::TakenOver(batch) => events.taken_over(state, batch),
    }
}

/// Numbers and emits the events of one command. Times are on the cluster clock.
pub(crate) struct Events<'a> {
    next: EventId,
    actions: &'a mut Vec<Action>,
}

impl<'a> Events<'a> {
    pub(crate) fn new(position: LogPosition, actions: &'a mut Vec<Action>) -> Self {
        let index = position.index;
        let position = position.position.try_into().unwrap_or(u16::MAX);
        Self { next: EventId { index, position, number: 0 }, actions }
    }

    /// Returns the actions of the command.
    pub(crate) const fn actions(&mut self) -> &mut Vec<Action> {
        self.actions
    }

    /// Reports a call that was admitted.
    pub(crate) fn admitted<S: LimitState>(
        &mut self,
        state: &mut S,
        record: &CallRecord,
    ) -> Result<(), S::Error> {
        if !is_call_wanted(state, record)? {
            return Ok(());
        }
        self.of_call(state, record, record.admission.at, body(record, CallEventKind::Initiated))
    }

    /// Reports what a change has done to a call that is still active.
    pub(crate) fn changed<S: LimitState>(
        &mut self,
        state: &mut S,
        before: Option<Progress>,
        record: &CallRecord,
        at: Millis,
    ) -> Result<(), S::Error> {
        let Some(before) = before else { return Ok(()) };
        let after = Progress::of(record);
        let mut emit = |event| self.of_call(state, record, at, event);
        if !before.is_answered && !before.has_rung && after.has_rung {
            // The entry that answers a call may be the first to record that it rang.
            emit(CallEvent {
                status: CallStatus::Ringing,
                ..body(record, CallEventKind::Ringing)
            })?;
        }
        if !before.is_answered && after.is_answered {
            emit(body(record, CallEventKind::Answered))?;
        }
        for side in Side::BOTH.into_iter().filter(|_| before.is_answered) {
            let new = record.end_leg(side).filter(|new| Some(*new) != *side.of(&before.ends));
            if new.is_some_and(|leg| is_transferee(record, leg)) {
                // A tenant sees only the dialed parties that it pays for.
                let party = new
                    .and_then(|leg| record.charged_party(leg))
                    .filter(|party| party.charge.tenant == *tenant_of(record))
                    .map(|party| without_host(&party.charge.to));
                let event = body(record, CallEventKind::Transferred);
                emit(CallEvent { side: Some(side), party, ..event })?;
            }
        }
        match (before.is_held, after.is_held) {
            (false, true) => emit(body(record, CallEventKind::Held)),
            (true, false) => emit(body(record, CallEventKind::Resumed)),
            (false, false) | (true, true) => Ok(()),
        }
    }

    /// Reports the end of a call, after all of its CDRs have been written.
    pub(crate) fn ended<S: LimitState>(
        &mut self,
        state: &mut S,
        record: &CallRecord,
        outcome: Outcome,
        at: Millis,
    ) -> Result<(), S::Error> {
        let mut parties = None;
        if !record.charged().is_empty()
            || record.late.is_some()
            || !record.side_charges().is_empty()
        {
            let key = PartyPrices::key(record.call);
            if let Some(PartyPrices(prices)) = state.keyed(&key)? {
                parties = prices.get(tenant_of(record)).copied();
                state.delete_keyed::<PartyPrices>(&key)?;
            }
        }
        if !is_call_wanted(state, record)? {
            return Ok(());
        }
        let own = outcome.price.filter(|_| record.tenant() == tenant_of(record));
        let total = own.into_iter().chain(parties).reduce(|a, b| (a.0 + b.0, a.1.or(b.1)));
        let concealed =
            record.program.as_ref().and_then(|program| program.concealed_failure(&outcome.cause));
        let cause = concealed.unwrap_or(&outcome.cause);
        let end = outcome.end(total, cause);
        let event = body(record, CallEventKind::Completed);
        self.of_call(
            state,
            record,
            at,
            CallEvent { status: outcome.status, end: Some(end), ..event },
        )
    }

    /// Reports what a change has done to the child calls. Only their own status callbacks get these
    /// events.
    pub(crate) fn of_children<S: LimitState>(
        &mut self,
        state: &mut S,
        progress: ChildProgress,
        record: &CallRecord,
        at: Millis,
    ) -> Result<(), S::Error> {
        let Some(program) = record.program.as_deref() else { return Ok(()) };
        for (child, party) in record.children() {
            let Some(wanted) = &child.callback else { continue };
            let is_new = |kind: &CallEventKind| !progress.reported.contains(&(child.number, *kind));
            let ended = progress.ended.iter().find(|(number, _)| *number == child.number);
            let outcome = ended.map(|(_, outcome)| outcome);
            let end = outcome.map(|_| CallEventKind::Completed);
            for kind in party.child_events().filter(is_new).chain(end) {
                let outcome = outcome.filter(|_| kind == CallEventKind::Completed);
                let event = CallEvent {
                    child: Some(child.number),
                    status: outcome.map_or(CallStatus::after(kind), |outcome| outcome.status),
                    from: child.from.clone(),
                    to: child.to.clone(),
                    end: outcome.map(|outcome| outcome.end(outcome.price, &outcome.cause)),
                    ..body(record, kind)
                };
                let utc = record.admission.utc_offset.to_utc(at);
                let tenant = Some(party.charge.tenant.clone());
                let event = self.numbered(utc, tenant, EventBody::Call(event));
                deliveries::call_back(state, &event, at, wanted, program.dialect, self.actions)?;
            }
        }
        Ok(())
    }

    /// Reports each call at most once per epoch, if it is still active.
    fn taken_over<S: LimitState>(
        &mut self,
        state: &mut S,
        batch: &TakenOver,
    ) -> Result<ApplyOutcome, S::Error> {
        if let Some(rejection) = fenced(state, batch.slot, batch.epoch)? {
            return Ok(Err(rejection));
        }
        if batch.calls.len() > TakenOver::MAX_CALLS {
            return Ok(Err(out_of_bounds("number of calls")));
        }
        let key = batch.slot.0.to_be_bytes();
        let mut reported = state.keyed::<TakeoverCursor>(&key)?;
        for &call in batch.calls.iter().filter(|call| call.slot == batch.slot) {
            let cursor = Some(TakeoverCursor(batch.epoch, call));
            if cursor <= reported {
                continue;
            }
            reported = cursor;
            if let Some(record) = state.call(call)?
                && record.end.is_none()
                && record.admit_epoch < batch.epoch
            {
                self.of_call(state, &record, batch.at, body(&record, CallEventKind::TakenOver))?;
            }
        }
        reported.iter().try_for_each(|cursor| state.put_keyed(&key, cursor))?;
        Ok(Ok(Reply::Done))
    }

    /// Reports the bindings that a user has gained and lost. One that is lost before its expiry is
    /// removed for `reason`.
    pub(crate) fn bindings<S: LimitState>(
        &mut self,
        state: &mut S,
        before: Option<&LocationRecord>,
        after: &LocationRecord,
        reason: RemovalReason,
        at: Millis,
    ) -> Result<(), S::Error> {
        let lacks = |all: &[Binding], one: &Binding| {
            all.iter().all(|other| other.key != one.key || other.contact != one.contact)
        };
        let contact = |binding: &Binding| RegisteredContact {
            aor: after.aor.clone(),
            contact: binding.contact.clone(),
        };
        let old = before.map_or(&[][..], |record| &record.bindings);
        let removed = old.iter().filter(|binding| lacks(&after.bindings, binding)).map(|binding| {
            let reason = if binding.until <= at { RemovalReason::Expired } else { reason };
            EventBody::RegistrationRemoved(contact(binding), reason)
        });
        let added = after.bindings.iter().filter(|binding| lacks(old, binding));
        let bodies: Vec<_> = removed
            .chain(added.map(|binding| EventBody::RegistrationAdded(contact(binding))))
            .collect();
        if bodies.is_empty() {
            return Ok(());
        }
        let tenant = state.user(&after.aor)?.map(|user| user.tenant);
        let utc = state.cached::<StreamInterests>()?.utc_offset.to_utc(at);
        bodies
            .into_iter()
            .try_for_each(|body| self.emit(state, at, utc, tenant.clone(), body, None))
    }

    /// Reports an alarm or alert that was just raised or cleared, even during a silence.
    pub(crate) fn alarm<S: LimitState>(
        &mut self,
        state: &mut S,
        alarm: &Alarm,
    ) -> Result<(), S::Error> {
        let id = alarm.id;
        let mut finding = alarm.finding.clone();
        let tenant = finding.key.visible_to().cloned();
        if tenant.is_some() {
            // The next step is for the operator, and may name resources of the platform.
            finding.next_step.clear();
        }
        let trunk = (finding.key.kind == TRUNK_DOWN).then(|| Name::from(&*finding.key.subject));
        let (of_alarm, of_trunk) = match alarm.ended_at {
            None => (EventBody::AlarmRaised(id, finding), trunk.map(EventBody::TrunkDown)),
            Some(_) => (EventBody::AlarmCleared(id, finding), trunk.map(EventBody::TrunkUp)),
        };
        let utc = alarm.ended_at.unwrap_or(alarm.began_at);
        let at = state.cached::<StreamInterests>()?.utc_offset.to_cluster(utc);
        let mut bodies = [of_alarm].into_iter().chain(of_trunk);
        bodies.try_for_each(|body| self.emit(state, at, utc, tenant.clone(), body, None))
    }

    /// Passes an event of a tenant to streams and webhooks, and returns it.
    pub(crate) fn publish<S: LimitState>(
        &mut self,
        state: &mut S,
        at: Millis,
        utc: Millis,
        tenant: Name,
        body: EventBody,
    ) -> Result<Event, S::Error> {
        let event = self.numbered(utc, Some(tenant), body);
        streams::record(state, &event, self.actions)?;
        deliveries::enqueue(state, &event, at, None, self.actions)?;
        Ok(event)
    }

    /// Adds an event to its tenant's status callbacks.
    pub(crate) fn call_back<S: State>(
        &mut self,
        state: &mut S,
        event: &Event,
        at: Millis,
        callback: Callback,
    ) -> Result<(), S::Error> {
        let Some(tenant) = event.tenant.clone() else { return Ok(()) };
        deliveries::add(state, QueueId::Callbacks(tenant), Some(callback), event, at, self.actions)
    }

    fn of_call<S: LimitState>(
        &mut self,
        state: &mut S,
        record: &CallRecord,
        at: Millis,
        event: CallEvent,
    ) -> Result<(), S::Error> {
        let utc = record.admission.utc_offset.to_utc(at);
        let tenant = tenant_of(record).clone();
        self.emit(state, at, utc, Some(tenant), EventBody::Call(event), record.program.as_deref())
    }

    fn emit<S: LimitState>(
        &mut self,
        state: &mut S,
        at: Millis,
        utc: Millis,
        tenant: Option<Name>,
        body: EventBody,
        program: Option<&Program>,
    ) -> Result<(), S::Error> {
        let event = self.numbered(utc, tenant, body);
        streams::record(state, &event, self.actions)?;
        deliveries::enqueue(state, &event, at, program, self.actions)
    }

    fn numbered(&mut self, utc: Millis, tenant: Option<Name>, mut body: EventBody) -> Event {
        body.bound();
        let id = self.next;
        self.next = id.next();
        Event { id, at: utc, tenant, body }
    }
}

/// What the events of child calls are derived from, besides the changed record.
pub(crate) struct ChildProgress {
    /// The events before the command, by the number of the child call.
    reported: Vec<(u8, CallEventKind)>,
    /// The child calls that the command has ended.
    pub(crate) ended: Vec<(u8, Outcome)>,
}

impl ChildProgress {
    /// Returns the progress before a command.
    pub(crate) fn of(record: &CallRecord) -> Self {
        let children = record.children().filter(|(child, _)| child.callback.is_some());
        let reported = children
            .flat_map(|(child, party)| party.child_events().map(move |kind| (child.number, kind)));
        Self { reported: reported.collect(), ended: Vec::new() }
    }
}

/// The facts of a call whose changes are events.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    has_rung: bool,
    is_answered: bool,
    is_held: bool,
    ends: [Option<LegId>; 2],
}

impl Progress {
    /// Returns the facts before a command, or `None` if it ends the call or nothing listens.
    pub(crate) fn before<S: LimitState>(
        state: &mut S,
        record: &CallRecord,
        command: &CallCommand,
    ) -> Result<Option<Self>, S::Error> {
        let is_end = matches!(command.change, CallChange::Fail(_) | CallChange::End(_));
        Ok((!is_end && is_call_wanted(state, record)?).then(|| Self::of(record)))
    }

    fn of(record: &CallRecord) -> Self {
        Self {
            // A leg that rang is removed when it fails, but its attempt remains.
            has_rung: record.legs.iter().any(|leg| leg.early.is_some())
                || record.attempts.iter().any(|attempt| attempt.rang_ms.is_some()),
            is_answered: record.answer.is_some(),
            is_held: record.is_held(),
            ends: record.ends,
        }
    }
}

/// What `call.completed` needs of the CDR of a call or child call.
pub(crate) struct Outcome {
    status: CallStatus,
    duration_ms: u64,
    price: Option<(Money, Option<Currency>)>,
    cause: Cause,
}

impl Outcome {
    pub(crate) fn of(cdr: &Cdr) -> Self {
        Self {
            status: CallStatus::of_cdr(cdr),
            duration_ms: cdr.duration_ms,
            price: cdr.rating.price.map(|price| (price, cdr.currency())),
            cause: cdr.cause.clone(),
        }
    }

    fn end(&self, price: Option<(Money, Option<Currency>)>, cause: &Cause) -> CallEnd {
        CallEnd {
            duration_ms: self.duration_ms,
            price: price.map(|(price, _)| price),
            currency: price.and_then(|(_, currency)| currency),
            sip_status: self.cause.status,
            end_reason: cause.reason.for_tenant(),
            cause: cause.tenant_text(),
        }
    }
}

/// Remembers the price of a further CDR until its call ends. A listener may appear until then.
pub(crate) fn add_price<S: State>(state: &mut S, cdr: &Cdr) -> Result<(), S::Error> {
    let Some(price) = cdr.rating.price else { return Ok(()) };
    let key = PartyPrices::key(cdr.call);
    let mut prices: PartyPrices = state.keyed(&key)?.unwrap_or_default();
    prices.0.entry(cdr.tenant.clone()).or_insert((Money::ZERO, cdr.currency())).0 += price;
    state.put_keyed(&key, &prices)
}

fn is_call_wanted<S: LimitState>(state: &mut S, record: &CallRecord) -> Result<bool, S::Error> {
    let tenant = Some(tenant_of(record));
    Ok(state.cached::<StreamInterests>()?.scopes_of(tenant).next().is_some()
        || deliveries::wants(state, tenant, record.program.as_deref())?)
}

fn tenant_of(record: &CallRecord) -> &Name {
    record.program.as_ref().map_or(record.tenant(), |program| &program.tenant)
}

/// Returns whether a party that has joined was asked for by a transfer, and not by a `Dial`.
fn is_transferee(record: &CallRecord, leg: LegId) -> bool {
    // A party that forwards the call passes its role on.
    let parties = record.charged().iter().rev().skip_while(|party| !party.has(leg));
    let kind = parties.map(|party| party.charge.kind).find(|kind| *kind != TransferKind::Forward);
    kind.is_none_or(|kind| kind == TransferKind::Transfer)
}

fn body(record: &CallRecord, kind: CallEventKind) -> CallEvent {
    let program = record.program.as_deref();
    let (from, to) = program
        .map_or_else(|| parties(record), |program| (program.from.clone(), program.to.clone()));
    CallEvent {
        call: record.call,
        child: None,
        kind,
        status: CallStatus::of_active(record).unwrap_or(CallStatus::Completed),
        origin: program.map_or(Origin::Inbound, |program| program.origin),
        is_emergency: record.admission.demand.is_emergency,
        from,
        to,
        metadata: program.map(|program| program.metadata.clone()).unwrap_or_default(),
        side: None,
        party: None,
        end: None,
    }
}

/// Returns the calling and called numbers of a call without a program.
pub(crate) fn parties(record: &CallRecord) -> (String, String) {
    let is_hidden = record.terms().is_some_and(|terms| terms.decision.hides_caller);
    let from = if is_hidden { ANONYMOUS.to_owned() } else { without_host(&record.admission.from) };
    (from, without_host(&record.admission.to))
}

/// Returns the number or user of a URI. Its host may be a carrier's.
fn without_host(uri: &str) -> String {
    match uri.contains('@') || uri.starts_with("tel:") {
        true => holdline_model::plain_number(uri),
        false => ANONYMOUS.to_owned(),
    }
}

const ANONYMOUS: &str = "anonymous";

/// The kind of the alarm from which the events of trunks are derived.
const TRUNK_DOWN: &str = "trunk_down";
