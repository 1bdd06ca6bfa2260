//! Tests of virtual IP management with a mover that fails on demand. The tokio clock is paused, so
//! retries take no real time. The sockets are real and use the loopback interface.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use holdline_transport::virtual_ip::{
    AddressMover, Bind, Claim, CommandMover, CommandOptions, MoveError, Renewal, VirtualIpOptions,
    VirtualIps,
};
use holdline_transport::{SocketOptions, Sockets};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A mover that records every call and fails as scripted.
#[derive(Debug, Default)]
struct Scripted {
    log: Mutex<Vec<(Instant, &'static str, IpAddr)>>,
    failures: Mutex<VecDeque<&'static str>>,
    /// If set, `acquire` waits for a notification.
    gate: Option<Notify>,
    claims: Mutex<Option<futures::channel::mpsc::Receiver<Claim>>>,
    probes: Mutex<Vec<IpAddr>>,
    renewal: Renewal,
}

impl Scripted {
    fn record(&self, action: &'static str, addr: IpAddr) -> Result<(), MoveError> {
        self.log.lock().push((Instant::now(), action, addr));
        let mut failures = self.failures.lock();
        if failures.front() == Some(&action) {
            failures.pop_front();
            return Err(MoveError::NoInterface { interface: "none0".to_owned(), addr });
        }
        Ok(())
    }

    fn actions(&self) -> Vec<&'static str> {
        self.log.lock().iter().map(|(_, action, _)| *action).collect()
    }
}

#[async_trait]
impl AddressMover for Scripted {
    async fn acquire(&self, addr: IpAddr) -> Result<(), MoveError> {
        if let Some(gate) = &self.gate {
            gate.notified().await;
        }
        self.record("acquire", addr)
    }

    async fn release(&self, addr: IpAddr) -> Result<(), MoveError> {
        self.record("release", addr)
    }

    fn renewal(&self) -> Renewal {
        self.renewal
    }

    async fn renew(&self, addr: IpAddr) -> Result<bool, MoveError> {
        self.record("renew", addr).map(|()| false)
    }

    fn announce(&self, addr: IpAddr) -> Result<(), MoveError> {
        self.record("announce", addr)
    }

    fn solicit(&self, addr: IpAddr) -> Result<(), MoveError> {
        self.probes.lock().push(addr);
        Ok(())
    }

    fn listen(&self) -> Option<BoxStream<'static, Claim>> {
        Some(Box::pin(self.claims.lock().take()?))
    }

    fn announce_again_after(&self) -> &[Duration] {
        const AGAIN: &[Duration] = &[Duration::from_millis(100), Duration::from_millis(400)];
        AGAIN
    }
}

struct Rig {
    sockets: Sockets,
    virtual_ips: VirtualIps,
    held: watch::Receiver<BTreeSet<SocketAddr>>,
    has_lease: Arc<AtomicBool>,
    tasks: TaskTracker,
    stop: CancellationToken,
    sockets_stop: CancellationToken,
}

fn rig(mover: Arc<dyn AddressMover>, options: VirtualIpOptions) -> Rig {
    let tasks = TaskTracker::new();
    let stop = CancellationToken::new();
    let sockets_stop = CancellationToken::new();
    let (sockets, _batches) =
        Sockets::new(SocketOptions::default(), tasks.clone(), sockets_stop.clone());
    let has_lease = Arc::new(AtomicBool::new(true));
    let lease = Arc::clone(&has_lease);
    let is_exclusive = Box::new(move |_| lease.load(Ordering::Relaxed));
    let virtual_ips =
        VirtualIps::start(options, mover, is_exclusive, sockets.clone(), &tasks, stop.clone());
    let held = virtual_ips.held();
    Rig { sockets, virtual_ips, held, has_lease, tasks, stop, sockets_stop }
}

impl Rig {
    async fn holds(&mut self, expected: &BTreeSet<SocketAddr>) {
        let held = self.held.wait_for(|held| held == expected);
        let held = tokio::time::timeout(Duration::from_secs(60), held).await;
        held.expect("held within 60 s").unwrap();
    }
}

/// Returns socket addresses with currently unused ports.
fn addresses(ips: &[&str]) -> BTreeSet<SocketAddr> {
    let free = |ip: &&str| std::net::UdpSocket::bind((*ip, 0)).unwrap().local_addr().unwrap();
    ips.iter().map(free).collect()
}

fn none() -> BTreeSet<SocketAddr> {
    BTreeSet::new()
}

#[tokio::test]
async fn bind_takes_over_an_address_that_another_node_still_has_bound() {
    let mut dead = rig(Arc::new(Bind), VirtualIpOptions::default());
    let mut survivor = rig(Arc::new(Bind), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.1", "127.0.2.2"]);
    dead.virtual_ips.hold(wanted.clone());
    dead.holds(&wanted).await;
    survivor.virtual_ips.hold(wanted.clone());
    survivor.holds(&wanted).await;
    assert_eq!(survivor.sockets.bound(), wanted.iter().copied().collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn releasing_an_address_unbinds_its_sockets_immediately() {
    let mover = Arc::new(Scripted::default());
    let mut rig = rig(mover.clone(), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.3"]);
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    rig.virtual_ips.hold(none());
    assert_eq!(rig.sockets.bound(), [], "unbound synchronously");
    rig.holds(&none()).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(mover.actions(), ["acquire", "announce", "release"]);
    assert_eq!(
        *mover.probes.lock(),
        [wanted.first().unwrap().ip()],
        "a successor is asked to announce it"
    );
}

#[tokio::test(start_paused = true)]
async fn a_move_in_flight_does_not_bind_an_address_that_was_released_meanwhile() {
    let mover = Arc::new(Scripted { gate: Some(Notify::new()), ..Scripted::default() });
    let rig = rig(mover.clone(), VirtualIpOptions::default());
    rig.virtual_ips.hold(addresses(&["127.0.2.4"]));
    tokio::time::sleep(Duration::from_millis(10)).await;
    rig.virtual_ips.hold(none());
    mover.gate.as_ref().unwrap().notify_one();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(rig.sockets.bound(), []);
    assert_eq!(
        mover.actions(),
        ["acquire", "release"],
        "the address is removed from the host again"
    );
}

#[tokio::test(start_paused = true)]
async fn failed_moves_are_retried_with_exponential_backoff() {
    let failures = VecDeque::from(["acquire"; 5]);
    let mover = Arc::new(Scripted { failures: Mutex::new(failures), ..Scripted::default() });
    let options = VirtualIpOptions {
        retry_delay: Duration::from_millis(100),
        max_retry_delay: Duration::from_millis(800),
        ..VirtualIpOptions::default()
    };
    let mut rig = rig(mover.clone(), options);
    let wanted = addresses(&["127.0.2.5"]);
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    let log = mover.log.lock();
    let acquires: Vec<_> = log.iter().filter(|(_, action, _)| *action == "acquire").collect();
    let delays: Vec<_> = acquires.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
    assert_eq!(delays.len(), 5);
    for (delay, expected_ms) in delays.iter().zip([100, 200, 400, 800, 800]) {
        let expected = Duration::from_millis(expected_ms);
        let late = delay.checked_sub(expected).expect("the retry is not early");
        assert!(late < Duration::from_millis(5), "{delay:?} for {expected:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retries_stop_when_the_address_is_no_longer_desired() {
    let failures = VecDeque::from(["acquire"; 1000]);
    let mover = Arc::new(Scripted { failures: Mutex::new(failures), ..Scripted::default() });
    let rig = rig(mover.clone(), VirtualIpOptions::default());
    rig.virtual_ips.hold(addresses(&["127.0.2.6"]));
    tokio::time::sleep(Duration::from_secs(1)).await;
    rig.virtual_ips.hold(none());
    tokio::time::sleep(Duration::from_millis(10)).await;
    let tried = mover.actions().len();
    // A failed acquire may have partly succeeded, so the address is released once.
    assert_eq!(mover.actions().last(), Some(&"release"));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(mover.actions().len(), tried);
}

#[tokio::test(start_paused = true)]
async fn announcements_follow_binding_and_repeat_until_the_address_is_released() {
    let mover = Arc::new(Scripted::default());
    let mut rig = rig(mover.clone(), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.7"]);
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(mover.actions(), ["acquire", "announce", "announce", "announce"]);
    let times: Vec<_> = mover.log.lock().iter().map(|(at, _, _)| *at).collect();
    assert!(times[2] - times[1] >= Duration::from_millis(100));
    assert!(times[3] - times[1] >= Duration::from_millis(400));
    rig.virtual_ips.hold(none());
    rig.holds(&none()).await;
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    rig.virtual_ips.hold(none());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let late = mover.actions().split_off(4);
    assert_eq!(late, ["release", "acquire", "announce", "release"]);
}

#[tokio::test(start_paused = true)]
async fn announcements_and_renewals_wait_for_the_lease_even_if_the_address_is_still_desired() {
    let renewal = Renewal::Every(Duration::from_secs(2));
    let mover = Arc::new(Scripted { renewal, ..Scripted::default() });
    let mut rig = rig(mover.clone(), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.14"]);
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    rig.has_lease.store(false, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(mover.actions(), ["acquire", "announce"]);
    rig.has_lease.store(true, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(mover.actions(), ["acquire", "announce", "announce", "renew", "renew", "renew"]);
}

#[tokio::test(start_paused = true)]
async fn ports_on_one_ip_address_share_a_move() {
    let mover = Arc::new(Scripted::default());
    let mut rig = rig(mover.clone(), VirtualIpOptions::default());
    let both = addresses(&["127.0.2.8", "127.0.2.8"]);
    assert_eq!(both.len(), 2);
    rig.virtual_ips.hold(both.clone());
    rig.holds(&both).await;
    let one: BTreeSet<_> = both.iter().copied().take(1).collect();
    rig.virtual_ips.hold(one.clone());
    rig.holds(&one).await;
    assert_eq!(rig.sockets.bound(), one.iter().copied().collect::<Vec<_>>());
    assert!(!mover.actions().contains(&"release"));
}

#[tokio::test(start_paused = true)]
async fn addresses_left_by_a_killed_process_are_released_unless_desired() {
    let mover = Arc::new(Scripted::default());
    let wanted = addresses(&["127.0.2.9"]);
    let leftovers = ["127.0.2.9", "127.0.2.10"].map(|ip| ip.parse().unwrap());
    let options =
        VirtualIpOptions { leftovers: BTreeSet::from(leftovers), ..VirtualIpOptions::default() };
    let mut rig = rig(mover.clone(), options);
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    let log = mover.log.lock();
    let of = |ip: IpAddr| {
        log.iter()
            .filter(|(_, _, addr)| *addr == ip)
            .map(|(_, action, _)| *action)
            .collect::<Vec<_>>()
    };
    assert_eq!(of(leftovers[0]), ["acquire", "announce"]);
    assert_eq!(of(leftovers[1]), ["release"]);
}

#[tokio::test(start_paused = true)]
async fn an_address_is_acquired_again_until_binding_succeeds() {
    let mover = Arc::new(Scripted::default());
    let mut rig = rig(mover.clone(), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.11"]);
    let addr = *wanted.first().unwrap();
    // Occupy the address with a socket that does not set SO_REUSEADDR.
    let squatter = std::net::UdpSocket::bind(addr).unwrap();
    rig.virtual_ips.hold(wanted.clone());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(*rig.held.borrow(), none());
    drop(squatter);
    rig.holds(&wanted).await;
    let acquires = mover.actions().iter().filter(|action| **action == "acquire").count();
    assert!(acquires >= 2, "{acquires}");
}

#[tokio::test(start_paused = true)]
async fn shutdown_releases_all_addresses() {
    let mover = Arc::new(Scripted::default());
    let mut rig = rig(mover.clone(), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.12", "127.0.2.13"]);
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    rig.stop.cancel();
    rig.holds(&none()).await;
    assert_eq!(rig.sockets.bound(), []);
    tokio::time::sleep(Duration::from_secs(5)).await;
    let releases = mover.actions().iter().filter(|action| **action == "release").count();
    assert_eq!(releases, 2);
    rig.tasks.close();
    rig.sockets_stop.cancel();
    let ended = tokio::time::timeout(Duration::from_secs(5), rig.tasks.wait()).await;
    ended.expect("all tasks have ended");
}

#[tokio::test(start_paused = true)]
async fn an_address_that_is_handed_over_stays_for_the_overlap_unless_the_lease_ends() {
    const OVERLAP: Duration = Duration::from_secs(2);
    let mover = Arc::new(Scripted::default());
    let mut rig = rig(Arc::clone(&mover) as Arc<dyn AddressMover>, VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.41"]);
    let addr = *wanted.first().unwrap();
    let releases = || mover.actions().into_iter().filter(|action| *action == "release").count();
    for (round, has_lease) in [true, false].into_iter().enumerate() {
        rig.virtual_ips.hold(wanted.clone());
        rig.holds(&wanted).await;
        rig.virtual_ips.hand_over(none(), OVERLAP);
        tokio::time::sleep(OVERLAP / 2).await;
        assert!(rig.sockets.is_bound(addr) && releases() == round);
        if has_lease {
            tokio::time::sleep(OVERLAP / 2).await;
        } else {
            rig.virtual_ips.hold(none());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert!(!rig.sockets.is_bound(addr) && releases() == round + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_that_returns_during_its_overlap_is_acquired_again() {
    let mover = Arc::new(Scripted::default());
    let mut rig = rig(mover.clone(), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.51"]);
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    rig.virtual_ips.hand_over(none(), Duration::from_secs(2));
    tokio::time::sleep(Duration::from_secs(1)).await;
    rig.virtual_ips.hand_over(wanted.clone(), Duration::from_secs(2));
    rig.holds(&wanted).await;
    let moves = mover.actions().into_iter().filter(|action| *action != "announce");
    assert_eq!(moves.collect::<Vec<_>>(), ["acquire", "acquire"]);
}

#[tokio::test]
async fn a_command_takes_its_address_back_from_a_late_acquire_of_another_host() {
    let dir = tempfile::tempdir().unwrap();
    let route = dir.path().join("route");
    let script = format!("echo \"$0 $1\" > {}", route.display());
    let mover = CommandMover::new(CommandOptions {
        program: "/bin/sh".to_owned(),
        args: vec!["-c".to_owned(), script],
        timeout: Duration::from_secs(30),
    });
    let mut rig = rig(Arc::new(mover), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.52"]);
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    std::fs::write(&route, "to a dead host").unwrap();
    let is_back = async {
        while std::fs::read_to_string(&route).unwrap() != "acquire 127.0.2.52\n" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), is_back).await.expect("acquire is repeated");
}

#[tokio::test(start_paused = true)]
async fn fading_renewals_become_rare_and_their_failure_leaves_the_address_in_service() {
    let mover = Arc::new(Scripted { renewal: Renewal::Fading, ..Scripted::default() });
    let mut rig = rig(mover.clone(), VirtualIpOptions::default());
    let wanted = addresses(&["127.0.2.53"]);
    let start = Instant::now();
    rig.virtual_ips.hold(wanted.clone());
    rig.holds(&wanted).await;
    let renewals = || {
        let log = mover.log.lock();
        let renewals = log.iter().filter(|(_, action, _)| *action == "renew");
        renewals.map(|(at, ..)| (*at - start).as_secs()).collect::<Vec<_>>()
    };
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(renewals(), [1, 3, 7, 15, 31, 63, 123, 183]);

    mover.failures.lock().extend(["renew"; 3]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(renewals()[8..], [243; 4], "a failure is retried soon");
    assert!(!rig.held.has_changed().unwrap());

    rig.has_lease.store(false, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(renewals().len(), 12, "the address may be another node's by now");
}

#[tokio::test(start_paused = true)]
async fn a_lingering_address_stays_unannounced_until_it_is_claimed_or_omitted() {
    for (listens, is_claimed) in [(true, true), (true, false), (false, false)] {
        let (mut claim, claims) = futures::channel::mpsc::channel(4);
        let claims = Mutex::new(listens.then_some(claims));
        let mover = Arc::new(Scripted { claims, ..Scripted::default() });
        let mut rig = rig(mover.clone(), VirtualIpOptions::default());
        let wanted = addresses(&["127.0.2.42"]);
        let ip = wanted.first().unwrap().ip();
        rig.virtual_ips.hold(wanted.clone());
        rig.holds(&wanted).await;
        rig.virtual_ips.linger(&wanted);
        rig.virtual_ips.hold(none());
        assert_eq!(rig.sockets.bound(), []);
        if listens {
            claim.try_send(Claim::Probes(ip)).unwrap();
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert_eq!(mover.actions(), ["acquire", "announce"]);
            match is_claimed {
                true => claim.try_send(Claim::Holds(ip)).unwrap(),
                false => rig.virtual_ips.linger(&none()),
            }
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        rig.virtual_ips.linger(&wanted);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(mover.actions(), ["acquire", "announce", "release"]);
    }
}
