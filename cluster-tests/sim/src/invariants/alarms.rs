//! A webhook for alarms that rejects some notifications and loses its response to others.
//!
//! Invariants: every notification exactly matches a committed event, and no event is skipped. After
//! healing, every event is delivered, and an alarm is active only while its cause persists.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use holdline_config::AlarmReceiver;
use holdline_delivery::receivers::Notification;
use holdline_model::Millis;
use holdline_model::alarm::{AlarmEvent, AlarmScope, AlarmTable};
use holdline_server::AlarmSender;
use parking_lot::Mutex;

use crate::invariants::checker::Checker;

/// The run's only alarm receiver.
#[derive(Debug)]
pub struct Pager {
    checker: Checker,
    /// For each [`AlarmScope`], the number of posts and the sequence number of the newest accepted event.
    received: Mutex<[(u64, u64); 2]>,
}

impl Pager {
    /// Creates the receiver.
    #[must_use]
    pub fn new(checker: Checker) -> Self {
        Self { checker, received: Mutex::default() }
    }

    /// Returns the receiver's configuration, plus a trunk that is down while that version is
    /// active.
    #[must_use]
    pub fn config(mark: u64) -> String {
        format!(
            "[[trunk]]\nname = \"lost-{mark}\"\naddress = \"lost.invalid\"\nsources = []\n\
             [alarms]\nraise_after_ms = 200\nclear_after_ms = 200\n\
             [[alarms.receiver]]\nname = \"pager\"\nurl = \"http://pager.invalid\"\n"
        )
    }

    /// Describes the unmet final condition, if there is one. `is_wiped` says that all disks were replaced
    /// without waiting for the copies of recordings.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn missing(&self, is_wiped: bool) -> anyhow::Result<Option<String>> {
        let state = self.checker.state();
        let Some(config) = state.config().filter(|config| config.text.contains("[alarms]")) else {
            return Ok(None);
        };
        let table: AlarmTable = state.keyed(&[])?.unwrap_or_default();
        let taken = self.received.lock().map(|(_, taken)| taken);
        let events = AlarmScope::BOTH.map(|scope| table.log(scope).last_event);
        // These alarms may outlast healing: it does not reset clocks, rejected calls count for two
        // minutes, and only a call shows that a user agent is reachable again.
        let keys = table.active.iter().map(|alarm| &alarm.finding.key);
        let keys = keys.filter(|key| {
            !["clock_skew", "calls_rejected"].contains(&&*key.kind)
                && !(is_wiped && key.kind == "recordings_lost")
                && !["callee", "backup"].contains(&&*key.subject)
        });
        let lasting: Vec<_> = keys.collect();
        let is_right = matches!(lasting[..], [one] if config.text.contains(&format!("{:?}\naddress", one.subject)));
        Ok((!is_right || taken != events).then(|| {
            format!("alarms: {taken:?} of {events:?} events delivered; still active: {lasting:?}")
        }))
    }

    /// Checks a notification, and returns whether the sender receives a success response.
    fn receive(&self, to: &AlarmReceiver, notification: &Notification) -> bool {
        let id = &notification.id;
        let seq: u64 = id.rsplit('_').next().and_then(|digits| digits.parse().ok()).unwrap_or(0);
        let scope =
            if id.starts_with("alert_") { AlarmScope::Customers } else { AlarmScope::Platform };
        let event = self.checker.state().keyed::<AlarmEvent>(&scope.event_key(seq)).ok().flatten();
        if event.is_none_or(|event| Notification::of("sim", to.format, &event) != *notification) {
            self.checker.report(format!("alarms: uncommitted notification: {notification:?}"));
        }
        let mut received = self.received.lock();
        let (posts, taken) = &mut received[scope as usize];
        // Events from before the receiver was configured are not delivered to it.
        let table =
            self.checker.state().keyed::<AlarmTable>(&[]).ok().flatten().unwrap_or_default();
        let added_after =
            table.log(scope).receivers.get(&to.name).map_or(0, |receiver| receiver.added_after);
        if seq > added_after.max(*taken) + 1 {
            self.checker.report(format!(
                "alarms: {id} is out of order: the last accepted event is {taken}"
            ));
        }
        *posts += 1;
        if *posts % 7 != 3 {
            *taken = seq.max(*taken);
        }
        ![3, 5].contains(&(*posts % 7))
    }
}

#[async_trait]
impl AlarmSender for Pager {
    async fn post(
        &self,
        to: &AlarmReceiver,
        notification: Notification,
        _now: Millis,
    ) -> io::Result<()> {
        let acknowledged = self.receive(to, &notification);
        // Leave a window in which the leader can fail before it receives the response.
        tokio::time::sleep(Duration::from_millis(80)).await;
        if acknowledged { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
    }
}
