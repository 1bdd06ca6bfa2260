//! `holdline call cap list`, `set` and `remove`: caps on calls that are up, which are part of the limits.

use holdline_admin::view::CapsView;
use serde_json::json;

use crate::CliError;
use crate::args::{CapCommand, CapSetArgs, ClusterTarget, OutputFormat};
use crate::client::{AdminClient, encoded};
use crate::human;
use crate::output::Console;

pub(super) fn run(
    target: &ClusterTarget,
    command: &CapCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        CapCommand::List => list(target, output),
        CapCommand::Set(args) => set(target, args, output),
        CapCommand::Remove { name, version } => {
            AdminClient::new(target)?.delete(&path(name, *version))?;
            if target.output == OutputFormat::Json {
                return Ok(());
            }
            Ok(output.line(&format!("the cap {name} is gone"))?)
        }
    }
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let answer = AdminClient::new(target)?.get("/v1/caps", &[])?;
    if target.output == OutputFormat::Json {
        return Ok(output.line(&answer.body)?);
    }
    let caps: CapsView = answer.read()?;
    output.line(&format!("version {}, {} calls up", caps.version, caps.calls_up))?;
    let rows = caps.items.iter().map(|cap| {
        let most = cap.fullest.first();
        let up = most.map_or(0, |most| most.calls);
        let value = most.map(|most| most.value.clone()).filter(|value| !value.is_empty());
        let (name, by) = (cap.name.clone(), human::dash(cap.by.clone()));
        vec![name, by, cap.calls.to_string(), up.to_string(), human::dash(value)]
    });
    Ok(output.table(&["CAP", "BY", "CALLS", "MOST UP", "OF"], &[2, 3], rows.collect())?)
}

fn set(target: &ClusterTarget, args: &CapSetArgs, output: &mut Console) -> Result<(), CliError> {
    let body = json!({
        "calls": args.calls,
        "by": args.by,
        "status": args.status,
        "match": {
            "tenant": args.tenant,
            "trunk": args.trunk,
            "trunk_out": args.trunk_out,
            "callee": args.called,
        },
    });
    let answer =
        AdminClient::new(target)?.put(&path(&args.name, args.version), &body.to_string())?;
    if target.output == OutputFormat::Json {
        return Ok(output.line(&answer.body)?);
    }
    let caps: CapsView = answer.read()?;
    let (name, calls, version) = (&args.name, args.calls, caps.version);
    Ok(output.line(&format!("the cap {name} is {calls} calls, as of version {version}"))?)
}

fn path(name: &str, version: Option<u64>) -> String {
    let query = version.map(|version| format!("?version={version}")).unwrap_or_default();
    format!("/v1/caps/{}{query}", encoded(name))
}
