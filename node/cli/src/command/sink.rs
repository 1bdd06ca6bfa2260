//! `holdline sink` and `holdline cdr consumer`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    CdrConsumerBody, CdrConsumerView, CdrFilterView, CommitQuery, SeekQuery, SinkView, YesQuery,
};

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum SinkCommand {
    /// List the sinks with their state and lag
    List,
    /// Show a sink's destination, filter, cursor and last error
    Show {
        /// Sink name
        name: String,
    },
    /// Move a sink's cursor, to skip CDRs or to send them again
    Seek {
        /// Sink name
        name: String,
        /// Where the sink continues: after the CDR with this ID, at the `oldest` CDR, or `now`
        to: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConsumerCommand {
    /// List the consumers
    List,
    /// Show a consumer's cursor and filter
    Show {
        /// Consumer name
        name: String,
    },
    /// Create a consumer. CDRs are not purged until it has committed them
    Create {
        /// Consumer name
        name: String,
        /// Where it starts: at the `oldest` CDR, `now`, or after the CDR with this ID
        #[arg(long, value_name = "POSITION", default_value = "oldest")]
        start: String,
        #[command(flatten)]
        filter: Box<ConsumerFilterArgs>,
    },
    /// Move a consumer's cursor forward, unless another client has moved it
    Commit {
        /// Consumer name
        name: String,
        /// ID of the last CDR that has been processed
        id: String,
        /// The cursor after which these CDRs were read
        #[arg(long, value_name = "ID")]
        after: String,
    },
    /// Remove a consumer, so that it no longer delays the purging of CDRs
    Remove {
        /// Consumer name
        name: String,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ConsumerFilterArgs {
    /// Only the CDRs of this tenant. Like the other filters, it can be repeated
    #[arg(long, value_name = "NAME")]
    tenant: Vec<String>,
    /// No CDRs of this tenant
    #[arg(long, value_name = "NAME")]
    exclude_tenant: Vec<String>,
    /// Only calls that came from or went to this trunk
    #[arg(long, value_name = "NAME")]
    trunk: Vec<String>,
    /// Only calls from this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    caller: Vec<String>,
    /// Only calls to this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    callee: Vec<String>,
    /// Only calls that were answered
    #[arg(long)]
    answered_only: bool,
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &SinkCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let response = match command {
        SinkCommand::List => return list(target, output),
        SinkCommand::Show { name } => client.send(api::get_sink(name))?,
        SinkCommand::Seek { name, to } => target.send_confirmed(&client, output, |yes, _| {
            api::seek_sink(name, &SeekQuery { to: to.clone(), yes })
        })?,
    };
    let Some(sink) = target.view(&response, output)? else { return Ok(()) };
    let lines = [
        ("sink", format!("{} ({})", sink.name, sink.kind)),
        ("destination", sink.destination.clone()),
        ("filter", sink.filter.summary()),
        ("state", sink.state.as_str().to_owned()),
        ("node", human::dash(sink.node)),
        ("cursor", format!("{}, committed {} UTC", sink.cursor, human::time(&sink.committed_at))),
        ("pending", pending(&sink)),
        ("lag", lag(sink.lag_s)),
    ];
    for (label, value) in lines.into_iter().chain(problems(&sink)) {
        output.line(&format!("{label:<12} {value}"))?;
    }
    Ok(())
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(sinks) = target.fetch(api::list_sinks(), output)? else { return Ok(()) };
    if sinks.items.is_empty() {
        return Ok(output.line("no sinks: add a [[sink]] table with `holdline config edit`")?);
    }
    let row = |sink: &SinkView| {
        let SinkView { name, kind, cursor, destination, .. } = sink.clone();
        let state = sink.state.as_str().to_owned();
        vec![name, kind, state, lag(sink.lag_s), pending(sink), cursor, destination]
    };
    let header = ["SINK", "TYPE", "STATE", "LAG", "PENDING", "CURSOR", "DESTINATION"];
    output.table(&header, &[3, 4], sinks.items.iter().map(row).collect())?;
    for sink in &sinks.items {
        for (_, problem) in problems(sink) {
            output.line(&format!("{}: {problem}", sink.name))?;
        }
    }
    Ok(())
}

fn problems(sink: &SinkView) -> impl Iterator<Item = (&'static str, String)> {
    let missed = sink.missed_before.as_ref();
    let missed = missed.map(|id| format!("CDRs before {id} were purged before it had them all"));
    sink.error.clone().map(|it| ("error", it)).into_iter().chain(missed.map(|it| ("missed", it)))
}

fn pending(sink: &SinkView) -> String {
    match sink.pending {
        Some(count @ 1_000..) => format!("{count}+"),
        count => human::dash(count),
    }
}

fn lag(seconds: Option<u64>) -> String {
    human::dash(seconds.map(human::long))
}

pub(super) fn consumer(
    target: &ClusterTarget,
    command: &ConsumerCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let consumers = match command {
        ConsumerCommand::List => {
            target.fetch(api::list_cdr_consumers(), output)?.map(|it| it.items)
        }
        ConsumerCommand::Show { name } => {
            target.fetch(api::get_cdr_consumer(name), output)?.map(|it| vec![it])
        }
        ConsumerCommand::Create { name, start, filter } => {
            let args = ConsumerFilterArgs::clone(filter);
            let filter = CdrFilterView {
                tenants: args.tenant,
                exclude_tenants: args.exclude_tenant,
                trunks: args.trunk,
                callers: args.caller,
                callees: args.callee,
                answered_only: args.answered_only,
            };
            let body = CdrConsumerBody { start: Some(start.clone()), filter };
            target.fetch(api::create_cdr_consumer(name, &body), output)?.map(|it| vec![it])
        }
        ConsumerCommand::Commit { name, id, after } => {
            let query =
                CommitQuery { from: after.clone(), to: id.clone(), run: getrandom::u64().ok() };
            let done = format!("consumer {name} is at CDR {id}");
            return target.perform(api::commit_cdr_consumer(name, &query), &done, output);
        }
        ConsumerCommand::Remove { name } => {
            target.send_confirmed(&target.client()?, output, |yes, _| {
                api::remove_cdr_consumer(name, &YesQuery { yes })
            })?;
            return Ok(output.line(&format!("consumer {name} removed"))?);
        }
    };
    let Some(consumers) = consumers else { return Ok(()) };
    let row = |it: CdrConsumerView| {
        vec![it.name, it.cursor, human::time(&it.committed_at), lag(it.lag_s), it.filter.summary()]
    };
    let header = ["CONSUMER", "CURSOR", "COMMITTED", "LAG", "FILTER"];
    Ok(output.table(&header, &[3], consumers.into_iter().map(row).collect())?)
}
