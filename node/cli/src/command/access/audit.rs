//! `holdline audit list`, `export` and `retention`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use holdline_api as api;
use holdline_api::{
    AuditEntryView, AuditQuery, AuditRetentionQuery, Client, ClientError, PageView,
};
use holdline_model::access::AuditKind;
use serde_json::json;

use super::syslog::{self, SyslogSender};
use super::verify;
use crate::command::options::{PageArgs, PeriodArgs};
use crate::command::paged;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List audit entries, newest first
    List {
        #[command(flatten)]
        filter: AuditFilter,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Export audit entries, oldest first, one per line
    Export(AuditExportArgs),
    /// Verify the hash chains of the audit log on each node, or in an export
    Verify {
        /// Verify this JSON Lines export instead of the cluster
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Fail unless an entry has this previously recorded hash. Can be repeated
        #[arg(long, value_name = "HASH")]
        expect: Vec<String>,
    },
    /// Show or set the retention of the audit log
    #[command(subcommand)]
    Retention(AuditRetentionCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditRetentionCommand {
    /// Show the retention period and the size of the audit log
    Show,
    /// Set the retention period and size limit for the whole cluster
    Set {
        /// Retention period, such as 400d. At least 1d
        #[arg(value_name = "DURATION", value_parser = human::lifetime, required_unless_present = "max_mib")]
        keep: Option<u64>,
        /// Size limit in MiB for each hash chain; a tenant's chains have an eighth of it
        #[arg(long, value_name = "MIB")]
        max_mib: Option<u64>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct AuditExportArgs {
    #[command(flatten)]
    filter: AuditFilter,
    /// Export format
    #[arg(long, value_enum, default_value_t = AuditFormat::Jsonl)]
    format: AuditFormat,
    /// Resume after the entry with this sequence number
    #[arg(long, value_name = "ID", default_value_t = 0)]
    after: u64,
    /// Keep exporting new entries until Ctrl-C, failing over between nodes
    #[arg(short, long)]
    follow: bool,
    /// Send the entries to a syslog server: udp://HOST:514 or tcp://HOST:601
    #[arg(long, value_name = "URL", conflicts_with = "format")]
    syslog: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AuditFormat {
    /// One JSON object per line
    Jsonl,
    /// Syslog messages (RFC 5424)
    Syslog,
}

#[derive(Debug, Default, clap::Args)]
pub(crate) struct AuditFilter {
    /// Only entries of this kind
    #[arg(long, value_parser = human::one_of::<AuditKind>(AuditKind::ALL.map(AuditKind::as_str)))]
    kind: Option<AuditKind>,
    /// Only actions of the token with this name
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// Only actions of this tenant's tokens; `*` selects the tokens for all tenants
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
}

impl AuditFilter {
    fn query(&self) -> AuditQuery {
        let (from, to) = self.period.query();
        let (actor, tenant) = (self.actor.clone(), self.tenant.clone());
        AuditQuery { kind: self.kind, actor, tenant, from, to, ..AuditQuery::default() }
    }
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &AuditCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        AuditCommand::List { filter, page } => {
            let (limit, cursor) = (Some(page.limit), page.cursor.clone());
            let query = AuditQuery { reverse: true, limit, cursor, ..filter.query() };
            let Some(page) = target.fetch(api::list_audit(&query), output)? else { return Ok(()) };
            // A change is logged twice: as an intent, then with its result. The list is newest
            // first, so an intent is hidden when its result has already been shown.
            let mut seen = BTreeSet::new();
            let rows = |entry: &AuditEntryView| {
                let is_new = seen.insert(entry.request.clone());
                if is_new || entry.status.is_some() { rows(entry) } else { Vec::new() }
            };
            let header = ["SEQ", "TIME", "KIND", "ACTOR", "SOURCE", "NODE", "STATUS", "ACTION"];
            paged::print(&page, (&header, &[0, 5]), rows, output)
        }
        AuditCommand::Export(args) => export(&target.client()?, args, output),
        AuditCommand::Verify { file, expect } => {
            verify::run(target, file.as_deref(), expect, output)
        }
        AuditCommand::Retention(command) => retention(target, command, output),
    }
}

fn rows(entry: &AuditEntryView) -> Vec<Vec<String>> {
    let times = if entry.count > 1 { format!(" ({} times)", entry.count) } else { String::new() };
    let first = vec![
        entry.seq.to_string(),
        human::time(&entry.at),
        entry.kind.as_str().to_owned(),
        match (&entry.tenant, &entry.actor) {
            (Some(tenant), Some(actor)) => format!("{tenant}/{actor}"),
            (_, actor) => human::dash(actor.as_ref()),
        },
        human::dash(entry.source.as_ref()),
        human::dash(entry.node),
        entry.status.map_or_else(|| "started".to_owned(), |status| status.to_string()),
        format!("{}{times}", entry.action),
    ];
    let indent = vec![String::new(); first.len() - 1];
    let details = entry.details.iter().map(|line| [&indent[..], &[format!("  {line}")]].concat());
    std::iter::once(first).chain(details).collect()
}

/// Fetches the page after sequence number `after`, and advances `after` past it.
pub(super) fn page(
    client: &Client,
    filter: &AuditFilter,
    after: &mut u64,
) -> Result<PageView<AuditEntryView>, ClientError> {
    let query =
        AuditQuery { limit: Some(1_000), cursor: Some(after.to_string()), ..filter.query() };
    let page = client.fetch(api::list_audit(&query))?;
    let next = page.next.as_ref().and_then(|next| next.parse().ok());
    *after = next.or_else(|| page.items.last().map(|last| last.seq)).unwrap_or(*after);
    Ok(page)
}

fn export(client: &Client, args: &AuditExportArgs, output: &mut Console) -> Result<(), CliError> {
    let unsent = |after, error| CliError::Syslog { after, error };
    let server = args.syslog.as_deref().map(SyslogSender::connect).transpose();
    let mut server = server.map_err(|error| unsent(args.after, error))?;
    let mut after = args.after;
    loop {
        let page = match page(client, &args.filter, &mut after) {
            Err(error) if args.follow && error.status().is_none_or(|status| status >= 429) => {
                output.note(&format!("{error}; retrying"));
                PageView { items: Vec::new(), next: None }
            }
            page => page?,
        };
        for entry in &page.items {
            let line = match server.is_some() || args.format == AuditFormat::Syslog {
                true => syslog::message(entry),
                false => json!(entry).to_string(),
            };
            if let Some(server) = &mut server {
                server.send(&line).map_err(|error| unsent(entry.seq.saturating_sub(1), error))?;
            } else if !output.record(&line)? {
                return Ok(());
            }
        }
        if !output.flush()? || (page.next.is_none() && !args.follow) {
            return Ok(());
        }
        if page.next.is_none() {
            crate::repeat::pause(Duration::from_secs(1));
        }
    }
}

fn retention(
    target: &ClusterTarget,
    command: &AuditRetentionCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let response = match *command {
        AuditRetentionCommand::Show => client.send(api::get_audit_retention())?,
        AuditRetentionCommand::Set { keep: retention_s, max_mib } => {
            target.send_confirmed(&client, output, |yes, _| {
                api::set_audit_retention(&AuditRetentionQuery { retention_s, max_mib, yes })
            })?
        }
    };
    let Some(log) = target.view(&response, output)? else { return Ok(()) };
    let keep = human::long(log.retention_s);
    output.line(&format!("retention: {keep}, up to {} MiB per chain", log.max_mib))?;
    let rows = log.chains.iter().map(|chain| {
        let numbers =
            [chain.entries, chain.bytes.div_ceil(1024), chain.evicted].map(|it| it.to_string());
        std::iter::once(chain.name.clone()).chain(numbers).collect::<Vec<_>>()
    });
    Ok(output.table(&["CHAIN", "ENTRIES", "KIB", "EVICTED"], &[1, 2, 3], rows.collect())?)
}
