//! `holdline audit list`, `export` and `retention`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use holdline_api::{AuditEntryView, AuditLogView, PageView};
use serde_json::json;

use super::syslog::{self, SyslogSender};
use super::verify;
use crate::args::access::{
    AuditCommand, AuditExportArgs, AuditFilter, AuditFormat, AuditRetentionCommand,
};
use crate::args::{ClusterTarget, OutputFormat};
use crate::client::{AdminClient, query_string};
use crate::command::paged;
use crate::output::Console;
use crate::{CliError, ClientError, human, send_confirmed};

pub(super) fn run(
    target: &ClusterTarget,
    command: &AuditCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        AuditCommand::List { filter, page } => {
            let mut query = filter.query();
            query.extend(page.query());
            query.push(("reverse", Some("true".to_owned())));
            // A change is logged twice: as an intent, then with its result. The list is newest
            // first, so an intent is hidden when its result has already been shown.
            let seen = RefCell::new(BTreeSet::new());
            let rows = |entry: &AuditEntryView| {
                let is_new = seen.borrow_mut().insert(entry.request.clone());
                if is_new || entry.status.is_some() { rows(entry) } else { Vec::new() }
            };
            let header = ["SEQ", "TIME", "KIND", "ACTOR", "SOURCE", "NODE", "STATUS", "ACTION"];
            paged::print(target, (PATH, &query), (&header, &[0, 5]), rows, output)
        }
        AuditCommand::Export(args) => export(&AdminClient::new(target)?, args, output),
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
        human::dash(entry.actor.as_ref()),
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
    client: &AdminClient,
    filter: &AuditFilter,
    after: &mut u64,
) -> Result<PageView<AuditEntryView>, ClientError> {
    let mut query = filter.query();
    query.extend([("limit", Some("1000".to_owned())), ("cursor", Some(after.to_string()))]);
    let page: PageView<AuditEntryView> = client.get(PATH, &query)?.read()?;
    let next = page.next.as_ref().and_then(|next| next.parse().ok());
    *after = next.or_else(|| page.items.last().map(|last| last.seq)).unwrap_or(*after);
    Ok(page)
}

fn export(
    client: &AdminClient,
    args: &AuditExportArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let unsent = |after, error| CliError::Syslog { after, error };
    let server = args.syslog.as_deref().map(SyslogSender::connect).transpose();
    let mut server = server.map_err(|error| unsent(args.after, error))?;
    let mut after = args.after;
    loop {
        let page = match page(client, &args.filter, &mut after) {
            Err(error)
                if args.follow
                    && !matches!(&error, ClientError::Rejected(it) if it.status < 429) =>
            {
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
    let client = AdminClient::new(target)?;
    let response = match command {
        AuditRetentionCommand::Show => client.get(RETENTION, &[])?,
        AuditRetentionCommand::Set { keep, max_mib } => {
            let query = [("retention_s", keep), ("max_mib", max_mib)]
                .map(|(key, it)| (key, it.map(|it| it.to_string())));
            let path = format!("{RETENTION}{}", query_string(&query));
            send_confirmed(target, output, &path, |path| client.put(path, ""))?
        }
    };
    if target.output == OutputFormat::Json {
        return Ok(output.line(&response.body)?);
    }
    let log: AuditLogView = response.read()?;
    let keep = human::long(log.retention_s);
    output.line(&format!("retention: {keep}, up to {} MiB per kind of entry", log.max_mib))?;
    let rows = log.chains.iter().map(|chain| {
        let numbers =
            [chain.entries, chain.bytes.div_ceil(1024), chain.evicted].map(|it| it.to_string());
        [&[chain.kind.as_str().to_owned()], &numbers[..]].concat()
    });
    Ok(output.table(&["KIND", "ENTRIES", "KIB", "EVICTED"], &[1, 2, 3], rows.collect())?)
}

const PATH: &str = "/v1/audit";
pub(super) const RETENTION: &str = "/v1/audit/retention";
