//! Authentication and addressing of RPCs.

use holdline_model::{CertifiedNode, ClusterId, NodeId};
use holdline_rpc::{ActiveFormat, ClusterIdCell};
use holdline_storage::NumberFile;
use tonic::Code;

use super::calls;
use super::cluster::{Cluster, Kind, test_tuning};
use crate::leadership::Participation;
use crate::max_lease::MaxLease;
use crate::network::peers::{Lane, Peers};
use crate::server::open;

fn max_lease(options: &crate::RaftOptions) -> MaxLease {
    let directory = tempfile::tempdir().unwrap();
    let kept = NumberFile::new(directory.path(), "LEASE");
    MaxLease::open(options.tuning.lease, kept, crate::clock::now()).unwrap()
}

/// Returns the status code that a client with modified options gets when it probes node 1.
async fn probed(
    cluster: &Cluster,
    change: impl FnOnce(&mut crate::RaftOptions),
    to: NodeId,
) -> Code {
    let mut options = cluster.options(NodeId(2));
    options.cluster = calls::CLUSTER.into();
    change(&mut options);
    let peers = Peers::new(&options, ActiveFormat::default(), max_lease(&options));
    let mut client = peers.client(&cluster.members[&NodeId(1)].rpc, Lane::Control);
    match client.probe(peers.envelope(to, ())).await {
        Ok(_) => Code::Ok,
        Err(status) => status.code(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_only_its_own_cluster_with_the_right_secret() {
    let cluster = Cluster::formed(Kind::Memory, 1, test_tuning()).await;
    let me = NodeId(1);
    assert_eq!(probed(&cluster, |_| {}, me).await, Code::Ok);
    let other = "ff".repeat(16).parse().unwrap();
    assert_eq!(probed(&cluster, |options| options.secret = other, me).await, Code::Unauthenticated);
    let strange = ClusterId(calls::CLUSTER.0 + 1);
    let code = probed(&cluster, |options| options.cluster = strange.into(), me).await;
    assert_eq!(code, Code::FailedPrecondition);
    let code = probed(&cluster, |options| options.cluster = ClusterIdCell::default(), me).await;
    assert_eq!(code, Code::Unavailable);
    let code = probed(&cluster, |options| options.group.0 += 1, me).await;
    assert_eq!(code, Code::FailedPrecondition);
    assert_eq!(probed(&cluster, |_| {}, NodeId(3)).await, Code::FailedPrecondition);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sender_must_match_its_certificate() {
    let cluster = Cluster::formed(Kind::Memory, 1, test_tuning()).await;
    let [me, other] = [1, 2].map(|id| {
        let options = cluster.options(NodeId(id));
        Peers::new(&options, ActiveFormat::default(), max_lease(&options))
    });
    let participation = Participation::default();
    participation.open();
    let open_as = |identity| open(&me, &participation, identity, other.envelope(NodeId(1), ()));
    assert!(open_as(None).is_ok(), "without certificates, the secret suffices");
    assert!(open_as(Some(CertifiedNode(NodeId(2)))).is_ok());
    let rejected = open_as(Some(CertifiedNode(NodeId(3)))).unwrap_err();
    assert_eq!(rejected.code(), Code::PermissionDenied);
    let expected = "the message claims to be from node 2, but the certificate is for node 3";
    assert_eq!(rejected.message(), expected);
}
