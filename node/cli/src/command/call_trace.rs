//! `holdline call trace`: finds a call and draws its ladder diagram.

use std::collections::HashMap;
use std::path::PathBuf;
use std::slice::from_ref;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{
    CallId, Client, Grid, Participant, Request, RowKind, ToCell as _, TraceRowView, TraceView,
    TracedCallView, TracesQuery, TracesView,
};

use super::download;
use crate::error::CliError;
use crate::output::Console;
use crate::repeat::{pause, retrying};
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct TraceArgs {
    /// Call ID, phone number, or SIP Call-ID of either leg. The newest matching call is shown. If
    /// omitted, recent traces are listed
    call: Option<String>,
    /// Only failed calls
    #[arg(long)]
    failed: bool,
    /// Follow the call until it ends. If the number has no active call, wait for the next one
    #[arg(long, short, requires = "call")]
    follow: bool,
    /// Print the full SIP messages
    #[arg(long, requires = "call")]
    messages: bool,
    /// Also write the messages to a new pcapng file for Wireshark or sngrep
    #[arg(long, value_name = "FILE", requires = "call")]
    pcap: Option<PathBuf>,
}

pub(super) fn run(
    target: &ClusterTarget,
    args: &TraceArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    if let Some(file) = &args.pcap {
        download::check_absent(file)?;
    }
    let client = target.client()?;
    let is_json = target.is_json();
    let Some(wanted) = &args.call else { return list(target, args, output) };
    let id = find(&client, args, wanted, output)?;
    let mut drawing = LadderDrawing { has_messages: args.messages, ..LadderDrawing::default() };
    let mut response = client.send(api::show_trace(&id))?;
    let mut misses = 0;
    let verdict = loop {
        let trace: TraceView = response.read()?;
        let lines = drawing.new_lines(&trace);
        let shown =
            if is_json && !lines.is_empty() { from_ref(&response.body) } else { &lines[..] };
        if !(shown.iter().try_fold(true, |_, line| output.record(line))? && output.flush()?) {
            break None;
        }
        // The final responses are traced after the call has ended, so stop only when a poll finds
        // nothing new.
        if !args.follow || (trace.verdict.is_some() && lines.is_empty()) {
            break Some(trace.verdict.map_or_else(|| NOT_OVER.to_owned(), |verdict| verdict.text));
        }
        pause(POLL);
        match retrying(true, output, |_| Ok(client.send(api::show_trace(&id))?)) {
            Ok(newer) => {
                response = newer;
                misses = 0;
            }
            // The owner has failed, and its successor has not traced anything yet.
            Err(CliError::Client(error)) if misses < MAX_MISSES && error.is_not_found() => {
                misses += 1
            }
            Err(error) => return Err(error),
        }
    };
    if let Some(verdict) = verdict.filter(|_| !is_json) {
        output.line("")?;
        output.line(&verdict)?;
    }
    if let Some(file) = &args.pcap {
        download::save(file, client.stream(api::download_trace(&id))?.body)?;
    }
    Ok(())
}

fn search(args: &TraceArgs) -> Request<TracesView> {
    let q = args.call.clone();
    let limit = Some(if args.call.is_some() { 5 } else { 50 });
    api::list_traces(&TracesQuery {
        q,
        failed: args.failed.then_some(true),
        limit,
        ..TracesQuery::default()
    })
}

fn list(target: &ClusterTarget, args: &TraceArgs, output: &mut Console) -> Result<(), CliError> {
    let Some(found) = target.fetch(search(args), output)? else { return Ok(()) };
    found.gaps.iter().for_each(|gap| output.note(gap));
    Ok(output.table(&found.items)?)
}

/// Resolves a call ID, phone number or Call-ID to the ID of the newest matching call.
fn find(
    client: &Client,
    args: &TraceArgs,
    wanted: &str,
    output: &mut Console,
) -> Result<String, CliError> {
    let TracesView { items, since, gaps, .. } = client.fetch(search(args))?;
    let is_number =
        |call: &TracedCallView| call.call_id != wanted && !wanted.contains(&call.id.to_string());
    if api::is_call_sid(wanted) || wanted.parse::<CallId>().is_ok() {
        return Ok(items.first().map_or_else(|| wanted.to_owned(), |call| call.id.to_string()));
    }
    if args.follow && items.first().is_none_or(|call| call.status.is_some() && is_number(call)) {
        output.note("waiting for the next matching call");
        loop {
            pause(POLL);
            let found = retrying(true, output, |_| Ok(client.fetch(search(args))?))?;
            let newest = found.items.into_iter().next();
            if let Some(call) = newest.filter(|call| items.iter().all(|old| old.id != call.id)) {
                return Ok(call.id.to_string());
            }
        }
    }
    let Some((newest, earlier)) = items.split_first() else {
        let since = since.map_or_else(
            || "no node has any traces".to_owned(),
            |at| format!("the oldest trace is from {at}"),
        );
        let kept = [vec![since], gaps].concat().join(", ");
        if args.failed {
            return Err(CliError::NoFailedTrace { wanted: wanted.to_owned(), kept });
        }
        return Err(CliError::NoTrace { wanted: wanted.to_owned(), kept });
    };
    for row in Grid::new(earlier).rows {
        let cells: Vec<_> = row.iter().map(ToString::to_string).collect();
        output.note(&format!("earlier call: {}", cells.join("  ")));
    }
    Ok(newest.id.to_string())
}

/// Renders a ladder diagram incrementally.
#[derive(Default)]
struct LadderDrawing {
    has_messages: bool,
    columns: Vec<Participant>,
    /// How often each row, keyed by time and text, has been drawn. A position would not do: rows
    /// appear and disappear as the nodes that hold them fail and return.
    drawn: HashMap<String, usize>,
}

impl LadderDrawing {
    /// Returns the lines for the rows of `trace` that have not been drawn yet.
    fn new_lines(&mut self, trace: &TraceView) -> Vec<String> {
        let mut lines = Vec::new();
        if self.columns.is_empty() {
            let TracedCallView { id, from, to, started_at, call_id, .. } = &trace.call;
            lines.push(format!("call {id} from {from} to {to}, {} UTC", started_at.to_cell()));
            lines.push(format!("Call-ID {call_id}"));
        }
        if self.columns != trace.participants {
            self.columns.clone_from(&trace.participants);
            let names = self.heading(|participant| &participant.name);
            lines.extend([
                String::new(),
                names,
                self.heading(|participant| participant.address.as_deref().unwrap_or("")),
            ]);
        }
        let mut known = self.drawn.clone();
        for row in &trace.rows {
            let key = format!("{} {}", row.at, row.text);
            if let Some(left @ 1..) = known.get_mut(&key) {
                *left -= 1;
                continue;
            }
            *self.drawn.entry(key).or_default() += 1;
            lines.push(self.line(row));
            if let Some((flow, message)) =
                row.flow.as_ref().zip(row.message.as_ref()).filter(|_| self.has_messages)
            {
                lines.extend([String::new(), format!("    {flow}")]);
                lines.extend(message.lines().map(|line| format!("    {line}")));
                lines.push(String::new());
            }
        }
        lines
    }

    fn heading(&self, text: fn(&Participant) -> &str) -> String {
        let cells: Vec<_> =
            self.columns.iter().map(|column| format!("{:1$}", text(column), WIDTH - 1)).collect();
        format!("{:14}{}", "", cells.join(" ")).trim_end().to_owned()
    }

    fn line(&self, row: &TraceRowView) -> String {
        let (column, text) = match (row.to, row.kind) {
            (Some(to), _) => (row.from.min(to), arrow(row, to)),
            (None, RowKind::Gap) => (0, format!(" ? gap: {} ", row.text)),
            (None, RowKind::Takeover) => (0, format!(" ! {} ", row.text)),
            (None, RowKind::Commit) => (row.from, format!(" ✓ {} ", row.text)),
            (None, RowKind::Decision | RowKind::Application | RowKind::Message) => {
                (row.from, format!(" · {} ", row.text))
            }
        };
        let rails = format!("{:WIDTH$}", "│").repeat(self.columns.len());
        let start = column * WIDTH + 1;
        let after = rails.chars().skip(start + text.chars().count());
        let line: String = rails.chars().take(start).chain(text.chars()).chain(after).collect();
        format!("{}  {}", row.at.get(11..23).unwrap_or_default(), line.trim_end())
    }
}

fn arrow(row: &TraceRowView, to: usize) -> String {
    let length = (row.from.abs_diff(to) * WIDTH).saturating_sub(2);
    let suffix = if row.retransmission { " (resent)" } else { "" };
    let label = format!(" {:.1$}{suffix} ", row.text, length.saturating_sub(2 + suffix.len()));
    if row.from < to {
        format!("{label:─^length$}►")
    } else {
        format!("◄{label:─^length$}")
    }
}

/// Distance between columns, wide enough for `503 Service Unavailable`.
const WIDTH: usize = 27;
const POLL: Duration = Duration::from_millis(500);
const MAX_MISSES: u32 = 120;
const NOT_OVER: &str =
    "The trace does not show the end of the call yet. Use --follow to wait for it.";
