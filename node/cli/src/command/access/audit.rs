//! `holdline audit list`, `export` and `retention`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use holdline_api as api;
use holdline_api::{
    AuditChainQuery, AuditEntryView, AuditKind, AuditQuery, AuditRetentionQuery, Cell, Client,
    ClientError, Grid, PageView,
};
use serde_json::json;

use super::syslog::{self, SyslogSender};
use super::verify;
use crate::command::options::{PageArgs, PeriodArgs};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

/// A search shortens the details of an entry that has more than this.
const MAX_WHOLE_DETAILS_BYTES: usize = 500;

/// The number of characters that are shown on each side of a match.
const CONTEXT_CHARS: usize = 40;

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
    Show {
        /// Only the hash chains of this tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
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
    /// Only entries whose action or details contain this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
}

impl AuditFilter {
    fn query(&self) -> AuditQuery {
        let (from, to) = self.period.query();
        let actor = self.actor.clone();
        let tenant = self.tenant.clone();
        let search = self.search.clone();
        AuditQuery { kind: self.kind, actor, tenant, search, from, to, ..AuditQuery::default() }
    }
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &AuditCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        AuditCommand::List { filter, page } => {
            let limit = Some(page.limit);
            let cursor = page.cursor.clone();
            let query = AuditQuery { reverse: true, limit, cursor, ..filter.query() };
            let Some(page) = target.fetch(api::list_audit(&query), output)? else { return Ok(()) };
            output.grid(&table(&page.items, filter.search.as_deref()))?;
            Ok(output.next_page(page.next.as_deref())?)
        }
        AuditCommand::Export(args) => export(&target.client()?, args, output),
        AuditCommand::Verify { file, expect } => {
            verify::run(target, file.as_deref(), expect, output)
        }
        AuditCommand::Retention(command) => retention(target, command, output),
    }
}

/// Returns the entries, each with its details below its action.
fn table(entries: &[AuditEntryView], search: Option<&str>) -> Grid {
    let entries = AuditEntryView::without_completed_intents(entries);
    let mut grid = Grid::new(&entries);
    let action = grid.position("Action");
    let blank = vec![Cell::Text(String::new()); grid.columns.len()];
    for (row, entry) in std::mem::take(&mut grid.rows).into_iter().zip(entries) {
        grid.rows.push(row);
        for detail in shown_details(&entry.details, search) {
            let mut line = blank.clone();
            line[action] = Cell::Text(format!("  {detail}"));
            grid.rows.push(line);
        }
    }
    grid
}

/// Returns an entry's details. If they are long, a search shows only the parts around its matches.
fn shown_details(details: &[String], search: Option<&str>) -> Vec<String> {
    let is_long = details.iter().map(String::len).sum::<usize>() > MAX_WHOLE_DETAILS_BYTES;
    let Some(search) = search.filter(|_| is_long) else { return details.to_vec() };
    let mut shown: Vec<_> = details.iter().filter_map(|line| excerpt(line, search)).collect();
    if shown.is_empty() {
        // Only the action matches.
        return details.to_vec();
    }
    shown.push("(shortened; -o json shows the whole entry)".to_owned());
    shown
}

/// Returns the part of a line around the first match, if there is one.
fn excerpt(line: &str, search: &str) -> Option<String> {
    let (before, after) = line.split_once(search)?;
    let skipped = before.chars().count().saturating_sub(CONTEXT_CHARS);
    let start = if skipped > 0 { "..." } else { "" };
    let end = if after.chars().count() > CONTEXT_CHARS { "..." } else { "" };
    let before: String = before.chars().skip(skipped).collect();
    let after: String = after.chars().take(CONTEXT_CHARS).collect();
    Some(format!("{start}{before}{search}{after}{end}"))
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
        let next = |_: &mut Console| Ok(page(client, &args.filter, &mut after)?);
        let page = crate::repeat::retrying(args.follow, output, next)?;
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
        AuditRetentionCommand::Show { ref tenant, ref page } => {
            let PageArgs { limit, cursor } = page.clone();
            let query = AuditChainQuery { tenant: tenant.clone(), limit: Some(limit), cursor };
            client.send(api::get_audit_retention(&query))?
        }
        AuditRetentionCommand::Set { keep: retention_s, max_mib } => {
            target.send_confirmed(&client, output, |yes, _| {
                api::set_audit_retention(&AuditRetentionQuery { retention_s, max_mib, yes })
            })?
        }
    };
    let Some(log) = target.view(&response, output)? else { return Ok(()) };
    let keep = human::long(log.retention_s);
    output.line(&format!("retention: {keep}, up to {} MiB per chain", log.max_mib))?;
    output.table(&log.chains)?;
    // Only `show` takes a cursor.
    let is_paged = matches!(command, AuditRetentionCommand::Show { .. });
    Ok(output.next_page(log.next.as_deref().filter(|_| is_paged))?)
}

#[cfg(test)]
mod tests {
    use super::shown_details;

    #[test]
    fn a_search_shortens_only_long_details() {
        let long = ["summary".to_owned(), format!("{0}bakery{0}", "é".repeat(300))];
        let shown = shown_details(&long, Some("bakery"));
        assert_eq!(shown.len(), 2);
        assert_eq!(shown[0], format!("...{0}bakery{0}...", "é".repeat(40)));
        assert_eq!(shown_details(&long, None), long);
        assert_eq!(shown_details(&long, Some("PATCH")), long);
        let short = ["summary".to_owned(), "bakery".to_owned()];
        assert_eq!(shown_details(&short, Some("bakery")), short);
    }
}
