//! `holdline upgrade`: takes the nodes to another version, one at a time.
//!
//! The command stores nothing. It derives each step from the nodes' versions and drain flags, so it
//! can be interrupted and repeated, from any host. A rollback is an upgrade to the old version,
//! and is possible until `holdline upgrade finalize` switches the cluster to the new format.
//!
//! Invariant: a node is drained, and is handed over for its restart, only while the other nodes are
//! healthy and keep a quorum without it.

use std::collections::BTreeSet;
use std::process::Command;

use holdline_api as api;
use holdline_api::{Client, ClusterHealthView, FinalizedView, NodeView, TestCallBody, YesQuery};

use super::{drain, selftest, status};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::repeat::{NOTE_AFTER, NOTE_EVERY, WaitArgs};
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct UpgradeArgs {
    /// Version that all nodes are to run, as its `holdline --version` prints it
    #[arg(value_name = "VERSION", required = true, value_parser = version)]
    wanted: Option<String>,
    /// Shell command that installs a version on a node and restarts it. It gets UPGRADE_NODE,
    /// UPGRADE_HOST and UPGRADE_VERSION in its environment. Without it, you do this yourself
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
    /// How long to wait for each step
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = human::seconds)]
    timeout: u64,
    #[command(subcommand)]
    command: Option<UpgradeCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum UpgradeCommand {
    /// Switch the cluster to the format of its new version, which ends rollback
    ///
    /// Every member must be up and run the new version. Repeating the command changes nothing.
    Finalize,
}

/// Rejects the version of a Debian package, such as `1.1.0-1`, which no node would ever report.
fn version(text: &str) -> Result<String, String> {
    let parts = text.rsplit_once('-').filter(|(_, revision)| revision.parse::<u32>().is_ok());
    let version = parts.map_or(text, |(upstream, _)| upstream).replace('~', "-");
    if version == text {
        return Ok(version);
    }
    Err(format!(
        "this is the version of a package: use {version}, as `holdline --version` prints it"
    ))
}

#[derive(Debug, thiserror::Error)]
enum UpgradeError {
    #[error(
        "a rolling upgrade needs 3 voters, and the cluster has {0}: add nodes, or install the new \
         version and restart, which interrupts service"
    )]
    TooFewVoters(usize),
    #[error("the --exec command failed ({0})")]
    Hook(String),
    #[error("it restarted with version {0}")]
    OtherVersion(String),
    #[error("its test call failed ({0})")]
    TestCall(String),
    #[error("node {node} was not upgraded: {cause}; {outcome}")]
    Stopped { node: u64, cause: String, outcome: String },
}

impl From<UpgradeError> for CliError {
    fn from(error: UpgradeError) -> Self {
        Self::failed(error)
    }
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &UpgradeArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    if let Some(UpgradeCommand::Finalize) = args.command {
        return finalize(target, output);
    }
    let version = args.wanted.as_deref().expect("clap requires a version without a subcommand");
    let mut upgrade = Upgrade { client: target.client()?, version, args, output };
    let voters = upgrade.health()?.members.iter().filter(|node| node.voter).count();
    if voters < 3 {
        return Err(UpgradeError::TooFewVoters(voters).into());
    }
    let mut verified = BTreeSet::new();
    let mut has_restarted = false;
    loop {
        let health = upgrade.wait(|health| {
            // A node that is already out of service goes first, whatever its own problems are.
            obstacle(health, next_node(health, version).filter(|node| is_out(node)))
        })?;
        // An earlier run may have ended between a node's restart and its verification.
        for node in health.members.iter().filter(|node| runs(node, version)) {
            if verified.insert(node.id) {
                upgrade.test_call(node).map_err(|cause| UpgradeError::Stopped {
                    node: node.id,
                    cause: cause.to_string(),
                    outcome: "fix it and repeat this command, or run it with the old version"
                        .into(),
                })?;
            }
        }
        let Some(node) = next_node(&health, version) else {
            return upgrade.finish(has_restarted);
        };
        upgrade.step(node)?;
        has_restarted = true;
        verified.insert(node.id);
    }
}

fn finalize(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let request = |yes| api::finalize_upgrade(&YesQuery { yes });
    let Some(FinalizedView { format, changed }) = target.fetch_confirmed(request, output)? else {
        return Ok(());
    };
    Ok(output.line(&match changed {
        true => format!("finalized the upgrade: the cluster now uses format {format}"),
        false => format!("the cluster already uses format {format}; nothing was changed"),
    })?)
}

struct Upgrade<'a> {
    client: Client,
    version: &'a str,
    args: &'a UpgradeArgs,
    output: &'a mut Console,
}

impl Upgrade<'_> {
    /// Upgrades one node, or goes back.
    fn step(&mut self, node: &NodeView) -> Result<(), CliError> {
        let id = node.id;
        let version = self.version;
        let old = human::dash(node.version.as_ref());
        self.output.line(&format!("node {id}: changing from {old} to {version}"))?;
        let upgraded = self.drain(id).and_then(|drained| self.replace(&drained, version));
        let Err(cause) = upgraded else { return Ok(()) };
        // The usual advice after a timeout does not apply, because the step is about to be undone.
        let cause = match cause {
            CliError::WaitTimeout { seconds, missing } => {
                format!("timed out after {seconds} s: {missing}")
            }
            other => other.to_string(),
        };
        self.output.line(&format!("node {id}: {cause}"))?;
        let outcome = self.go_back(id, &old).unwrap_or_else(|error| {
            format!("going back failed too ({error}): see its log, and holdline status")
        });
        Err(UpgradeError::Stopped { node: id, cause, outcome }.into())
    }

    /// Waits until a node can be stopped, and returns its status at that time.
    fn drain(&mut self, id: u64) -> Result<NodeView, CliError> {
        self.wait(|health| obstacle(health, member(health, id)))?;
        self.client.send(api::drain_node(id))?;
        let health = self.wait(|health| {
            let node = member(health, id)?;
            obstacle(health, Some(node)).or_else(|| drain::pending(node, true))
        })?;
        self.output.line(&format!("node {id}: drained, and safe to restart"))?;
        member(&health, id).cloned().ok_or_else(|| CliError::failed("it is no longer a member"))
    }

    /// Has a drained node restarted with `version`, and verifies it.
    fn replace(&mut self, before: &NodeView, version: &str) -> Result<(), CliError> {
        let id = before.id;
        let host = before.rpc.as_deref().unwrap_or_default();
        let host = host.rsplit_once(':').unwrap_or_default().0.trim_matches(['[', ']']);
        match &self.args.exec {
            Some(command) => run_hook(command, id, host, version)?,
            None => self.output.line(&format!(
                "node {id}: on {host}, install {version} and run: systemctl restart holdline"
            ))?,
        }
        let health = self.wait(|health| {
            // A restart ends the drain.
            let node = member(health, id)?;
            let has_restarted = node.started_at != before.started_at && !node.draining;
            (!has_restarted).then(|| format!("node {id} has not restarted"))
        })?;
        if let Some(other) = member(&health, id).filter(|node| !runs(node, version)) {
            return Err(UpgradeError::OtherVersion(human::dash(other.version.as_ref())).into());
        }
        let health = self.wait(|health| {
            obstacle(health, None).or_else(|| drain::pending(member(health, id)?, false))
        })?;
        member(&health, id).map_or(Ok(()), |node| self.test_call(node))
    }

    fn test_call(&mut self, node: &NodeView) -> Result<(), CliError> {
        let id = node.id;
        let version = human::dash(node.version.as_ref());
        // A witness or a learner handles no calls.
        if node.slots_owned == 0 {
            return Ok(self
                .output
                .line(&format!("node {id}: runs {version}, and has caught up"))?);
        }
        let call = selftest::place(&self.client, id, &TestCallBody::default())?;
        if call.passed != Some(true) {
            return Err(UpgradeError::TestCall(call.detail).into());
        }
        Ok(self.output.line(&format!("node {id}: runs {version}, and passed a test call"))?)
    }

    /// Returns a node to its old version and to service, as far as possible, and describes the
    /// outcome.
    fn go_back(&mut self, id: u64, old: &str) -> Result<String, CliError> {
        let manual = format!("repeat this command, or go back with: holdline upgrade {old}");
        let health = match self.health() {
            Ok(health) => health,
            Err(error) => return Ok(format!("{error}; when a node responds, {manual}")),
        };
        let Some(node) = member(&health, id) else { return Ok(manual) };
        if node.alive && runs(node, old) {
            self.client.send(api::undrain_node(id))?;
            return Ok(format!("it is back in service with {old}; to retry, repeat this command"));
        }
        if self.args.exec.is_none() {
            return Ok(format!("see its log, then {manual}"));
        }
        self.output.line(&format!("node {id}: going back to {old}"))?;
        let drained = self.drain(id)?;
        self.replace(&drained, old)?;
        Ok(format!("it is back in service with {old}; to roll back all: holdline upgrade {old}"))
    }

    /// Reports the result, and whether the upgrade has to be finalized.
    fn finish(&mut self, has_restarted: bool) -> Result<(), CliError> {
        let health = self.wait(|health| {
            let node = health.members.iter().find(|node| node.max_format.is_none())?;
            Some(format!("node {} has not reported its format", node.id))
        })?;
        let count = health.members.len();
        let version = self.version;
        self.output.line(&match has_restarted {
            true => format!("all {count} nodes run {version}"),
            false => format!("all {count} nodes already run {version}, so none was restarted"),
        })?;
        let same =
            || format!("format {} is unchanged, so there is nothing to finalize", health.format);
        Ok(self.output.line(&status::format_line(&health).unwrap_or_else(same))?)
    }

    fn health(&self) -> Result<ClusterHealthView, CliError> {
        Ok(status::best(&self.client)?.1)
    }

    /// Waits until there is a quorum and nothing is `missing`, and returns the health at that time.
    /// A long wait is explained on standard error.
    fn wait(
        &mut self,
        missing: impl Fn(&ClusterHealthView) -> Option<String>,
    ) -> Result<ClusterHealthView, CliError> {
        let mut last = None;
        let mut polls = 0_u32;
        WaitArgs::seconds(self.args.timeout).until(|| {
            let missing = match self.health() {
                Ok(health) if health.has_quorum() => missing(last.insert(health)),
                Ok(health) => Some(format!("node {} sees no quorum", health.served_by)),
                // A local node has a new token after its restart.
                Err(CliError::Client(error)) if error.status() == Some(401) => {
                    Some(error.to_string())
                }
                Err(error) => return Err(error),
            };
            polls += 1;
            if let Some(missing) = missing.as_ref().filter(|_| polls % NOTE_EVERY == NOTE_AFTER) {
                self.output.note(&format!("waiting: {missing}"));
            }
            Ok(missing)
        })?;
        Ok(last.expect("the wait ends only after a response"))
    }
}

fn run_hook(command: &str, node: u64, host: &str, version: &str) -> Result<(), UpgradeError> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdout(crate::output::for_child());
    shell.env("UPGRADE_NODE", node.to_string());
    match shell.env("UPGRADE_HOST", host).env("UPGRADE_VERSION", version).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(UpgradeError::Hook(status.to_string())),
        Err(error) => Err(UpgradeError::Hook(error.to_string())),
    }
}

fn member(health: &ClusterHealthView, id: u64) -> Option<&NodeView> {
    health.members.iter().find(|node| node.id == id)
}

fn runs(node: &NodeView, version: &str) -> bool {
    node.version.as_deref() == Some(version)
}

const fn is_out(node: &NodeView) -> bool {
    node.draining || !node.alive
}

/// Returns the node to upgrade next. The leader goes last, which saves an election.
fn next_node<'a>(health: &'a ClusterHealthView, version: &str) -> Option<&'a NodeView> {
    let pending = health.members.iter().filter(|node| !runs(node, version));
    pending.min_by_key(|node| (!is_out(node), node.leader, node.id))
}

/// Returns why the upgrade must not continue. `out` is the node that is being upgraded: its own
/// problems do not count. Without one, the cluster must be able to lose any node.
fn obstacle(health: &ClusterHealthView, out: Option<&NodeView>) -> Option<String> {
    let blocking = health.reasons.iter().find(|reason| {
        let code = reason.code.as_str();
        let is_expected = out.is_some_and(|node| {
            reason.node == Some(node.id) || (!node.alive && code == "quorum_at_risk")
        });
        reason.blocks_restart && !reason.resolved && !is_expected
    });
    if let Some(reason) = blocking {
        return Some(reason.detail.clone());
    }
    let needs_spare = out.is_none_or(|node| node.alive && node.voter);
    (needs_spare && health.failure_tolerance == 0).then(|| "failure tolerance is 0".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_version_of_a_package_is_rejected_with_the_one_to_use() {
        for (package, binary) in
            [("1.1.0-2", "1.1.0"), ("1.1.0~rc.1-1", "1.1.0-rc.1"), ("1.1.0~rc.1", "1.1.0-rc.1")]
        {
            assert!(version(package).unwrap_err().contains(&format!("use {binary},")));
            assert_eq!(version(binary).as_deref(), Ok(binary));
        }
    }

    #[test]
    fn only_an_unresolved_reason_that_blocks_a_restart_is_an_obstacle() {
        let obstacle_with = |blocks_restart: bool, resolved: bool| {
            let reason = json!({
                "status": "yellow", "code": "any_kind", "subject": "acme", "detail": "cause",
                "next_step": "step", "blocks_restart": blocks_restart, "resolved": resolved
            });
            let health = json!({
                "status": "yellow", "reasons": [reason], "cluster": "test", "served_by": 1,
                "term": 1, "format": 1, "quorum": 2, "voters_alive": 3, "failure_tolerance": 1,
                "committed_index": 1, "applied_index": 1, "slots": 3, "calls": 0, "members": [],
                "pop_losses": [], "layout_warnings": []
            });
            let health: ClusterHealthView = serde_json::from_value(health).unwrap();
            obstacle(&health, None)
        };
        assert_eq!(obstacle_with(false, false), None);
        assert_eq!(obstacle_with(true, false).as_deref(), Some("cause"));
        assert_eq!(obstacle_with(true, true), None);
    }
}
