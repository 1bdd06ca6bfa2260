//! `holdline selftest`: places a loopback call on every node and, with `--callee`, a real call from
//! every node through every trunk group.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{Client, ClusterHealthView, TestCallBody, TestCallView, counted};
use serde_json::json;

use crate::error::{CliError, UNHEALTHY};
use crate::output::Console;
use crate::repeat;
use crate::target::{ClusterTarget, OutputFormat};

#[derive(Debug, clap::Args)]
pub(crate) struct SelftestArgs {
    /// Also call this number, once as routed and once through each trunk group. With GROUP=, call
    /// it through that group only. Can be repeated. Carriers may charge for these calls
    #[arg(long, value_name = "[GROUP=]NUMBER")]
    callee: Vec<String>,
    /// Calling number to present to carriers
    #[arg(long, value_name = "NUMBER")]
    caller: Option<String>,
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &SelftestArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = target.client()?;
    let health = health_after_startup(&client)?;
    let groups = routed_groups(&client.fetch(api::get_config())?.text);
    let calls = args.calls(&groups);
    let (nodes, idle): (Vec<_>, Vec<_>) =
        health.members.iter().partition(|node| !node.alive || node.slots_owned > 0);
    // Test calls destroy nothing, so a script needs no --yes.
    if let count @ 1.. = (calls.len() - 1) * nodes.len()
        && output.is_interactive()
    {
        target.confirm(&format!("Place {count} calls, which carriers may charge for?"), output)?;
    }
    let mut items = Vec::new();
    let mut failed = 0;
    for (call, node) in calls.iter().flat_map(|call| nodes.iter().map(move |node| (call, node.id)))
    {
        let result = place(&client, node, call)?;
        if !target.is_json() {
            output.line(&line(node, call, &result))?;
            if let Some(id) = result.call.as_ref().filter(|_| result.passed != Some(true)) {
                output.line(&format!("        details: holdline call trace {id}"))?;
            }
        }
        items.push(json!({ "node": node, "to": call.to, "group": call.group, "result": result }));
        failed += usize::from(result.passed != Some(true));
    }
    output.line(&match target.output {
        OutputFormat::Json => json!({ "items": items }).to_string(),
        OutputFormat::Table => {
            format!("{} of {} passed", items.len() - failed, counted(items.len(), "call"))
        }
    })?;
    for node in idle {
        output.note(&format!("not tested: node {}, which owns no slots", node.id));
    }
    if args.callee.is_empty() {
        output.note("not tested: trunks; add --callee NUMBER to place real calls");
    } else {
        output.note(
            "a group passes if any of its trunks passes; trunks outside groups are tested only \
         if the number is routed to them",
        );
        for group in groups
            .iter()
            .filter(|group| calls.iter().all(|call| call.group.as_ref() != Some(group)))
        {
            output.note(&format!("not tested: group {group}; add --callee {group}=NUMBER"));
        }
    }
    Ok(if failed == 0 && !items.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

impl SelftestArgs {
    /// Returns the calls that each node places, starting with the loopback call.
    fn calls(&self, groups: &BTreeSet<String>) -> Vec<TestCallBody> {
        let call = |group: Option<&str>, to: &str| TestCallBody {
            to: Some(to.to_owned()),
            from: self.caller.clone(),
            group: group.map(str::to_owned),
        };
        let named: Vec<_> = self.callee.iter().filter_map(|to| to.split_once('=')).collect();
        let others = groups.iter().filter(|group| named.iter().all(|(name, _)| name != group));
        let mut calls = vec![TestCallBody::default()];
        for number in self.callee.iter().filter(|to| !to.contains('=')) {
            calls.push(call(None, number));
            calls.extend(others.clone().map(|group| call(Some(group), number)));
        }
        calls.extend(named.iter().map(|(group, number)| call(Some(group), number)));
        calls
    }
}

/// Returns the cluster's health, after giving a node that has just started time to open its
/// addresses.
fn health_after_startup(client: &Client) -> Result<ClusterHealthView, CliError> {
    const STARTING: [&str; 6] = ["formed", "leader", "configuration", "lease", "slots", "sip"];
    for _ in 0..STARTUP_POLLS {
        let health = client.fetch(api::cluster_health())?;
        if !STARTING.iter().any(|check| health.failed_checks.contains_key(*check)) {
            return Ok(health);
        }
        repeat::pause(Duration::from_millis(250));
    }
    Ok(client.fetch(api::cluster_health())?)
}

/// About ten seconds.
const STARTUP_POLLS: u32 = 40;

fn routed_groups(config: &str) -> BTreeSet<String> {
    let config: toml::Table = config.parse().unwrap_or_default();
    let routes = config.get("route").and_then(toml::Value::as_array).into_iter().flatten();
    routes.filter_map(|route| Some(route.get("group")?.as_str()?.to_owned())).collect()
}

/// Places one test call and waits for its result. An unreachable node counts as a failed call, but
/// a rejected request aborts the test.
pub(super) fn place(
    client: &Client,
    node: u64,
    call: &TestCallBody,
) -> Result<TestCallView, CliError> {
    let name = getrandom::u64().map_err(|error| std::io::Error::other(error.to_string()))?;
    let name = format!("{name:016x}");
    let mut response = client.fetch(api::place_test_call(node, &name, call));
    let mut view = TestCallView::default();
    loop {
        match response {
            Ok(newer) => view = newer,
            Err(error) if view.detail.is_empty() && !error.is_transient() => {
                return Err(error.into());
            }
            Err(error) => {
                view.passed = Some(false);
                view.detail = error.to_string();
            }
        }
        if view.passed.is_some() {
            return Ok(view);
        }
        repeat::pause(Duration::from_millis(100));
        response = client.fetch(api::show_test_call(node, &name));
    }
}

fn line(node: u64, call: &TestCallBody, result: &TestCallView) -> String {
    let path = match (&call.group, &call.to) {
        (Some(group), _) => format!("group {group}"),
        (None, Some(_)) => "as routed".to_owned(),
        (None, None) => "loopback".to_owned(),
    };
    let path = result.trunk.iter().fold(path, |path, trunk| format!("{path} → {trunk}"));
    let pdd = result.pdd_ms.map(|ms| format!("{ms} ms")).unwrap_or_default();
    let outcome = if result.passed == Some(true) { "ok" } else { "FAILED" };
    format!("{outcome:<8}node {node}  {path:<28} {pdd:>8}  {}", result.detail)
}
