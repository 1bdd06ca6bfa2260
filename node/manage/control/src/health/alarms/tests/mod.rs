//! Tests of the alarm steps together, on the real state machine.

mod crash_points;
mod observation;

use std::path::Path;

use holdline_api::Concern;
use holdline_config::{AlarmsConfig, SharedConfig};
use holdline_delivery::receivers::{Notification, NotificationBatch};
use holdline_model::alarm::*;
use holdline_model::{Millis, Reply};

use super::hysteresis::Hysteresis;
use crate::health::rules::AlarmKind::*;
use crate::health::rules::samples::AlarmState;
use crate::health::rules::{AlarmKind, NodeReport, NodeVitals, Observation};

const HOOK: &str = "[[alarms.receiver]]\nname = \"hook\"\nurl = \"http://127.0.0.1:9\"\n\
    secret = \"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\"\n";

fn config(text: &str) -> AlarmsConfig {
    SharedConfig::from_toml(text, Path::new("c.toml")).unwrap().0.alarms
}

fn failing(kind: AlarmKind, subjects: &str) -> Observation {
    let found = subjects.split_whitespace().map(|subject| kind.finding(subject, "cause", "step"));
    Observation { found: found.collect(), ..Observation::default() }
}

/// A leader that never fails.
#[derive(Default)]
struct SteadyLeader {
    state: AlarmState,
    hysteresis: Hysteresis,
    config: AlarmsConfig,
    now: Millis,
}

impl SteadyLeader {
    fn notifying() -> Self {
        Self { config: config(HOOK), ..Self::default() }
    }

    /// Repeats an observation once per second, and returns the number of log entries written.
    fn observe_for(&mut self, seconds: u64, seen: &Observation) -> usize {
        let wrote = (0..seconds).filter_map(|_| {
            self.now = self.now.plus_ms(1_000);
            let table = self.state.table();
            let alerts = self.state.alerts();
            let review = self.hysteresis.review(self.now, seen, &table, &alerts, &self.config)?;
            Some(self.state.apply(AlarmCommand::Review(review)).entry().unwrap().unwrap())
        });
        wrote.count()
    }

    /// Returns the events that the receiver has yet to get.
    fn pending(&self) -> Vec<String> {
        self.pending_of(AlarmScope::Platform)
    }

    fn pending_of(&self, scope: AlarmScope) -> Vec<String> {
        let events = self.state.events_of(scope, 0);
        let table = self.state.table();
        let batch =
            NotificationBatch::new("c", &self.config.receivers[0], table.log(scope), &events);
        let pending =
            events.iter().zip(batch.events).filter(|(_, (_, notification))| notification.is_some());
        pending
            .map(|(event, _)| format!("{:?} {}", event.step, event.alarm.finding.key.subject))
            .collect()
    }
}

#[test]
fn blips_and_steady_states_write_nothing_and_flapping_raises_one_alarm() {
    let mut leader = SteadyLeader::default();
    let down = failing(TrunkDown, "a a");
    let healthy = Observation::default();
    for _ in 0..5 {
        assert_eq!(leader.observe_for(10, &down) + leader.observe_for(30, &healthy), 0);
    }
    assert_eq!((leader.observe_for(11, &down), leader.observe_for(1_000, &down)), (1, 0));
    for _ in 0..5 {
        assert_eq!(leader.observe_for(30, &healthy) + leader.observe_for(1, &down), 0);
    }
    assert_eq!((leader.observe_for(31, &healthy), leader.observe_for(1_000, &healthy)), (1, 0));
    assert_eq!(leader.state.events(0).len(), 2);
    let flaps = (0..99).map(|_| leader.observe_for(5, &down) + leader.observe_for(5, &healthy));
    assert_eq!(flaps.sum::<usize>(), 1);
    leader.observe_for(31, &healthy);
    let upgrade = failing(VersionMismatch, "cluster");
    assert_eq!((leader.observe_for(600, &upgrade), leader.observe_for(1, &upgrade)), (0, 1));
}

#[test]
fn an_unknown_condition_or_a_long_pause_neither_raises_nor_clears() {
    let mut leader = SteadyLeader::default();
    let down = failing(TrunkDown, "a");
    let unknown = Observation { unknown: vec![TrunkDown.matcher(None)], ..Observation::default() };
    assert_eq!(leader.observe_for(10, &down) + leader.observe_for(100, &unknown), 0);
    assert_eq!(leader.observe_for(1, &down), 1);
    leader.hysteresis = Hysteresis::default();
    assert_eq!(leader.observe_for(100, &unknown) + leader.observe_for(100, &down), 0);
    for _ in 0..2 {
        leader.now = leader.now.plus_ms(3_600_000);
        assert_eq!(leader.observe_for(1, &Observation::default()), 0);
    }
}

#[test]
fn an_alarm_raised_during_a_silence_is_notified_only_if_it_outlasts_it() {
    let mut leader = SteadyLeader::notifying();
    leader.observe_for(20, &failing(TrunkDown, "before"));
    let silence =
        Silence { matcher: TrunkDown.matcher(None), until: Millis(100_000), ..Silence::default() };
    leader.state.apply(AlarmCommand::Silence(silence));
    leader.observe_for(20, &failing(TrunkDown, "within beyond"));
    leader.observe_for(59, &failing(TrunkDown, "beyond"));
    assert_eq!(leader.pending(), ["Began before", "Ended before"]);
    leader.observe_for(1, &failing(TrunkDown, "beyond"));
    assert_eq!(leader.pending(), ["Began before", "Ended before", "Began beyond"]);
}

#[test]
fn a_new_receiver_gets_the_active_alarms_of_sufficient_severity() {
    let mut leader = SteadyLeader::default();
    let mut seen = failing(TrunkDown, "lasts");
    seen.found.extend(failing(ClockSkew, "mild").found);
    leader.observe_for(20, &failing(TrunkDown, "over lasts"));
    leader.observe_for(40, &seen);
    leader.config =
        config(&format!("{HOOK}min_severity = \"critical\"\nformat = \"alertmanager\""));
    assert_eq!(leader.observe_for(9, &seen), 1);
    assert_eq!(leader.pending(), ["Began lasts"]);
    let active = leader.state.table().active;
    let refresh = Notification::refresh("c", &leader.config.receivers[0], &active, Millis(0));
    let body = refresh.unwrap().body;
    assert!(
        body.contains("lasts") && !body.contains("mild") && body.contains("1970-01-02"),
        "{body}"
    );
}

#[test]
fn an_alarm_storm_hides_no_other_kind_and_all_tables_are_bounded() {
    let mut leader = SteadyLeader::notifying();
    let mut storm = failing(TrunkDown, &(0..300).map(|n| n.to_string() + " ").collect::<String>());
    storm.found.push(DiskFull.finding("node-1", &"é\n".repeat(999), ""));
    assert_eq!(leader.observe_for(20, &storm), 3);
    assert_eq!((leader.state.table().active.len(), leader.hysteresis.suppressed()), (51, 250));
    let begin = storm.found[..50].to_vec();
    let receivers = ["hook".into()].into();
    let end = begin.iter().map(|finding| finding.key.clone()).collect();
    let again = AlarmReview { begin, end, receivers, ..AlarmReview::default() };
    for revision in 3..44 {
        leader.state.apply(AlarmCommand::Review(AlarmReview { revision, ..again.clone() }));
    }
    let dropped = leader.state.table().platform.receivers["hook"].dropped;
    assert_eq!((leader.state.events(0).len(), dropped), (4_096, 4_151 - 4_096));
    for n in (0..=100).chain([0]) {
        let silence =
            Silence { matcher: Flood.matcher(Some(&n.to_string())), ..Silence::default() };
        let reply = leader.state.apply(AlarmCommand::Silence(silence));
        assert_eq!(matches!(reply, Reply::Rejected(_)), n == 100);
    }
}

fn alerting(kind: AlarmKind, tenants: impl Iterator<Item = String>) -> Observation {
    let found = tenants.map(|tenant| kind.alert(&tenant.into(), "cause", "step"));
    Observation { found: found.collect(), ..Observation::default() }
}

#[test]
fn thousands_of_alerts_neither_displace_nor_delay_an_alarm() {
    let mut leader = SteadyLeader::notifying();
    let mut seen = failing(TrunkDown, "carrier");
    seen.found.extend(alerting(TrunkDown, (0..5_000).map(|n| format!("t{n}"))).found);
    leader.observe_for(11, &seen);
    assert_eq!(leader.pending(), ["Began carrier"]);
    let table = leader.state.table();
    let receivers = ["hook".into()].into();
    let begin = seen.found.clone();
    let rest = AlarmReview { revision: table.revision, begin, receivers, ..AlarmReview::default() };
    leader.state.apply(AlarmCommand::Review(rest));
    assert_eq!(leader.observe_for(2, &seen), 0);
    let table = leader.state.table();
    assert_eq!((table.active.len(), table.open_alerts["trunk_down"]), (1, 5_000));
    assert_eq!((table.platform.last_event, table.customers.last_event), (1, 5_000));
    assert_eq!(leader.pending(), ["Began carrier"]);
}

#[test]
fn an_alert_is_notified_when_its_silence_ends_and_again_when_it_clears() {
    let mut leader = SteadyLeader::notifying();
    let silence =
        Silence { matcher: BalanceLow.matcher(None), until: Millis(50_000), ..Silence::default() };
    leader.state.apply(AlarmCommand::Silence(silence));
    let low = alerting(BalanceLow, ["acme".to_owned()].into_iter());
    leader.observe_for(49, &low);
    assert_eq!(leader.state.alerts().len(), 1);
    assert!(leader.pending_of(AlarmScope::Customers).is_empty());
    leader.observe_for(9, &low);
    leader.observe_for(31, &Observation::default());
    assert_eq!(leader.pending_of(AlarmScope::Customers), ["Began acme", "Ended acme"]);
    assert!(leader.state.table().open_alerts.is_empty() && leader.pending().is_empty());
}

#[test]
fn the_alarms_reference_is_current() {
    let mut page = ALARMS_INTRODUCTION.to_owned();
    for kind in AlarmKind::ALL {
        let name = kind.as_str();
        let condition = kind.condition();
        let remedy = kind.remedy();
        assert!(condition.ends_with('.') && remedy.ends_with('.'), "{name} lacks a description");
        let severity = kind.severity().as_str();
        let raises = match kind.concern() {
            Concern::Platform => format!("{severity} alarm"),
            Concern::Tenant => "alert".to_owned(),
            Concern::Owner => format!("{severity} alarm, or alert"),
        };
        page += &format!("| `{name}` | {raises} | {condition} | {remedy} |\n");
    }
    page += &format!(
        "\n## Limits\n\n| Item | Maximum | When the maximum is reached |\n|---|---|---|\n\
         | Active alarms | {} per kind, {} in total | Further alarms are not raised yet. See `holdline_alarms_suppressed`. |\n\
         | Open alerts | {} per kind; of a kind that the nodes detect, such as `trunk_down`, {} per node | Further alerts are not raised yet. |\n\
         | History | {} events of alarms, and {} of alerts | The oldest events are removed, even if undelivered. See `holdline_alarm_events_dropped_total`. |\n\
         | Silences | {} | New silences are rejected. |\n\
         | Receivers | {} | The configuration is rejected. |\n",
        AlarmTable::MAX_OF_KIND,
        AlarmTable::MAX_ACTIVE,
        AlarmTable::MAX_ALERTS_OF_KIND,
        crate::health::rules::alerts::AlertReport::MAX_OF_KIND,
        AlarmScope::Platform.max_events(),
        AlarmScope::Customers.max_events(),
        AlarmTable::MAX_SILENCES,
        AlarmTable::MAX_RECEIVERS,
    );
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference");
    let path = directory.join("alarms.md");
    if std::env::var_os("HOLDLINE_UPDATE_DOCS").is_some() {
        std::fs::create_dir_all(directory).unwrap();
        std::fs::write(&path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|written| written == page);
    assert!(is_current, "docs/reference/alarms.md is out of date: run `make reference`");
}

const ALARMS_INTRODUCTION: &str = "\
# Alarms

<!-- Generated by `make reference`. Do not edit. -->

An alarm has a kind, a subject (such as `node-2`, a trunk's name or `cluster`), a severity, a cause and a next step.
Alarms are replicated, so `holdline alarm list` and `GET /v1/alarms` show the same alarms on every node.
To send them to a webhook or to Alertmanager, see [Monitor a cluster](../how-to/monitor.md).

An alarm is raised when its condition has held for `alarms.raise_after_ms` (10 s by default), and cleared when the
condition has been absent for `alarms.clear_after_ms` (30 s by default). A flapping condition raises a single alarm.
An alarm stays active while its condition cannot be checked: for example, the alarms of a failed node remain until
the node returns or is removed. Without a quorum, no alarm is raised or cleared and no notification is sent.

**Critical** means that calls are failing, or will fail after one more fault. **Warning** means that you should
investigate today. While any alarm is active, the cluster's [health](../how-to/monitor.md#read-the-health) is not green.
The exception is an *advisory*: a hint at a possible or coming fault, which leaves the health unchanged.

A problem of one customer is an [*alert*](../how-to/monitor.md#watch-the-alerts-of-customers) of its tenant instead.
Alerts are raised, cleared and silenced like alarms, but never affect the health. `holdline alert list` shows them. A kind
that is marked \"or alert\" raises one if its trunk, webhook or user belongs to a tenant.

## Kinds

| Kind | Raises | Condition | What to do |
|---|---|---|---|
";
