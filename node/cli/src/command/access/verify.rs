//! `holdline audit verify`: computes every hash of the audit log's chains again, here.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use holdline_admin::view::{AuditEntryView, AuditLogView};
use holdline_model::access::AuditKind;
use serde_json::json;

use super::audit::{RETENTION, page};
use crate::CliError;
use crate::args::access::AuditFilter;
use crate::args::{ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;

/// What is wrong with a copy of the audit log.
#[derive(Debug, thiserror::Error)]
pub enum ChainFault {
    /// A line of an export is no entry.
    #[error("line {0} is no entry in JSON")]
    Unreadable(usize),
    /// An export is empty.
    #[error("it has no entries")]
    Empty,
    /// An entry's hash is not that of what it says.
    #[error("entry {0} was altered: its hash is not that of what it says")]
    Altered(u64),
    /// An entry does not name the one before it.
    #[error("there is a gap between entries {0} and {1}")]
    Gap(u64, u64),
    /// A chain does not end where the cluster says.
    #[error("the newest entries of kind {} are missing, or are not those of the first node", .0.as_str())]
    Head(AuditKind),
    /// A hash that was noted is not there.
    #[error("no entry has the hash {0}: it was purged, or the log was written anew")]
    Expected(String),
}

/// The chains of one copy, as far as they were read.
struct ChainCheck<'a> {
    copy: String,
    /// The first entry, the last one, and how many there are.
    chains: BTreeMap<AuditKind, (AuditEntryView, AuditEntryView, u64)>,
    expected: BTreeSet<&'a String>,
}

pub(super) fn run(
    target: &ClusterTarget,
    file: Option<&Path>,
    expect: &[String],
    output: &mut Console,
) -> Result<(), CliError> {
    let begin =
        |copy| ChainCheck { copy, chains: BTreeMap::new(), expected: expect.iter().collect() };
    if let Some(path) = file {
        return begin(path.display().to_string()).of_file(path)?.finish(target, output);
    }
    let client = AdminClient::new(target)?;
    let log: AuditLogView = client.get(RETENTION, &[])?.read()?;
    // One node that is down or faulty keeps no other from being checked.
    let mut failed = None;
    for (url, node) in client.each() {
        let checked = begin(url).of_node(&node, &log).and_then(|it| it.finish(target, output));
        if let Some(earlier) = checked.err().and_then(|error| failed.replace(error)) {
            output.error(&earlier.to_string());
        }
    }
    failed.map_or(Ok(()), Err)
}

impl ChainCheck<'_> {
    fn of_file(mut self, path: &Path) -> Result<Self, CliError> {
        let unreadable = |error| CliError::File { path: path.to_owned(), error };
        for (number, line) in
            (1..).zip(BufReader::new(File::open(path).map_err(unreadable)?).lines())
        {
            let entry = serde_json::from_str(&line.map_err(unreadable)?);
            self.push(entry.map_err(|_| self.broken(ChainFault::Unreadable(number)))?)?;
        }
        if self.chains.is_empty() { Err(self.broken(ChainFault::Empty)) } else { Ok(self) }
    }

    /// A node's entries have to lead from its anchors to the heads of `log`.
    fn of_node(mut self, node: &AdminClient, log: &AuditLogView) -> Result<Self, CliError> {
        let mut after = 0;
        loop {
            let page = page(node, &AuditFilter::default(), &mut after)?;
            page.items
                .into_iter()
                .filter(|it| it.seq <= log.last_seq)
                .try_for_each(|it| self.push(it))?;
            if page.next.is_none() || after >= log.last_seq {
                break;
            }
        }
        // Purging goes on meanwhile.
        let later: AuditLogView = node.get(RETENTION, &[])?.read()?;
        for (chain, later) in log.chains.iter().zip(&later.chains) {
            let head = match self.chains.get(&chain.kind) {
                Some((first, ..)) if first.seq > later.last_purged_seq && first.previous != later.anchor => {
                    return Err(self.broken(ChainFault::Gap(later.last_purged_seq, first.seq)));
                }
                Some((_, last, _)) => &last.hash,
                None => &later.anchor,
            };
            if *head != chain.head {
                return Err(self.broken(ChainFault::Head(chain.kind)));
            }
        }
        Ok(self)
    }

    fn push(&mut self, entry: AuditEntryView) -> Result<(), CliError> {
        if entry.computed_hash().as_ref() != Some(&entry.hash) {
            return Err(self.broken(ChainFault::Altered(entry.seq)));
        }
        self.expected.remove(&entry.hash);
        let (first, count) = match self.chains.remove(&entry.kind) {
            Some((_, last, _)) if last.hash != entry.previous => {
                return Err(self.broken(ChainFault::Gap(last.seq, entry.seq)));
            }
            Some((first, _, count)) => (first, count),
            None => (entry.clone(), 0),
        };
        self.chains.insert(entry.kind, (first, entry, count + 1));
        Ok(())
    }

    fn finish(self, target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
        if let Some(&hash) = self.expected.first() {
            return Err(self.broken(ChainFault::Expected(hash.clone())));
        }
        let entries: u64 = self.chains.values().map(|(.., count)| count).sum();
        if target.output == OutputFormat::Json {
            let heads = self.chains.iter().map(|(kind, (_, last, _))| (kind, &last.hash));
            let heads: BTreeMap<_, _> = heads.collect();
            return Ok(output.line(
                &json!({"copy": self.copy, "entries": entries, "heads": heads}).to_string(),
            )?);
        }
        output.line(&format!("{}: {entries} entries, none altered, no gap", self.copy))?;
        for (kind, (first, last, count)) in &self.chains {
            output.line(&format!(
                "  {:<7}  head {}  {count} from {} to {}",
                kind.as_str(),
                last.hash,
                first.seq,
                last.seq
            ))?;
        }
        Ok(())
    }

    fn broken(&self, fault: ChainFault) -> CliError {
        CliError::Audit { copy: self.copy.clone(), fault }
    }
}
