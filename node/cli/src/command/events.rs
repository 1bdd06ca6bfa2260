//! `holdline events`: prints the stored events, or follows new ones.
//!
//! An interrupted stream resumes after its last complete message, on another node if necessary, so
//! every event is printed once.

use std::io::{self, BufRead};
use std::time::Duration;

use holdline_api as api;
use holdline_api::{Client, EventView, EventsQuery, GAP_EVENT};
use serde_json::Value;

use crate::error::CliError;
use crate::output::Console;
use crate::repeat::{pause, retrying};
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct EventsArgs {
    /// Print new events until Ctrl-C, instead of the stored ones
    #[arg(short, long)]
    follow: bool,
    /// Only these types or groups, comma-separated, such as call.completed,trunk
    #[arg(long = "type", value_name = "TYPES")]
    types: Option<String>,
    /// Only the events of this call
    #[arg(long, value_name = "ID")]
    call: Option<String>,
    /// Only the events of this tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Start after the event with this ID, or with the `oldest` stored one
    #[arg(long, value_name = "ID")]
    after: Option<String>,
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &EventsArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let mut query = EventsQuery {
        types: args.types.clone(),
        tenant: args.tenant.clone(),
        call: args.call.clone(),
        after: args.after.clone().or_else(|| (!args.follow).then(|| "oldest".to_owned())),
        follow: Some(args.follow),
    };
    let mut client = target.client()?.with_timeout(CONNECTION_LIFETIME);
    let mut printer = Printer { is_json: target.is_json(), last: None, count: 0 };
    loop {
        let mut stream =
            retrying(args.follow, output, |_| Ok(client.stream(api::stream_events(&query))?))?;
        let mut messages = 0;
        let end = loop {
            match Message::read(&mut stream.body) {
                Ok(Some(message)) if !printer.print(&message, output)? => return Ok(()),
                Ok(Some(_)) => messages += 1,
                end => break end.map(drop),
            }
        };
        if !args.follow {
            end.map_err(|error| CliError::failed(format!("the stream was interrupted: {error}")))?;
            if printer.count == 0 {
                output.note("no events; they are recorded from now on, for an hour");
            }
            return Ok(());
        }
        query.after = printer.last.clone().or(query.after);
        // A healthy node sends keep-alives after its first message.
        let is_healthy = messages > 1;
        client = starting_at(client, &stream.url).rotated(usize::from(!is_healthy));
        if !is_healthy {
            pause(RETRY_INTERVAL);
        }
    }
}

fn starting_at(client: Client, url: &str) -> Client {
    let position = client.per_node().position(|(known, _)| known == url);
    client.rotated(position.unwrap_or(0))
}

/// A server-sent event, or a keep-alive without `data`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Message {
    id: String,
    kind: String,
    data: String,
}

impl Message {
    /// Returns `None` at the end of the stream. An incomplete message is discarded.
    fn read(body: &mut impl BufRead) -> io::Result<Option<Self>> {
        let mut message = Self::default();
        for line in body.lines() {
            let line = line?;
            match line.split_once(": ") {
                Some(("id", id)) => id.clone_into(&mut message.id),
                Some(("event", kind)) => kind.clone_into(&mut message.kind),
                Some(("data", data)) => data.clone_into(&mut message.data),
                _ if line.is_empty() => return Ok(Some(message)),
                _ => {}
            }
        }
        Ok(None)
    }
}

struct Printer {
    is_json: bool,
    /// The ID of the last complete message.
    last: Option<String>,
    count: u64,
}

impl Printer {
    /// Returns false if the reader has gone.
    fn print(&mut self, message: &Message, output: &mut Console) -> Result<bool, CliError> {
        self.last = Some(message.id.clone());
        if message.kind == GAP_EVENT {
            output
                .note(&format!("the events up to {} are missing: they are not stored", message.id));
        }
        if message.data.is_empty() || (message.kind == GAP_EVENT && !self.is_json) {
            return Ok(true);
        }
        self.count += 1;
        let line = match self.is_json {
            true => message.data.clone(),
            false => describe(&serde_json::from_str(&message.data).map_err(CliError::failed)?),
        };
        Ok(output.record(&line)? && output.flush()?)
    }
}

fn describe(event: &EventView) -> String {
    let tenant = event.tenant.as_deref().unwrap_or("-");
    let mut words = vec![format!("{}  {:<20}  {tenant} ", event.timestamp, event.kind)];
    let data = serde_json::json!(event.data);
    for (key, value) in data.as_object().into_iter().flatten() {
        match value {
            Value::Null => {}
            Value::Object(fields) if fields.is_empty() => {}
            Value::String(text) if !text.contains(' ') => words.push(format!("{key}={text}")),
            value => words.push(format!("{key}={value}")),
        }
    }
    words.join(" ")
}

/// The client has no timeout for silence, so it reconnects this often to leave a frozen node.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(60);

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_is_cut_off_does_not_move_the_position() {
        let text = ": keep-alive\nid: a\n\nid: b\nevent: e\ndata: {\"k\": 1}\n\nid: c\nevent: e\n";
        let mut body = text.as_bytes();
        let mut next =
            || Message::read(&mut body).unwrap().map(|message| (message.id, message.data));
        assert_eq!(next(), Some(("a".to_owned(), String::new())));
        assert_eq!(next(), Some(("b".to_owned(), "{\"k\": 1}".to_owned())));
        assert_eq!(next(), None);
    }
}
