//! Broken paths, isolation and elections between real nodes.

use std::io;
use std::time::Duration;

use holdline_model::NodeId;
use holdline_rpc::{ActiveFormat, Connect};
use holdline_storage::NumberFile;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::calls;
use super::cluster::{Cluster, Kind, eventually, test_tuning};
use crate::max_lease::MaxLease;
use crate::network::peers::{Lane, Peers};
use crate::{Detours, Liveness, RaftOptions, clock};

/// Returns a cluster in which every node has a lease.
pub(super) async fn leased(size: u64) -> Cluster {
    let cluster = Cluster::formed(Kind::Memory, size, test_tuning()).await;
    all_have_leases(&cluster).await;
    cluster
}

async fn all_have_leases(cluster: &Cluster) {
    let has_lease = |id| cluster.handle(id).lease().is_valid(clock::now());
    eventually("all leases", || cluster.running().into_iter().all(has_lease).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_leaves_a_broken_path_and_both_ends_commit_again() {
    for size in [3, 5] {
        let cluster = leased(size).await;
        let old = cluster.leader().await;
        let far = cluster.follower().await;
        cluster.break_path(old, far);
        let new = cluster.leader_of_the_others(old).await;
        assert_ne!(new, far);
        for (number, end) in [(1, old), (2, far)] {
            cluster.handle(end).propose(&calls::admit(number)).await.unwrap();
        }
        all_have_leases(&cluster).await;
        let relay = cluster.running().into_iter().find(|id| ![old, far].contains(id));
        assert_eq!(*cluster.handle(far).detours().borrow(), Detours::from([(old, relay)]));
        assert!(!cluster.handle(new).is_well_connected(old), "a preference could move it back");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn survivors_hold_their_addresses_through_an_election() {
    let mut cluster = leased(3).await;
    let old = cluster.leader().await;
    cluster.kill(old);
    let survivors: Vec<_> = cluster.running().into_iter().map(|id| cluster.handle(id)).collect();
    // The survivors reach each other, but are not permitted to elect a leader yet.
    let delayed = clock::now() + cluster.tuning.lease * 3 / 2;
    for survivor in &survivors {
        survivor.shared.participation.forbid_campaigns();
    }
    let mut expired = false;
    eventually("leases from a new leader", || {
        if clock::now() > delayed {
            survivors.iter().for_each(|survivor| survivor.shared.participation.allow_campaigns());
        }
        let now = clock::now();
        assert!(
            survivors
                .iter()
                .all(|survivor| survivor.lease().may_hold_addresses(now) && !survivor.is_cut_off())
        );
        let have_leases = survivors.iter().all(|survivor| survivor.lease().is_valid(now));
        expired |= !have_leases;
        (expired && have_leases).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_the_leader_cannot_reach_releases_its_addresses_before_it_is_dead() {
    for is_isolated in [true, false] {
        let cluster = leased(3).await;
        let leader = cluster.leader().await;
        let far = cluster.follower().await;
        match is_isolated {
            true => cluster.isolate(far, true),
            false => cluster.break_path(leader, far),
        }
        let verdict =
            || cluster.handle(leader).contacts().nodes.get(&far).map(|contact| contact.verdict);
        eventually("the verdict", || (verdict() == Some(Liveness::Dead)).then_some(())).await;
        assert!(!cluster.handle(far).lease().may_hold_addresses(clock::now()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_is_cut_off_until_it_returns() {
    let cluster = leased(3).await;
    let old = cluster.leader().await;
    for is_cut in [true, false] {
        cluster.isolate(old, is_cut);
        eventually("the change", || {
            let mut others = cluster.running().into_iter().filter(|id| *id != old);
            assert!(!others.any(|id| cluster.handle(id).is_cut_off()));
            (cluster.handle(old).is_cut_off() == is_cut).then_some(())
        })
        .await;
    }
}

/// The old leader still reaches one follower, whose vote the two others need.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_lets_the_others_elect_a_leader() {
    let mut cluster = leased(5).await;
    let old = cluster.leader().await;
    let others: Vec<_> = cluster.running().into_iter().filter(|id| *id != old).collect();
    cluster.break_path(old, others[0]);
    cluster.break_path(old, others[1]);
    cluster.kill(others[2]);
    let new = cluster.leader_of_the_others(old).await;
    cluster.handle(new).propose(&calls::admit(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_snapshot_connection_stays_open_when_tcp_keeps_retransmitting() {
    let (dialed, last_timeout) = watch::channel(None);
    let connect = Connect::new(move |_address, user_timeout| {
        dialed.send_replace(user_timeout);
        std::future::ready(Err::<TcpStream, _>(io::Error::other("the test has no network")))
    });
    let node = NodeId(1);
    let cluster = leased(1).await;
    let options = RaftOptions { connect, ..cluster.options(node) };
    let directory = tempfile::tempdir().unwrap();
    let stored = NumberFile::new(directory.path(), "LEASE");
    let max_lease = MaxLease::open(options.tuning.lease, stored, clock::now()).unwrap();
    let peers = Peers::new(&options, ActiveFormat::default(), max_lease);
    let half_a_second = Some(Duration::from_millis(500));
    for (lane, expected) in
        [(Lane::Log, half_a_second), (Lane::Control, half_a_second), (Lane::Bulk, None)]
    {
        let mut client = peers.client(&options.member.rpc, lane);
        assert!(client.probe(peers.envelope(node, ())).await.is_err());
        assert_eq!(*last_timeout.borrow(), expected, "{lane:?}");
    }
}
