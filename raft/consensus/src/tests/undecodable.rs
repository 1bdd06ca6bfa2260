//! Commands that cannot be decoded: the leader keeps them out of the log, and a node that finds one
//! in its log stops.

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::{CallCommand, Command, Millis, NodeId, Rejection, Reply, limits};
use holdline_storage::engine::OverlayEngine;
use holdline_storage::{Engine, LogOptions, LogStore, MemoryEngine, SnapshotStore, StateStore};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use tokio::time::timeout;

use super::calls;
use super::cluster::{Cluster, GROUP, Kind, TIMEOUT, test_tuning};
use crate::store::mark::to_bytes;
use crate::types::{LogEntry, LogId};
use crate::wire::{Proposal, ProposeResponse, ProposerWait};
use crate::{CommandBatch, Replay, replay_log};

/// Starts with a format version that does not exist.
const MALFORMED: &[u8] = &[250, 1, 2, 3];

fn admit(number: u64) -> Bytes {
    holdline_codec::encode_command(&calls::admit(number)).unwrap().into()
}

fn batch(commands: Vec<Bytes>) -> CommandBatch {
    CommandBatch { commands: (0..).zip(commands).collect(), ..CommandBatch::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undecodable_entry_stops_the_node_without_being_applied() {
    let cluster = Cluster::formed(Kind::Memory, 1, test_tuning()).await;
    let node = cluster.handle(cluster.leader().await);
    let before = node.applied_index().unwrap();
    // Writing to openraft directly bypasses the leader's validation.
    let batch = batch(vec![admit(1), Bytes::from_static(MALFORMED)]);
    let written = timeout(TIMEOUT, node.shared.raft.client_write(batch)).await.unwrap();
    assert!(written.is_err(), "{written:?}");
    let stopped = timeout(TIMEOUT, node.fatal()).await.unwrap().to_string();
    let expected = format!("cannot decode Raft log entry {}: command 1", before + 1);
    assert!(stopped.contains(&expected) && stopped.contains("upgrade this node"), "{stopped}");
    assert_eq!(node.applied_index(), Some(before));
    assert!(
        node.state().call(calls::call(1)).unwrap().is_none(),
        "no part of the entry is applied"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_rejects_a_malformed_proposal_from_a_peer() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let peers = &cluster.handle(follower).shared.peers;
    let commands = vec![(1, admit(1)), (2, Bytes::from_static(MALFORMED))];
    let waits_for = ProposerWait::LeaderSync;
    let proposal =
        peers.envelope(leader, Proposal { budget_ms: 10_000, seen: 0, commands, waits_for });
    let response = peers.propose(&cluster.members[&leader].rpc, proposal).await.unwrap();
    let ProposeResponse::Decided(replies) = response else { panic!("{response:?}") };
    let what = "the encoding of a command".to_owned();
    assert_eq!(replies, [None, Some(Reply::Rejected(Rejection::OutOfBounds { what }))]);
    assert_eq!(cluster.handle(follower).propose(&calls::admit(2)).await.unwrap(), Reply::Done);
    for id in cluster.running() {
        cluster.has_call(id, 2).await;
        assert!(cluster.handle(id).state().call(calls::call(1)).unwrap().is_none());
    }
}

#[test]
fn replay_fails_on_an_undecodable_or_oversized_entry() {
    let directory = tempfile::TempDir::new().unwrap();
    let snapshots = SnapshotStore::open(directory.path()).unwrap();
    let state = StateStore::open(Arc::new(MemoryEngine::new()), GROUP, &snapshots).unwrap();
    let mut replay = Replay::new(state);
    let oversized = vec![admit(1); limits::MAX_BATCH_COMMANDS + 1];
    for commands in [vec![Bytes::from_static(MALFORMED)], oversized] {
        let id = LogId::new(LeaderId { term: 1, node_id: NodeId(1) }, 7);
        let entry = LogEntry::new(id, EntryPayload::Normal(batch(commands)));
        let error = replay.apply(&to_bytes(&entry).unwrap()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidData);
        assert!(error.to_string().contains("cannot decode Raft log entry 7"), "{error}");
        assert!(replay.reader().applied().is_none());
    }
}

#[test]
fn a_log_is_replayed_beyond_its_commit_index_and_up_to_the_entry_that_fails() {
    let id = |index| LogId::new(LeaderId { term: 2, node_id: NodeId(1) }, index);
    let form = holdline_codec::encode_command(&calls::form([NodeId(1)])).unwrap();
    let malformed = vec![admit(3), Bytes::from_static(MALFORMED)];
    let batches =
        [vec![], vec![form.into()], vec![admit(1)], vec![admit(2)], malformed, vec![admit(4)]];
    let entries = (0..).zip(batches).map(|(index, commands)| {
        let batch = CommandBatch { now: Millis(index), ..batch(commands) };
        (index, to_bytes(&LogEntry::new(id(index), EntryPayload::Normal(batch))).unwrap())
    });
    let disk = Arc::new(MemoryEngine::new());
    let log = LogStore::open(disk.clone(), GROUP, LogOptions::default()).unwrap();
    log.append(entries.collect(), Box::new(|durable| durable.unwrap())).unwrap();
    log.save_committed(to_bytes(&id(1)).unwrap()).unwrap();
    drop(log);
    let open = || Ok::<Arc<dyn Engine>, !>(Arc::new(OverlayEngine::new(disk.clone())));

    let all = replay_log(open, GROUP, None, &mut |_| {}).unwrap();
    assert_eq!((all.index, all.term, all.replayed, all.unconfirmed, all.left_out), (3, 2, 4, 2, 2));
    assert_eq!(all.now, Millis(4), "the cluster worked until the entry that failed");
    let calls = [1, 2, 3, 4].map(|number| all.state.call(calls::call(number)).unwrap().is_some());
    assert_eq!(calls, [true, true, false, false]);
    assert!(all.failure.unwrap().contains("cannot decode Raft log entry 4"));

    let part = replay_log(open, GROUP, Some(3), &mut |index| assert!(index < 3)).unwrap();
    assert_eq!((part.index, part.left_out, part.failure), (2, 3, None));
    assert!(part.state.call(calls::call(2)).unwrap().is_none());
}

/// A restore bills the active calls up to this time, and falls back to the node's clock without one.
#[test]
fn a_state_without_a_log_has_the_time_at_which_its_calls_were_last_served() {
    let time_after = |commands: Vec<Command>| {
        let directory = tempfile::TempDir::new().unwrap();
        let snapshots = SnapshotStore::open(directory.path()).unwrap();
        let disk = Arc::new(MemoryEngine::new());
        let mut replay = Replay::new(StateStore::open(disk.clone(), GROUP, &snapshots).unwrap());
        let commands = [calls::form([NodeId(1)])].into_iter().chain(commands);
        let encoded = commands.map(|command| holdline_codec::encode_command(&command).unwrap());
        let payload = EntryPayload::Normal(batch(encoded.map(Bytes::from).collect()));
        let id = LogId::new(LeaderId { term: 2, node_id: NodeId(1) }, 7);
        replay.apply(&to_bytes(&LogEntry::new(id, payload)).unwrap()).unwrap();
        let open = || Ok::<Arc<dyn Engine>, !>(Arc::new(OverlayEngine::new(disk.clone())));
        replay_log(open, GROUP, None, &mut |_| {}).unwrap().now
    };
    let admit = |at: u64| {
        let Command::Call(command) = calls::admit(1) else { panic!("not a call's command") };
        Command::Call(CallCommand { at: Millis(at), ..command })
    };
    let in_service = |at: u64| Command::InService(Millis(at));

    assert_eq!(time_after(vec![admit(1_000), in_service(4_000)]), Millis(4_000));
    assert_eq!(time_after(vec![in_service(4_000), admit(90_000)]), Millis(90_000));
    assert_eq!(time_after(vec![in_service(4_000)]), Millis(0), "no call would be billed");
}
