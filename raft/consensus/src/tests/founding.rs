//! Founding a cluster, and nodes that restart without their data.

use std::assert_matches;
use std::time::Duration;

use holdline_model::{ClusterId, NodeId};
use holdline_storage::MemoryEngine;

use super::calls;
use super::cluster::{Cluster, Kind, eventually, test_tuning};
use crate::wire::Invitation;
use crate::{FoundingProblem, InitError};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Starts three empty nodes, and waits until they are listening.
async fn empty_nodes() -> Cluster {
    let cluster = Cluster::start(Kind::Memory, 3, test_tuning());
    for member in cluster.members.values() {
        eventually("a listener", || std::net::TcpStream::connect(member.rpc.socket()?).ok()).await;
    }
    cluster
}

/// Waits for a leader, and returns the cluster ID that all running nodes have.
async fn common_id(cluster: &Cluster) -> ClusterId {
    let id = cluster.handle(cluster.leader().await).cluster_id().get();
    assert!(cluster.running().iter().all(|node| cluster.handle(*node).cluster_id().get() == id));
    id.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_and_repeated_requests_found_one_cluster() {
    let cluster = empty_nodes().await;
    let init = |node: NodeId| cluster.handle(node).init(ClusterId(node.0), false);
    let outcomes = futures::future::join_all(NODES.into_iter().chain(NODES).map(init)).await;
    let id = common_id(&cluster).await;
    let founded: Vec<_> = outcomes.iter().flatten().collect();
    assert_eq!(founded.iter().filter(|outcome| outcome.is_new).count(), 1, "{outcomes:?}");
    assert!(founded.iter().all(|outcome| outcome.cluster == id), "{outcomes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn force_accepts_only_an_unreachable_minority() {
    let mut cluster = empty_nodes().await;
    let founder = cluster.handle(NodeId(1)).clone();
    cluster.stop(NodeId(3)).await;
    let error = founder.init(ClusterId(1), false).await.unwrap_err();
    assert!(error.to_string().contains("node 3 at 127.0.0.1"), "{error}");
    cluster.stop(NodeId(2)).await;
    let error = founder.init(ClusterId(1), true).await.unwrap_err();
    assert_matches!(error, InitError::Unreachable { has_quorum: false, .. });
    cluster.boot(NodeId(2));
    let address = &cluster.members[&NodeId(2)].rpc;
    eventually("a listener", || std::net::TcpStream::connect(address.socket()?).ok()).await;
    assert_eq!(founder.init(ClusterId(1), true).await.unwrap().absent, [NodeId(3)]);
    cluster.boot(NodeId(3));
    assert_eq!(common_id(&cluster).await, ClusterId(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_invitations_of_a_founder_that_died_expire() {
    let cluster = empty_nodes().await;
    let invitation =
        Invitation { cluster: ClusterId(9), founder: NodeId(3), members: NODES.into() };
    cluster.handle(NodeId(1)).shared.founding.accept(invitation).await.unwrap();
    assert!(cluster.handle(NodeId(2)).init(ClusterId(2), false).await.unwrap().is_new);
    assert_eq!(common_id(&cluster).await, ClusterId(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_that_dies_at_its_commit_point_completes_after_a_restart() {
    let mut cluster = empty_nodes().await;
    cluster.handle(NodeId(1)).init(ClusterId(1), false).await.unwrap();
    cluster.kill(NodeId(1));
    cluster.boot(NodeId(1));
    assert_eq!(common_id(&cluster).await, ClusterId(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_majority_starts_no_second_history() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    cluster.handle(leader).propose(&calls::admit(1)).await.unwrap();
    let [first, second, survivor] = NODES;
    NODES.into_iter().for_each(|node| cluster.kill(node));
    let volumes = [first, second].map(|node| cluster.copy_disk(node));
    for node in [first, second] {
        cluster.put_disk(node, &MemoryEngine::new());
        cluster.boot(node);
    }
    // Several election timeouts.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let waiting = [FoundingProblem::NotInitialized { node: first }];
    assert_eq!(cluster.handle(first).founding_problems(), waiting);

    cluster.boot(survivor);
    let empty = [FoundingProblem::MembersEmpty { nodes: vec![first, second] }];
    let handle = cluster.handle(survivor);
    eventually("a diagnosis", || (handle.founding_problems() == empty).then_some(())).await;
    for node in NODES {
        let error = cluster.handle(node).init(ClusterId(5), true).await.unwrap_err();
        assert_eq!(error, InitError::Exists { node: survivor, cluster: calls::CLUSTER });
        assert!(!cluster.handle(node).participates());
    }

    // One volume is enough for a quorum, which then admits the node that is still empty.
    cluster.kill(first);
    cluster.put_disk(first, &volumes[0]);
    cluster.boot(first);
    cluster.has_call(second, 1).await;
    assert_eq!(common_id(&cluster).await, calls::CLUSTER);
}
