//! `holdline audit verify`: recomputes the hash chains of the audit log on the client.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use holdline_api as api;
use holdline_api::{AuditChainQuery, AuditEntryView, AuditLogView, Client, counted};
use serde_json::json;

use super::audit::{AuditFilter, page};
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

/// An integrity error in a copy of the audit log.
#[derive(Debug, thiserror::Error)]
enum ChainError {
    /// A line of an export cannot be parsed.
    #[error("line {0} is not a JSON audit entry")]
    Unreadable(usize),
    /// The export is empty.
    #[error("the file has no entries")]
    Empty,
    /// An entry's hash does not match its content.
    #[error("entry {0} was altered: its hash does not match its content")]
    Altered(u64),
    /// An entry does not carry the hash of its predecessor.
    #[error("entries are missing between entries {0} and {1}")]
    Gap(u64, u64),
    /// A chain does not end at the head that the cluster reported.
    #[error("the newest entries of chain {0} are missing or differ from those of the first node")]
    Head(String),
    /// A hash given with `--expect` was not found.
    #[error("no entry has the hash {0}: the entry was purged, or the log was rewritten")]
    Expected(String),
}

/// The state of verifying one copy of the log.
struct ChainCheck<'a> {
    copy: String,
    chains: BTreeMap<String, VerifiedPart>,
    expected: BTreeSet<&'a String>,
}

/// The entries of one chain that have been verified so far.
struct VerifiedPart {
    first: AuditEntryView,
    last: AuditEntryView,
    count: u64,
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
    let client = target.client()?;
    let log = all_chains(&client)?;
    // An error on one node must not prevent the others from being verified.
    let mut failed = None;
    for (url, node) in client.per_node() {
        let checked =
            begin(url).of_node(&node, &log).and_then(|check| check.finish(target, output));
        if let Some(earlier) = checked.err().and_then(|error| failed.replace(error)) {
            output.error(&earlier.to_string());
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Returns the first page with the chains of all pages. Those of later pages may end after its
/// `last_seq`.
fn all_chains(client: &Client) -> Result<AuditLogView, CliError> {
    let fetch = |cursor| {
        let query = AuditChainQuery { tenant: None, limit: Some(1_000), cursor };
        client.fetch(api::get_audit_retention(&query))
    };
    let mut log = fetch(None)?;
    while let Some(cursor) = log.next.take() {
        let more = fetch(Some(cursor))?;
        log.chains.extend(more.chains);
        log.next = more.next;
    }
    Ok(log)
}

impl ChainCheck<'_> {
    fn of_file(mut self, path: &Path) -> Result<Self, CliError> {
        let unreadable = |error| CliError::File { path: path.to_owned(), error };
        for (number, line) in
            (1..).zip(BufReader::new(File::open(path).map_err(unreadable)?).lines())
        {
            let entry = serde_json::from_str(&line.map_err(unreadable)?);
            self.push(entry.map_err(|_| self.broken(ChainError::Unreadable(number)))?)?;
        }
        if self.chains.is_empty() { Err(self.broken(ChainError::Empty)) } else { Ok(self) }
    }

    /// Verifies that a node's entries form unbroken chains from its anchors to the heads in `log`.
    fn of_node(mut self, node: &Client, log: &AuditLogView) -> Result<Self, CliError> {
        let ends: BTreeMap<_, _> =
            log.chains.iter().map(|chain| (chain.name.as_str(), chain.last_seq)).collect();
        let last_seq = ends.values().copied().fold(log.last_seq, u64::max);
        let is_covered = |entry: &AuditEntryView| {
            let end = || ends.get(entry.chain()?.as_str()).copied();
            entry.seq <= log.last_seq || end().is_some_and(|end| entry.seq <= end)
        };
        let mut after = 0;
        loop {
            let page = page(node, &AuditFilter::default(), &mut after)?;
            for entry in page.items.into_iter().filter(is_covered) {
                self.push(entry)?;
            }
            if page.next.is_none() || after >= last_seq {
                break;
            }
        }
        // Entries may have been purged while they were read, so fetch the anchors again.
        let later = all_chains(node)?;
        let later: BTreeMap<_, _> = later.chains.iter().map(|chain| (&chain.name, chain)).collect();
        for chain in &log.chains {
            let missing = || self.broken(ChainError::Head(chain.name.clone()));
            let later = later.get(&chain.name).ok_or_else(missing)?;
            let head = match self.chains.get(&chain.name) {
                Some(VerifiedPart { first, .. })
                    if first.seq > later.last_purged_seq && first.previous != later.anchor =>
                {
                    return Err(self.broken(ChainError::Gap(later.last_purged_seq, first.seq)));
                }
                Some(part) => &part.last.hash,
                None => &later.anchor,
            };
            if *head != chain.head {
                return Err(missing());
            }
        }
        Ok(self)
    }

    fn push(&mut self, entry: AuditEntryView) -> Result<(), CliError> {
        if entry.computed_hash().as_ref() != Some(&entry.hash) {
            return Err(self.broken(ChainError::Altered(entry.seq)));
        }
        self.expected.remove(&entry.hash);
        let chain = entry.chain().unwrap_or_default();
        let (first, count) = match self.chains.remove(&chain) {
            Some(VerifiedPart { last, .. }) if last.hash != entry.previous => {
                return Err(self.broken(ChainError::Gap(last.seq, entry.seq)));
            }
            Some(VerifiedPart { first, count, .. }) => (first, count),
            None => (entry.clone(), 0),
        };
        self.chains.insert(chain, VerifiedPart { first, last: entry, count: count + 1 });
        Ok(())
    }

    fn finish(self, target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
        if let Some(&hash) = self.expected.first() {
            return Err(self.broken(ChainError::Expected(hash.clone())));
        }
        let entries: u64 = self.chains.values().map(|part| part.count).sum();
        if target.is_json() {
            let heads = self.chains.iter().map(|(name, part)| (name, &part.last.hash));
            let heads: BTreeMap<_, _> = heads.collect();
            return Ok(output.line(
                &json!({"copy": self.copy, "entries": entries, "heads": heads}).to_string(),
            )?);
        }
        output.line(&format!(
            "{}: {entries} verified, none altered or missing",
            self.copy,
            entries = counted(entries, "entry")
        ))?;
        for (name, VerifiedPart { first, last, count }) in &self.chains {
            output.line(&format!(
                "  {name:<24}  head {}  {count}, {} to {}",
                last.hash,
                first.seq,
                last.seq,
                count = counted(count, "entry")
            ))?;
        }
        Ok(())
    }

    fn broken(&self, error: ChainError) -> CliError {
        let advice = "compare it with another node's audit log or with an earlier export";
        CliError::failed(format!("{}: {error}; {advice}", self.copy))
    }
}
