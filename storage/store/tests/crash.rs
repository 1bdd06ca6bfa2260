//! Repeatedly kills a process that writes the log and the state with SIGKILL. Afterwards every
//! acknowledged entry must be present, and the state must match a prefix of the log.
//!
//! The child process is this test binary, selected by an environment variable.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use bytes::Bytes;
use holdline_model::{
    CallId, Cdr, CdrId, Disposition, EndReason, GroupId, HangupBy, Millis, Relocation, SlotId,
    State,
};
use holdline_storage::{
    CdrQuery, LogOptions, LogStore, RocksEngine, RocksOptions, SnapshotStore, StateStore,
};
use tempfile::TempDir;

const DIRECTORY: &str = "HOLDLINE_CRASH_TEST_DIR";
const GROUP: GroupId = GroupId(1);
const ROUNDS: usize = 4;
const ENTRIES_PER_ROUND: u64 = 300;

/// Opens the store with a write buffer so small that RocksDB flushes many times per round.
fn open(dir: &Path) -> (LogStore, StateStore) {
    let options = RocksOptions { table_write_buffer_bytes: 64 << 10, ..RocksOptions::default() };
    let engine = Arc::new(RocksEngine::open(&dir.join("db"), &options).unwrap());
    let snapshots = SnapshotStore::open(&dir.join("snapshots")).unwrap();
    let state = StateStore::open(engine.clone(), GROUP, &snapshots).unwrap();
    (LogStore::open(engine, GROUP, LogOptions::default()).unwrap(), state)
}

fn entry(index: u64) -> Bytes {
    Bytes::from(format!("{index} ").repeat(100))
}

fn cdr(index: u64) -> Cdr {
    let text = "x".repeat(200);
    Cdr {
        id: CdrId { index, position: 0 },
        call: CallId { slot: SlotId(1), nonce: index },
        tenant: "t".into(),
        trunk_in: "i".into(),
        trunk_out: None,
        from: text.clone(),
        to: text.clone(),
        caller_call_id: text.clone(),
        callee_call_id: text,
        details: holdline_model::CdrDetails::default(),
        rating: holdline_model::Rating::default(),
        started_at: Millis(index),
        admitted_at: Millis(index),
        answered_at: None,
        ended_at: Millis(index),
        duration_ms: 0,
        disposition: Disposition::Failed,
        cause: EndReason::ServerError.cause_with(500, "c"),
        hangup_by: HangupBy::Switch,
        owners: Vec::new(),
        takeovers: 0,
        relocation: Relocation::None,
        pop: "fra".into(),
        decision: None,
        attempts: [].into(),
        utc_offset: holdline_model::UtcOffset(0),
    }
}

fn applied(state: &StateStore) -> u64 {
    let mark = state.applied();
    mark.map_or(0, |mark| u64::from_be_bytes(mark.try_into().unwrap()))
}

fn apply(state: &StateStore, index: u64) {
    let mut batch = state.batch();
    batch.put_cdr(&cdr(index)).unwrap();
    batch.commit(&index.to_be_bytes()).unwrap();
    // Only RocksDB's own flushes make these checkpoints durable.
    if index.is_multiple_of(7) {
        state.write_out().unwrap();
    }
}

/// Runs the child: appends an entry, waits for the sync, prints the index and applies it, until
/// killed.
fn run(dir: &Path) {
    let (log, state) = open(dir);
    let next = log.last_index().unwrap_or(0) + 1;
    for index in applied(&state) + 1..next {
        apply(&state, index);
    }
    let mut out = std::io::stdout();
    for index in next..u64::MAX {
        let (to, from) = sync_channel(1);
        let on_durable = Box::new(move |result| to.send(result).unwrap());
        log.append(vec![(index, entry(index))], on_durable).unwrap();
        from.recv().unwrap().unwrap();
        writeln!(out, "durable {index}").unwrap();
        apply(&state, index);
    }
}

fn spawn(dir: &Path) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "a_killed_process_loses_nothing_that_it_acknowledged", "--nocapture"])
        .env(DIRECTORY, dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Kills the child after one round and returns the last entry that it acknowledged.
fn kill_after_a_round(mut child: Child) -> u64 {
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut acknowledged = 0;
    let mut seen = 0;
    while seen < ENTRIES_PER_ROUND {
        let line = lines.next().expect("the child exited before it was killed").unwrap();
        // The test harness prints its own text before the first report, on the same line.
        if let Some((_, index)) = line.rsplit_once("durable ") {
            acknowledged = index.parse().unwrap();
            seen += 1;
        }
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let rest = lines.map_while(Result::ok);
    let rest = rest.filter_map(|line| line.strip_prefix("durable ")?.parse().ok());
    rest.last().unwrap_or(acknowledged)
}

#[test]
fn a_killed_process_loses_nothing_that_it_acknowledged() {
    if let Some(dir) = std::env::var_os(DIRECTORY) {
        run(Path::new(&dir));
        return;
    }
    let dir = TempDir::new().unwrap();
    let mut flushed = 0;
    for round in 0..ROUNDS {
        let acknowledged = kill_after_a_round(spawn(dir.path()));
        let (log, state) = open(dir.path());
        let last = log.last_index().unwrap();
        assert!(last >= acknowledged, "round {round}: {last} of {acknowledged} entries");
        let entries = log.read(1..last + 1, usize::MAX).unwrap();
        assert!(entries.into_iter().eq((1..=last).map(|index| (index, entry(index)))));
        let applied = applied(&state);
        assert!(applied <= last, "round {round}: applied {applied}, log {last}");
        let limit = usize::MAX;
        let query = CdrQuery { limit, scan_limit: limit, ..CdrQuery::default() };
        let cdrs = state.reader().cdrs(&query).unwrap().cdrs;
        assert!(
            cdrs.into_iter().eq((1..=applied).map(cdr)),
            "round {round}: the CDRs do not match the applied entries"
        );
        flushed += u32::from(applied > 0);
    }
    assert!(
        flushed > 0,
        "the state was never flushed before a kill, so its recovery was not tested"
    );
}
