//! `holdline cdr consumer`: the cursors and filters of clients that pull CDRs.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{CdrConsumerBody, CdrFilterView, CommitQuery, Name, YesQuery};

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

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

impl From<ConsumerFilterArgs> for CdrFilterView {
    fn from(args: ConsumerFilterArgs) -> Self {
        let names = |names: Vec<String>| names.into_iter().map(Name::from).collect();
        Self {
            tenants: names(args.tenant),
            exclude_tenants: names(args.exclude_tenant),
            trunks: names(args.trunk),
            callers: args.caller,
            callees: args.callee,
            answered_only: args.answered_only,
        }
    }
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &ConsumerCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let request = match command {
        ConsumerCommand::List => {
            let Some(list) = target.fetch(api::list_cdr_consumers(), output)? else {
                return Ok(());
            };
            return Ok(output.table(&list.items)?);
        }
        ConsumerCommand::Show { name } => api::get_cdr_consumer(name),
        ConsumerCommand::Create { name, start, filter } => {
            let filter = ConsumerFilterArgs::clone(filter).into();
            api::create_cdr_consumer(name, &CdrConsumerBody { start: Some(start.clone()), filter })
        }
        ConsumerCommand::Commit { name, id, after } => {
            let query =
                CommitQuery { from: after.clone(), to: id.clone(), run: getrandom::u64().ok() };
            let done = format!("consumer {name} is at CDR {id}");
            return target.perform(api::commit_cdr_consumer(name, &query), &done, output);
        }
        ConsumerCommand::Remove { name } => {
            let request = |yes| api::remove_cdr_consumer(name, &YesQuery { yes });
            return target.perform_confirmed(request, &format!("consumer {name} removed"), output);
        }
    };
    let Some(consumer) = target.fetch(request, output)? else { return Ok(()) };
    Ok(output.table(&[consumer])?)
}
