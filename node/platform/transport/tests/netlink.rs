//! Tests of the `netlink` method on three hosts, which are network namespaces on one bridge. A
//! client that has cached the old owner's MAC address must reach the new owner after a takeover.
//!
//! The tests need root and a kernel with network namespaces, veth and bridge support. `.ci/tests`
//! skips them on a host without those.
//!
//! Nothing outside the namespaces is changed: the bridge has a namespace of its own.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "tests that run in real time"
)]

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::process::{Command, Output};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use holdline_transport::virtual_ip::{
    AddressMover, MoveError, Netlink, NetlinkOptions, VirtualIpOptions, VirtualIps,
};
use holdline_transport::{Ports, SocketOptions, Sockets, StreamOptions, Streams, Tls};
use holdline_types::Transport;
use nix::sched::{CloneFlags, setns};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const OLD: &str = "old";
const NEW: &str = "new";
const CLIENT: &str = "client";

/// Namespaces `hl<pid><test>-<host>`, each with an interface `eth0` on a common bridge.
struct Lan {
    prefix: String,
}

impl Lan {
    /// Creates the namespaces and the bridge.
    fn build(test: &str) -> Result<Self, String> {
        let lan = Self { prefix: format!("hl{}{test}", std::process::id()) };
        lan.add("bridge")?;
        ip(&format!("-n {} link add br0 type bridge forward_delay 0", lan.ns("bridge")))?;
        ip(&format!("-n {} link set br0 up", lan.ns("bridge")))?;
        for (number, host) in [OLD, NEW, CLIENT].into_iter().enumerate() {
            let ns = lan.ns(host);
            let bridge = lan.ns("bridge");
            lan.add(host)?;
            ip(&format!("-n {bridge} link add {host} type veth peer name eth0 netns {ns}"))?;
            ip(&format!("-n {bridge} link set {host} master br0"))?;
            ip(&format!("-n {bridge} link set {host} up"))?;
            ip(&format!("-n {ns} link set lo up"))?;
            let own = number + 1;
            ip(&format!("-n {ns} address add 10.77.0.{own}/24 dev eth0"))?;
            ip(&format!("-n {ns} address add fd77::{own}/64 dev eth0 nodad"))?;
            ip(&format!("-n {ns} link set eth0 up"))?;
        }
        Ok(lan)
    }

    fn ns(&self, host: &str) -> String {
        format!("{}-{host}", self.prefix)
    }

    fn add(&self, host: &str) -> Result<(), String> {
        ip(&format!("netns add {}", self.ns(host))).map(drop)
    }

    /// Runs `work` in the namespace of `host`, on a new thread with its own runtime.
    fn on<T: Send + 'static>(
        &self,
        host: &str,
        work: impl AsyncFnOnce() -> T + Send + 'static,
    ) -> thread::JoinHandle<T> {
        let path = format!("/run/netns/{}", self.ns(host));
        thread::spawn(move || {
            setns(File::open(path).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(work())
        })
    }

    fn addresses(&self, host: &str) -> String {
        ip(&format!("-n {} address show dev eth0", self.ns(host))).unwrap()
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        for host in [OLD, NEW, CLIENT, "bridge"] {
            let _gone_already = ip(&format!("netns delete {}", self.ns(host)));
        }
    }
}

fn ip(args: &str) -> Result<String, String> {
    let output = Command::new("ip").args(args.split(' ')).output();
    match output {
        Ok(Output { status, stdout, .. }) if status.success() => {
            Ok(String::from_utf8_lossy(&stdout).into_owned())
        }
        Ok(Output { stderr, .. }) => {
            Err(format!("ip {args}: {}", String::from_utf8_lossy(&stderr).trim()))
        }
        Err(error) => Err(format!("ip {args}: {error}")),
    }
}

/// Holds `addr` as a node does, and responds to every datagram with `name` until `stop` is
/// cancelled.
async fn serve(addr: SocketAddr, name: &'static str, announce: bool, stop: CancellationToken) {
    let tasks = TaskTracker::new();
    let (sockets, mut batches) =
        Sockets::new(SocketOptions::default(), tasks.clone(), CancellationToken::new());
    let netlink = Netlink::new(NetlinkOptions::new("eth0"));
    let mover: Arc<dyn AddressMover> =
        if announce { Arc::new(netlink) } else { Arc::new(Silent(netlink)) };
    let virtual_ips = VirtualIps::start(
        VirtualIpOptions::default(),
        mover,
        Box::new(|_| true),
        sockets.clone(),
        &tasks,
        CancellationToken::new(),
    );
    virtual_ips.hold(BTreeSet::from([addr]));
    loop {
        let batch = tokio::select! {
            batch = batches.recv() => batch.unwrap(),
            // Simulate a kill: the address is not released.
            () = stop.cancelled() => return,
        };
        for datagram in batch {
            sockets.send(datagram.local, datagram.peer, name.as_bytes());
        }
    }
}

/// A netlink mover that sends no announcements.
#[derive(Debug)]
struct Silent(Netlink);

#[async_trait::async_trait]
impl AddressMover for Silent {
    async fn acquire(&self, addr: IpAddr) -> Result<(), MoveError> {
        self.0.acquire(addr).await
    }

    async fn release(&self, addr: IpAddr) -> Result<(), MoveError> {
        self.0.release(addr).await
    }
}

/// Polls `server` every millisecond until the host `until` responds. Returns the elapsed time, or
/// `None` after `limit`.
fn poll(socket: &UdpSocket, server: SocketAddr, until: &str, limit: Duration) -> Option<Duration> {
    let begin = Instant::now();
    socket.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
    let mut buffer = [0; 16];
    while begin.elapsed() < limit {
        // ICMP errors from the host that just lost the address are expected.
        let _may_fail = socket.send_to(b"who?", server);
        if let Ok((length, from)) = socket.recv_from(&mut buffer)
            && from == server
            && &buffer[..length] == until.as_bytes()
        {
            return Some(begin.elapsed());
        }
    }
    None
}

/// Kills the old owner's process, which leaves the address on its host, and starts the new owner.
/// Returns how long the client received no response, or `None` if that exceeded two seconds.
fn take_over(lan: &Lan, addr: SocketAddr, announce: bool) -> Option<Duration> {
    let stop_old = CancellationToken::new();
    let stop_new = CancellationToken::new();
    let stop = stop_old.clone();
    let old = lan.on(OLD, async move || serve(addr, OLD, true, stop).await);
    let (first_tx, first_rx) = std::sync::mpsc::sync_channel(1);
    let (go, gone) = std::sync::mpsc::sync_channel(1);
    let client = lan.on(CLIENT, async move || {
        let any = if addr.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).unwrap();
        first_tx.send(poll(&socket, addr, OLD, Duration::from_secs(5))).unwrap();
        gone.recv().unwrap();
        poll(&socket, addr, NEW, Duration::from_secs(2))
    });
    let first = first_rx.recv().unwrap();
    assert!(first.is_some(), "the client reaches the first owner");
    stop_old.cancel();
    old.join().unwrap();
    let stop = stop_new.clone();
    let new = lan.on(NEW, async move || serve(addr, NEW, announce, stop).await);
    go.send(()).unwrap();
    let silence = client.join().unwrap();
    stop_new.cancel();
    new.join().unwrap();
    silence
}

#[test]
fn an_ipv4_client_follows_a_takeover_immediately_only_with_gratuitous_arp() {
    let lan = Lan::build("arp").unwrap();
    let addr = "10.77.0.100:5060".parse().unwrap();
    let silence = take_over(&lan, addr, true).expect("a response within 2 s");
    eprintln!("IPv4: the client received no response for {silence:?}");
    assert!(silence < Duration::from_millis(500), "{silence:?}");
    let quiet = Lan::build("noarp").unwrap();
    let silence = take_over(&quiet, addr, false);
    eprintln!("IPv4 without announcement: first response after {silence:?} (limit 2 s)");
    assert_eq!(silence, None, "the takeover depends on the announcement");
}

#[test]
fn an_ipv6_client_follows_a_takeover_immediately_only_with_a_neighbor_advertisement() {
    let lan = Lan::build("nd").unwrap();
    let addr = "[fd77::100]:5060".parse().unwrap();
    let silence = take_over(&lan, addr, true).expect("a response within 2 s");
    eprintln!("IPv6: the client received no response for {silence:?}");
    assert!(silence < Duration::from_millis(500), "{silence:?}");
    let quiet = Lan::build("nond").unwrap();
    let silence = take_over(&quiet, addr, false);
    eprintln!("IPv6 without announcement: first response after {silence:?} (limit 2 s)");
    assert_eq!(silence, None, "the takeover depends on the announcement");
}

#[test]
fn acquire_and_release_are_idempotent() {
    let lan = Lan::build("twice").unwrap();
    for addr in ["10.77.0.101", "fd77::101"] {
        let work = async move || {
            let netlink = Netlink::new(NetlinkOptions::new("eth0"));
            let addr = addr.parse().unwrap();
            for _ in 0..2 {
                netlink.acquire(addr).await.unwrap();
                netlink.announce(addr).unwrap();
            }
        };
        lan.on(NEW, work).join().unwrap();
        assert!(lan.addresses(NEW).contains(addr), "{}", lan.addresses(NEW));
        let work = async move || {
            let netlink = Netlink::new(NetlinkOptions::new("eth0"));
            for _ in 0..2 {
                netlink.release(addr.parse().unwrap()).await.unwrap();
            }
        };
        lan.on(NEW, work).join().unwrap();
        assert!(!lan.addresses(NEW).contains(addr), "{}", lan.addresses(NEW));
    }
}

#[test]
fn a_missing_interface_fails_acquire_but_not_release() {
    let netlink = Netlink::new(NetlinkOptions::new("holdline-none"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let addr: IpAddr = "192.0.2.1".parse().unwrap();
    let error = runtime.block_on(netlink.acquire(addr)).unwrap_err();
    assert_matches!(error, MoveError::NoInterface { .. });
    assert!(error.to_string().contains("holdline-none"), "{error}");
    runtime.block_on(netlink.release(addr)).unwrap();
}

#[test]
fn the_kernel_removes_an_address_only_after_renewals_stop() {
    let lan = Lan::build("life").unwrap();
    let addr = "10.77.0.102:5060".parse().unwrap();
    let stop = CancellationToken::new();
    let token = stop.clone();
    let holder = lan.on(OLD, async move || serve(addr, OLD, true, token).await);
    let has = || lan.addresses(OLD).contains("10.77.0.102");
    let wait = |held: bool, limit_s: u64| {
        let begun = Instant::now();
        while has() != held && begun.elapsed() < Duration::from_secs(limit_s) {
            thread::sleep(Duration::from_millis(50));
        }
        has() == held
    };
    assert!(wait(true, 5));
    thread::sleep(Duration::from_secs(7));
    assert!(has(), "the address is renewed while it is held");
    stop.cancel();
    holder.join().unwrap();
    assert!(has(), "the address remains briefly after a kill");
    assert!(wait(false, 10), "{}", lan.addresses(OLD));
}

#[test]
fn renewal_detects_an_address_conflict() {
    let lan = Lan::build("two").unwrap();
    let addr: IpAddr = "10.77.0.103".parse().unwrap();
    let renew = || {
        let work = async move || {
            let netlink = Netlink::new(NetlinkOptions::new("eth0"));
            netlink.acquire(addr).await.unwrap();
            netlink.renew(addr).await.unwrap()
        };
        lan.on(NEW, work).join().unwrap()
    };
    assert!(!renew());
    ip(&format!("-n {} address add {addr}/32 dev eth0", lan.ns(OLD))).unwrap();
    assert!(renew());
}

#[test]
fn the_check_fails_on_an_interface_without_a_carrier() {
    let lan = Lan::build("down").unwrap();
    let check =
        || lan.on(NEW, async || Netlink::new(NetlinkOptions::new("eth0")).check()).join().unwrap();
    // The kernel reports a change of the carrier after a delay of up to a second.
    let settled = |has_carrier: bool| {
        let limit = Instant::now() + Duration::from_secs(5);
        while check().is_ok() != has_carrier && Instant::now() < limit {
            std::thread::sleep(Duration::from_millis(10));
        }
        check()
    };
    settled(true).unwrap();
    // Take down the other end of the link.
    ip(&format!("-n {} link set {NEW} down", lan.ns("bridge"))).unwrap();
    assert_matches!(settled(false), Err(MoveError::NoCarrier { .. }));
    ip(&format!("-n {} link set {NEW} up", lan.ns("bridge"))).unwrap();
    settled(true).unwrap();
    ip(&format!("-n {} link set eth0 down", lan.ns(NEW))).unwrap();
    assert_matches!(check(), Err(MoveError::NoCarrier { .. }));
}

#[test]
fn a_multi_homed_host_finds_the_interface_of_each_address_and_peer() {
    let lan = Lan::build("routes").unwrap();
    for command in [
        "link add eth1 type veth peer name far",
        "address add 203.0.113.1/24 dev eth1",
        "link set eth1 up",
        "link set far up",
        "route add default via 203.0.113.254",
        "route add 172.16.0.0/12 via 10.77.0.254",
    ] {
        ip(&format!("-n {} {command}", lan.ns(OLD))).unwrap();
    }
    let found = lan.on(OLD, async || {
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let (sockets, _) = Sockets::new(SocketOptions::default(), tasks, stop);
        let netlink = Netlink::new(NetlinkOptions::new("eth0"));
        for addr in ["10.77.0.60", "203.0.113.60"] {
            netlink.acquire(addr.parse().unwrap()).await.unwrap();
        }
        // Two virtual IPs that this host does not hold, and an address in none of its subnets.
        ["198.51.100.1", "172.16.0.1"].map(|peer| {
            ["10.77.0.50", "203.0.113.50", "192.0.2.1"]
                .map(|local| sockets.leads_to(local.parse().unwrap(), peer.parse().unwrap()))
        })
    });
    let expected = [[Some(false), Some(true), None], [Some(true), Some(false), None]];
    assert_eq!(found.join().unwrap(), expected);
    let inside = lan.addresses(OLD);
    assert!(inside.contains("10.77.0.60") && !inside.contains("203.0.113.60"), "{inside}");
}

#[test]
fn a_lingering_address_is_renewed_until_another_host_has_it() {
    let lan = Lan::build("linger").unwrap();
    let cases = [("10.77.0.110:5060", true), ("[fd77::110]:5060", true)];
    let unannounced = [("10.77.0.111:5060", false), ("[fd77::111]:5060", false)];
    let stop = CancellationToken::new();
    let mut hosts = Vec::new();
    let all =
        cases.into_iter().chain(unannounced).map(|(address, is)| (address.parse().unwrap(), is));
    let all: Vec<(SocketAddr, bool)> = all.collect();
    let wanted = all.iter().map(|case| case.0).collect::<BTreeSet<_>>();
    let stopped = stop.clone();
    let (lingering, is_lingering) = std::sync::mpsc::sync_channel(1);
    hosts.push(lan.on(OLD, async move || {
        let tasks = TaskTracker::new();
        let (sockets, _batches) =
            Sockets::new(SocketOptions::default(), tasks.clone(), stopped.clone());
        let lifetime = Duration::from_secs(2);
        let mover =
            Arc::new(Netlink::new(NetlinkOptions { lifetime, ..NetlinkOptions::new("eth0") }));
        let options = VirtualIpOptions::default();
        let ips = VirtualIps::start(
            options,
            mover,
            Box::new(|_| true),
            sockets.clone(),
            &tasks,
            stopped.clone(),
        );
        ips.hold(wanted.clone());
        ips.held().wait_for(|held| *held == wanted).await.unwrap();
        ips.linger(&wanted);
        ips.suspend();
        assert_eq!(sockets.bound(), []);
        tokio::time::sleep(lifetime * 2).await;
        lingering.send(()).unwrap();
        stopped.cancelled().await;
    }));
    is_lingering.recv().unwrap();
    for (addr, announce) in all {
        let is_kept = || lan.addresses(OLD).contains(&format!("{}/", addr.ip()));
        assert!(is_kept(), "{addr} outlasts its lifetime");
        let stopped = stop.clone();
        let begin = Instant::now();
        hosts.push(lan.on(NEW, async move || serve(addr, NEW, announce, stopped).await));
        while is_kept() {
            assert!(begin.elapsed() < Duration::from_secs(5), "{addr} is not released");
        }
        eprintln!("{addr} (announced: {announce}) was released after {:?}", begin.elapsed());
    }
    stop.cancel();
    hosts.into_iter().for_each(|host| host.join().unwrap());
}

/// Holds `addr` over TCP, and suspends it after the first request, as a node does that has lost its
/// lease. Reports both steps on `progress`.
async fn suspend_after_a_request(
    addr: SocketAddr,
    progress: std::sync::mpsc::SyncSender<()>,
    stop: CancellationToken,
) {
    let tasks = TaskTracker::new();
    let (sockets, _batches) = Sockets::new(SocketOptions::default(), tasks.clone(), stop.clone());
    let (streams, mut events) =
        Streams::new(StreamOptions::default(), Tls::default(), tasks.clone(), stop.clone());
    let ports = Ports::new(sockets, streams);
    ports.set_plan([(addr, BTreeSet::from([Transport::Tcp]))].into());
    let mover = Arc::new(Netlink::new(NetlinkOptions::new("eth0")));
    let options = VirtualIpOptions::default();
    let ips = VirtualIps::start(options, mover, Box::new(|_| true), ports, &tasks, stop.clone());
    ips.hold(BTreeSet::from([addr]));
    ips.held().wait_for(|held| held.contains(&addr)).await.unwrap();
    progress.send(()).unwrap();
    events.packets.recv().await.unwrap();
    ips.suspend();
    progress.send(()).unwrap();
    stop.cancelled().await;
}

#[test]
fn a_suspended_connection_closes_when_another_host_takes_its_address() {
    let lan = Lan::build("fin").unwrap();
    for addr in ["10.77.0.120:5060", "[fd77::120]:5060"] {
        let addr: SocketAddr = addr.parse().unwrap();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let (progress, steps) = std::sync::mpsc::sync_channel(2);
        let old = lan.on(OLD, async move || suspend_after_a_request(addr, progress, stopped).await);
        steps.recv().unwrap();
        let mut client =
            lan.on(CLIENT, async move || TcpStream::connect(addr).unwrap()).join().unwrap();
        client.write_all(b"OPTIONS sip:holdline SIP/2.0\r\nContent-Length: 0\r\n\r\n").unwrap();
        steps.recv().unwrap();
        ip(&format!("-n {} neighbor flush all", lan.ns(NEW))).unwrap();
        // The ARP request for this datagram is a claim of another address.
        let unrelated = async || UdpSocket::bind("0.0.0.0:0")?.send_to(b"", "10.77.0.1:9");
        lan.on(NEW, unrelated).join().unwrap().unwrap();
        let mut read = |limit| {
            client.set_read_timeout(Some(limit)).unwrap();
            client.read(&mut [0]).map_err(|error| error.kind())
        };
        assert_eq!(
            read(Duration::from_secs(1)),
            Err(ErrorKind::WouldBlock),
            "the lease may return"
        );
        assert!(!lan.addresses(OLD).contains(&format!("{}/", addr.ip())));
        let stopped = stop.clone();
        let new = lan.on(NEW, async move || serve(addr, NEW, true, stopped).await);
        assert_eq!(read(Duration::from_secs(2)), Ok(0), "{addr}");
        stop.cancel();
        old.join().unwrap();
        new.join().unwrap();
    }
}
