//! The receiver of alarms, which refuses some notifications and loses its answer to others.
//!
//! Invariant: a notification is that of a committed event, byte for byte, and overtakes none.
//! Invariant: after healing every event is delivered, and exactly those alarms last whose cause does.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use holdline_admin::alarm::Notification;
use holdline_config::AlarmReceiver;
use holdline_model::Millis;
use holdline_model::alarm::{AlarmEvent, AlarmTable};
use holdline_server::bootstrap::AlarmSender;
use parking_lot::Mutex;

use crate::judge::Judge;

/// The one receiver of a run.
#[derive(Debug)]
pub struct Pager {
    judge: Judge,
    /// How many posts there were, and the newest event that was taken.
    heard: Mutex<(u64, u64)>,
}

impl Pager {
    /// One that has heard nothing.
    #[must_use]
    pub fn new(judge: Judge) -> Self {
        Self { judge, heard: Mutex::default() }
    }

    /// Its part of a configuration, with a trunk that is down for as long as that version is in force.
    #[must_use]
    pub fn config(mark: u64) -> String {
        format!(
            "[[trunk]]\nname = \"lost-{mark}\"\naddress = \"lost.invalid\"\nsources = []\n\
             [alarms]\nraise_after_ms = 200\nclear_after_ms = 200\n\
             [[alarms.receiver]]\nname = \"pager\"\nurl = \"http://pager.invalid\"\n"
        )
    }

    /// What is not yet as it must be in the end.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn missing(&self) -> anyhow::Result<Option<String>> {
        let state = self.judge.state();
        let Some(config) = state.config().filter(|it| it.text.contains("[alarms]")) else {
            return Ok(None);
        };
        let table: AlarmTable = state.keyed(&[])?.unwrap_or_default();
        let (_, taken) = *self.heard.lock();
        // Healing sets no clock, and only calls tell that a far end is back.
        let keys = table.active.iter().map(|alarm| &alarm.finding.key);
        let keys =
            keys.filter(|it| it.kind != "clock_skew" && !["callee", "backup"].contains(&&*it.subject));
        let lasting: Vec<_> = keys.collect();
        let is_right = matches!(lasting[..], [one] if config.text.contains(&format!("{:?}\naddress", one.subject)));
        Ok((!is_right || taken != table.last_event).then(|| {
            format!(
                "alarms: {taken} of {} events are delivered, and {lasting:?} last",
                table.last_event
            )
        }))
    }

    /// Whether it is answered well.
    fn hear(&self, to: &AlarmReceiver, notification: &Notification) -> bool {
        let id = &notification.id;
        let seq: u64 = id.rsplit('_').next().and_then(|it| it.parse().ok()).unwrap_or(0);
        let event = self.judge.state().keyed::<AlarmEvent>(&seq.to_be_bytes()).ok().flatten();
        if event.is_none_or(|it| Notification::of("sim", to.format, &it) != *notification) {
            self.judge.fault(format!("alarms: this is not committed: {notification:?}"));
        }
        let (posts, taken) = &mut *self.heard.lock();
        // It is not owed what had ended before it was configured.
        let table = self.judge.state().keyed::<AlarmTable>(&[]).ok().flatten().unwrap_or_default();
        let added_after = table.receivers.get(&to.name).map_or(0, |it| it.added_after);
        if seq > added_after.max(*taken) + 1 {
            self.judge.fault(format!("alarms: {id} follows event {taken}"));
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
        let is_answered = self.hear(to, &notification);
        // Time for the leader to die in.
        tokio::time::sleep(Duration::from_millis(80)).await;
        if is_answered { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
    }
}
