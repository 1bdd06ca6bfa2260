//! Wakes mobile apps by push notification (RFC 8599 section 5.6.2).
//!
//! The leg to an app is pending like any other, so the user's other devices ring meanwhile. The app's
//! REGISTER may arrive at any node, and is found in the replicated bindings. Nothing here is
//! replicated: a successor sends the same notification again, and waits anew.
//!
//! Invariant: a sleeping target is sent no SIP message.

use holdline_model::{CallChange, CallRecord, LegId, Millis, Target, Woken};
use holdline_routing::secured;
use serde::{Deserialize, Serialize};

use crate::controller::scope::{CallEvent, Scope, Then};
use crate::{CallPush, Event, Output};

/// How often the bindings are read while a call waits.
const POLL_MS: u64 = 100;

/// The targets that have been sent a notification.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Waker(#[serde(with = "holdline_leg::absent")] Vec<Wait>);

#[derive(Debug)]
struct Wait {
    attempt: u16,
    poll_at: Millis,
    until: Millis,
    has_push_failed: bool,
}

impl Waker {
    /// Sends the notification for a sleeping target of the current round.
    pub(crate) fn start(&mut self, cx: &mut Scope<'_>, attempt: u16) {
        let record = cx.record;
        let target = record.target(LegId::Outbound(attempt));
        let Some((target, app)) = target.zip(record.asleep(attempt)) else { return };
        let to = cx.users.binding_of(app).and_then(|binding| binding.push);
        let until = cx.now + cx.users.push_wait();
        let has_push_failed = to.is_none();
        self.0.push(Wait { attempt, poll_at: cx.now, until, has_push_failed });
        // The notification is sent even if the app has just registered, as it may be asleep again.
        if let Some(to) = to.filter(|_| !record.is_given_up()) {
            cx.out.outputs.push_back(Output::Push(Box::new(CallPush {
                call: record.call,
                attempt,
                tenant: record.admission.tenant.clone(),
                aor: app.aor.clone(),
                to: *to,
                call_id: record.identifiers().call_id(target.party),
                from: target.from.as_ref().unwrap_or(&record.admission.caller_id).clone(),
            })));
        }
    }

    /// Stops waiting for a REGISTER that nothing will cause.
    pub(crate) fn on_push_failed(&mut self, cx: &Scope<'_>, attempt: u16) {
        for wait in self.0.iter_mut().filter(|wait| wait.attempt == attempt) {
            wait.has_push_failed = true;
            wait.poll_at = cx.now;
        }
    }

    pub(crate) fn next_deadline(&self, record: &CallRecord) -> Option<Millis> {
        self.0.iter().filter(|wait| wait.is_wanted(record)).map(|wait| wait.poll_at).min()
    }

    /// Proposes the address of an app that can be dialed, or gives one up. Returns `false` if there is
    /// neither.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        let now = cx.now;
        self.0.retain(|wait| wait.is_wanted(record));
        let Some(index) = self.0.iter().position(|wait| wait.poll_at <= now) else { return false };
        let mut wait = self.0.swap_remove(index);
        let attempt = wait.attempt;
        let is_reserved = |ip| cx.env.is_reserved(ip);
        let woken = record.asleep(attempt).and_then(|app| cx.users.woken(app, &is_reserved));
        let woken = secured(&record.admission.to, woken.into_iter().collect()).pop();
        let (outcome, target) = match woken {
            Some(target) => ("registered", Some(target)),
            // The app may be running, and its flow intact.
            None if wait.has_push_failed => {
                let last = record.target(LegId::Outbound(attempt));
                (
                    "push_failed",
                    last.filter(|target| !cx.env.addresses.is_dead(target.flow.local)).cloned(),
                )
            }
            None if wait.until <= now => ("timeout", None),
            None => {
                wait.poll_at = now.plus_ms(POLL_MS).min(wait.until);
                self.0.push(wait);
                return true;
            }
        };
        cx.out.event(Event::PushWaitEnded { outcome });
        match target {
            Some(Target { flow, uri, routes, .. }) => {
                let change = CallChange::Woken(Box::new(Woken { attempt, flow, uri, routes }));
                cx.propose(change, Then::StartTarget(attempt));
            }
            None => cx.push(CallEvent::Silent(attempt)),
        }
        true
    }
}

impl Wait {
    fn is_wanted(&self, record: &CallRecord) -> bool {
        record.is_pending(self.attempt) && !record.is_given_up()
    }
}
