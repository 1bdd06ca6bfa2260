//! Finds a call's next deadline, and acts on those that are due, the most urgent first.

use holdline_model::{CallChange, CallRecord, Millis, Step};

use super::Handlers;
use crate::controller::dialog::{hangup, media};
use crate::controller::recording::siprec;
use crate::controller::scope::{Scope, Then};
use crate::controller::script::{announcement, answer};

impl Handlers {
    /// Runs the timers that need no commit.
    pub(crate) fn tick(&mut self, cx: &mut Scope<'_>) {
        self.dialer.tick(cx);
        self.bridge.tick(cx);
    }

    /// Returns when [`Handlers::tick`] has work.
    pub(crate) fn next_timer(&self, record: &CallRecord) -> Option<Millis> {
        self.dialer.next_timer(record).into_iter().chain(self.bridge.next_timer()).min()
    }

    /// Returns when [`Handlers::act_on_deadline`] has work. Deadlines are absolute and derive from
    /// the record, so a takeover cannot lose them.
    pub(crate) fn next_deadline(&self, record: &CallRecord) -> Option<Millis> {
        let answer = record.answer.iter().flat_map(|answer| [answer.end_by, answer.session_by]);
        let own = [
            self.dialer.next_deadline(record),
            self.liveness.next_deadline(record),
            self.doubts.next_deadline(),
            self.join.next_deadline(),
            answer::next_deadline(record),
            self.budget.next_deadline(record),
            self.transfers.next_deadline(),
            self.relocator.next_deadline(),
            self.script.next_deadline(record).filter(|_| !self.dialer.is_delayed()),
            self.orders.next_deadline(),
            self.recordings.next_deadline(),
            siprec::next_deadline(record),
            record.next_interim(),
        ];
        answer.chain(own).flatten().min()
    }

    /// Acts on the most urgent deadline that is due. Returns `false` if there is none.
    pub(crate) fn act_on_deadline(&mut self, cx: &mut Scope<'_>) -> bool {
        if self.orders.accept(cx, &self.bridge) {
            return true;
        }
        if cx.record.step == Step(0) || cx.agenda.hold_until.is_some() {
            return false;
        }
        if cx.is_finished() {
            self.script.fetch(cx);
            return hangup::release_holds(cx);
        }
        if let Some((leg, request)) = self.reinvites.release(cx, &self.relay, &self.bridge) {
            self.forward(cx, leg, request);
            return true;
        }
        hangup::end_if_expired(cx, &mut self.liveness)
            || self.budget.act(cx, &mut self.liveness)
            || self.transfers.act(cx, &mut self.liveness)
            || self.relocator.act(cx, &self.bridge)
            || media::act(cx)
            || announcement::act(cx, &mut self.answerer)
            || self.dialer.act_on_deadline(cx)
            || self.run_script(cx)
            || self.recordings.act(cx, &self.bridge, &mut self.liveness)
            || self.commit_lazily(cx)
            || self.join.act(cx)
            || media::end_if_unusable(cx, &mut self.liveness)
            || siprec::act(cx)
            || self.orders.send_digit(cx)
            || self.liveness.act_on_deadline(cx)
            || self.doubts.act(cx)
            || hangup::record_interim(cx)
    }

    /// Runs the script, unless a limit delays the call. A redirect ends that delay.
    fn run_script(&mut self, cx: &mut Scope<'_>) -> bool {
        let is_redirected = !cx.record.targets.is_empty();
        (is_redirected || !self.dialer.is_delayed())
            && (self.answerer.act(cx) || self.script.act(cx, &mut self.liveness))
    }

    /// Schedules or proposes a change that a takeover may safely lose. It is skipped if the call has
    /// moved on by then. The time is aligned across all calls, so that their changes share one log
    /// entry.
    fn commit_lazily(&mut self, cx: &mut Scope<'_>) -> bool {
        let now = cx.now;
        let Some((change, then)) = self.lazy_change(cx) else {
            cx.agenda.lazy_commit_at.take_if(|at| *at <= now);
            return false;
        };
        let every = Millis::from(cx.env.options.lazy_commit_interval).0;
        let next = now
            .0
            .checked_div(every)
            .map_or(now, |at| Millis(at.saturating_add(2).saturating_mul(every)));
        let is_due = *cx.agenda.lazy_commit_at.get_or_insert(next) <= now;
        if is_due {
            cx.propose(change, then);
        }
        is_due
    }

    /// Returns the next change that awaits a lazy commit, and what follows it.
    fn lazy_change(&self, cx: &Scope<'_>) -> Option<(CallChange, Then)> {
        if let Some(ringing) = self.dialer.lazy_change(cx.record) {
            return Some((ringing, Then::Nothing));
        }
        if let Some(ack) = self.bridge.lazy_change(cx.record) {
            return Some((ack, Then::Confirm { ack: None }));
        }
        if let Some(reinvite) = self.reinvites.lazy_change(cx) {
            return Some(reinvite);
        }
        hangup::lazy_change(cx).map(|release| (release, Then::Nothing))
    }
}
