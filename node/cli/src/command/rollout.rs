//! Makes one configuration change on several clusters, one after the other (ADR 27).
//!
//! Invariant: no cluster is changed unless all have accepted the plan, and each is changed only from
//! the version that its plan was made for.
//!
//! Invariant: a cluster is changed only if the one before it has activated the change and has no new
//! problem. A rollout keeps no state, so the same command continues one that has stopped.

use std::time::Duration;

use holdline_api::{
    Client, ClientError, ClusterHealthView, ConfigChangedView, ConfigQuery, Grid, Reason,
    ToCell as _,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::status;
use crate::clusters::{Cluster, ClustersArgs, cause, in_parallel};
use crate::error::{CliError, FAILED, UNHEALTHY, USAGE};
use crate::human;
use crate::output::Console;
use crate::repeat::{WaitArgs, pause};
use crate::target::ClusterTarget;

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct RolloutArgs {
    #[command(flatten)]
    pub(super) selection: ClustersArgs,
    /// With --clusters, how long a cluster runs the change before its health is checked and the
    /// next one is changed
    #[arg(long, value_name = "DURATION", value_parser = human::seconds)]
    #[arg(default_value = "15s", requires = "clusters")]
    pub(super) observe: u64,
}

/// A change that can be rolled out. Sending it a second time must change nothing.
pub(super) trait Change: Sync {
    /// A cluster's response.
    type View: Serialize + Send;

    fn send(
        &self,
        cluster: &str,
        client: &Client,
        query: &ConfigQuery,
    ) -> Result<Self::View, ClientError>;

    fn outcome(view: &Self::View) -> &ConfigChangedView;

    /// `is_dry_run` is false if the change is made afterwards.
    fn print_plan(
        view: &Self::View,
        is_dry_run: bool,
        output: &mut Console,
    ) -> Result<(), CliError>;
}

/// One cluster's part of a rollout.
struct Step {
    client: Client,
    /// The health before the rollout.
    health: ClusterHealthView,
    plan: ConfigChangedView,
    report: Report,
}

/// What has become of a cluster.
#[derive(Serialize)]
struct Report {
    cluster: String,
    state: State,
    previous_version: u64,
    /// `None` if the state is unknown.
    version: Option<u64>,
    /// The cluster's response to the change, or else to the plan.
    response: Value,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    /// The change has not been sent, or was rejected.
    NotChanged,
    Changed,
    /// The cluster already had the change.
    UpToDate,
    /// The change was sent, and may or may not have been committed.
    Unknown,
}

/// Plans a change on all clusters, and makes it unless `query` is for a dry run.
pub(super) fn run<C: Change>(
    target: &ClusterTarget,
    clusters: &[Cluster],
    change: &C,
    query: &ConfigQuery,
    observe: Duration,
    output: &mut Console,
) -> Result<(), CliError> {
    if query.version.is_some() && clusters.len() > 1 {
        let error = "--if-version needs a single cluster, because each has its own versions";
        return Err(failure(USAGE, error.to_owned()));
    }
    let mut steps = plan(target, clusters, change, query, output)?;
    if query.dry_run {
        return if target.is_json() { report(target, &steps, output) } else { Ok(()) };
    }
    check_resumption(&steps)?;
    confirm(target, &steps, output)?;
    let mut stopped = None;
    for step in &mut steps {
        if let Err(error) = step.apply(change, query, observe, output) {
            stopped = Some((step.report.cluster.clone(), error));
            break;
        }
    }
    report(target, &steps, output)?;
    let Some((cluster, error)) = stopped else { return Ok(()) };
    let mut lines = vec![format!("the rollout stopped at {cluster}: {}", cause(&error))];
    lines.extend(steps.iter().filter_map(|step| step.report.advice()));
    lines.push("to continue, fix the problem and run the same command again".to_owned());
    Err(failure(error.exit_code(), lines.join("\n")))
}

/// Plans the change on all clusters, and prints the plans.
fn plan<C: Change>(
    target: &ClusterTarget,
    clusters: &[Cluster],
    change: &C,
    query: &ConfigQuery,
    output: &mut Console,
) -> Result<Vec<Step>, CliError> {
    let dry_run = ConfigQuery { dry_run: true, ..query.clone() };
    let results = in_parallel(clusters, |cluster| -> Result<_, CliError> {
        let client = cluster.client(target)?;
        let (_, health, _) = status::best(&client)?;
        let view = change.send(&cluster.name, &client, &dry_run)?;
        let plan = C::outcome(&view).clone();
        let report = Report {
            cluster: cluster.name.clone(),
            state: State::NotChanged,
            previous_version: plan.version,
            version: Some(plan.version),
            response: json!(view),
        };
        Ok((Step { client, health, plan, report }, view))
    });
    let mut steps: Vec<Step> = Vec::new();
    let mut lines = Vec::new();
    let mut exit_code = FAILED;
    for (cluster, result) in clusters.iter().zip(results) {
        let name = &cluster.name;
        let (step, view) = match result {
            Ok(planned) => planned,
            Err(error) => {
                exit_code = exit_code.max(error.exit_code());
                lines.push(format!("{name}: {}", cause(&error)));
                continue;
            }
        };
        let id = &step.health.cluster_id;
        if let Some(twin) = steps.iter().find(|other| other.health.cluster_id == *id) {
            let twin = &twin.report.cluster;
            let error = format!("{twin} and {name} are the same cluster; name only one of them");
            return Err(failure(USAGE, error));
        }
        if !target.is_json() {
            output.status(&format!("{name} ("), step.health.status, "):")?;
            C::print_plan(&view, query.dry_run, output)?;
            output.line("")?;
        }
        steps.push(step);
    }
    if lines.is_empty() {
        return Ok(steps);
    }
    lines.push("no cluster was changed".to_owned());
    if !steps.is_empty() {
        lines.push(format!("to leave out those that failed, use --clusters {}", names(&steps)));
    }
    Err(failure(exit_code, lines.join("\n")))
}

/// Rejects a rollout that would pass a cluster which already has the change and has a problem. The
/// change may have caused it, and a job that is retried would otherwise spread the change.
fn check_resumption(steps: &[Step]) -> Result<(), CliError> {
    let last = steps.iter().rposition(Step::has_changes).unwrap_or(0);
    for step in steps.iter().take(last).filter(|step| !step.has_changes()) {
        if let Some(problem) = new_problem(&[], &step.health.reasons) {
            let error = format!(
                "{} already has the change, and is not green: {}\nno cluster was changed\n\
                 if the change is not the cause, leave it out with --clusters {}",
                step.report.cluster,
                problem.detail,
                names(steps.iter().filter(|step| step.has_changes()))
            );
            return Err(failure(UNHEALTHY, error));
        }
    }
    Ok(())
}

/// A script needs `--yes` only for destructive effects, so that it need not confirm those blindly.
fn confirm(target: &ClusterTarget, steps: &[Step], output: &mut Console) -> Result<(), CliError> {
    let mut sentences = Vec::new();
    for step in steps.iter().filter(|step| !step.plan.effects.is_empty()) {
        sentences.push(format!(
            "In {}, this {}.",
            step.report.cluster,
            step.plan.effects.join("; ")
        ));
    }
    if output.is_interactive() && steps.iter().any(Step::has_changes) {
        let changed = names(steps.iter().filter(|step| step.has_changes()));
        sentences.push(format!("The clusters are changed in the order {changed}."));
    }
    if sentences.is_empty() {
        return Ok(());
    }
    target.confirm(&format!("{} Continue?", sentences.join(" ")), output)
}

impl Step {
    fn has_changes(&self) -> bool {
        !self.plan.changes.is_empty()
    }

    /// Makes the change, and waits until it is active and the cluster has no new problem.
    fn apply<C: Change>(
        &mut self,
        change: &C,
        query: &ConfigQuery,
        observe: Duration,
        output: &mut Console,
    ) -> Result<(), CliError> {
        let name = self.report.cluster.clone();
        let yes = !self.plan.effects.is_empty();
        let based_on = |version| ConfigQuery { version: Some(version), yes, ..query.clone() };
        output.note(&format!("{name}: applying"));
        let sent = change.send(&name, &self.client, &based_on(self.plan.version));
        if sent.as_ref().is_err_and(may_have_committed) {
            self.report.state = State::Unknown;
            self.report.version = None;
        }
        let view = sent?;
        let ConfigChangedView { version, confirm_by, mut nodes_behind, .. } =
            C::outcome(&view).clone();
        self.report.state =
            if version == self.plan.version { State::UpToDate } else { State::Changed };
        self.report.version = Some(version);
        self.report.response = json!(view);
        output.note(&format!("{name}: version {version} is active"));
        if let Some(until) = confirm_by {
            output.note(&format!(
                "{name}: it will be rolled back at {} UTC unless you run: holdline config confirm --context {name}",
                until.to_cell()
            ));
        }
        if self.has_changes() {
            pause(observe);
        }
        let waited = WaitArgs::seconds(recovery_seconds(observe)).until(|| {
            if self.first_alive(&nodes_behind).is_some() {
                // Only the response to a change reports which nodes have activated it.
                let view = change.send(&name, &self.client, &based_on(version))?;
                nodes_behind.clone_from(&C::outcome(&view).nodes_behind);
            }
            if let Some(node) = self.first_alive(&nodes_behind) {
                return Ok(Some(format!("node {node} has not activated version {version}")));
            }
            let (_, health, _) = status::best(&self.client)?;
            let problem = new_problem(&self.health.reasons, &health.reasons);
            Ok(problem.map(|problem| format!("it has a new problem: {}", problem.detail)))
        });
        match waited {
            Err(CliError::WaitTimeout { missing, .. }) => Err(failure(UNHEALTHY, missing)),
            other => other,
        }
    }

    /// Returns the first of these nodes that was up before the rollout.
    fn first_alive(&self, nodes: &[u64]) -> Option<u64> {
        let alive = self.health.members.iter().filter(|node| node.alive);
        alive.map(|node| node.id).find(|id| nodes.contains(id))
    }
}

impl Report {
    /// Returns how to undo the change, or to find out whether it was made.
    fn advice(&self) -> Option<String> {
        let Self { cluster, previous_version, .. } = self;
        match self.state {
            // Version 1 has no predecessor.
            State::Changed if *previous_version > 0 => Some(format!(
                "to roll back {cluster}: holdline config rollback {previous_version} --context {cluster}"
            )),
            State::Unknown => Some(format!(
                "to see whether {cluster} was changed: holdline config history --context {cluster}"
            )),
            State::Changed | State::NotChanged | State::UpToDate => None,
        }
    }
}

/// A version conflict counts, because a second node reports one if the first has committed the change
/// without responding.
fn may_have_committed(error: &ClientError) -> bool {
    match error {
        ClientError::Rejected(problem) => problem.status >= 500 || problem.is_version_conflict(),
        ClientError::Unreachable { .. } | ClientError::Unexpected { .. } => true,
    }
}

/// Returns the worst problem of `now` that `before` lacks, or has with a lower severity.
fn new_problem<'a>(before: &[Reason], now: &'a [Reason]) -> Option<&'a Reason> {
    let is_known = |new: &Reason| {
        let mut known = before.iter().filter(|old| !old.resolved);
        known.any(|old| {
            old.code == new.code && old.subject == new.subject && old.status >= new.status
        })
    };
    now.iter().find(|reason| !reason.resolved && !is_known(reason))
}

fn report(target: &ClusterTarget, steps: &[Step], output: &mut Console) -> Result<(), CliError> {
    let reports: Vec<&Report> = steps.iter().map(|step| &step.report).collect();
    if target.is_json() {
        return Ok(output.line(&json!({ "items": reports }).to_string())?);
    }
    let rows = reports.iter().map(|report| {
        let state = match report.state {
            State::NotChanged => "not changed",
            State::Changed => "changed",
            State::UpToDate => "up to date",
            State::Unknown => "unknown",
        };
        let Report { cluster, previous_version, version, .. } = report;
        vec![cluster.to_cell(), state.to_cell(), previous_version.to_cell(), version.to_cell()]
    });
    let columns = ["Cluster", "State", "Previous version", "Version"].map(str::to_owned).into();
    Ok(output.grid(&Grid { columns, rows: rows.collect() })?)
}

/// Returns the clusters as a value of `--clusters`.
fn names<'a>(steps: impl IntoIterator<Item = &'a Step>) -> String {
    steps.into_iter().map(|step| step.report.cluster.as_str()).collect::<Vec<_>>().join(",")
}

fn failure(exit_code: u8, error: String) -> CliError {
    CliError::Command { exit_code, error: error.into() }
}

/// Returns how long a cluster may take after `observe` to activate a change on all nodes, and to lose
/// a new problem.
fn recovery_seconds(observe: Duration) -> u64 {
    observe.as_secs().saturating_mul(2).clamp(5, 30)
}

#[cfg(test)]
mod tests {
    use holdline_api::HealthStatus::{self, Red, Yellow};

    use super::*;

    fn trunk_down(status: HealthStatus, trunk: &str, resolved: bool) -> Reason {
        Reason {
            status,
            code: "trunk_down".to_owned(),
            node: None,
            subject: trunk.to_owned(),
            alarm: None,
            resolved,
            blocks_restart: false,
            detail: String::new(),
            next_step: String::new(),
        }
    }

    #[test]
    fn the_time_to_recover_is_twice_the_observation_within_bounds() {
        let observed = [0, 10, 15, 600].map(Duration::from_secs);
        assert_eq!(observed.map(recovery_seconds), [5, 20, 30, 30]);
    }

    #[test]
    fn only_a_problem_that_is_new_or_worse_stops_a_rollout() {
        let before = [trunk_down(Yellow, "a", false), trunk_down(Yellow, "b", true)];
        for (now, stops) in [
            (trunk_down(Yellow, "a", false), false),
            (trunk_down(Red, "a", false), true),
            (trunk_down(Yellow, "b", false), true),
            (trunk_down(Yellow, "c", false), true),
            (trunk_down(Yellow, "c", true), false),
        ] {
            assert_eq!(
                new_problem(&before, std::slice::from_ref(&now)).is_some(),
                stops,
                "{now:?}"
            );
        }
    }
}
