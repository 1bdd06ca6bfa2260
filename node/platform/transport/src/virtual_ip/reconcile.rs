//! The task that reconciles the addresses on this host with the desired set. Each address has at
//! most one move in flight, and failed moves are retried with exponential backoff.
//!
//! The task never reads the host's actual state. After a failed or interrupted move an address is
//! `Unknown`, and the next acquire or release runs in full.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use holdline_types::Backoff;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::{
    AddressMover, Claim, DesiredAddresses, IsExclusive, Leaving, MoveError, Renewal,
    VirtualIpOptions,
};
use crate::Ports;

/// Owns the state of all virtual IPs of this node.
pub(super) struct Reconciler {
    options: VirtualIpOptions,
    mover: Arc<dyn AddressMover>,
    is_exclusive: IsExclusive,
    ports: Ports,
    desired: Arc<DesiredAddresses>,
    pub(super) publish: watch::Sender<BTreeSet<SocketAddr>>,
    pub(super) conflicts: watch::Sender<BTreeSet<IpAddr>>,
    stop: CancellationToken,
    addresses: BTreeMap<IpAddr, HostAddress>,
    moves: FuturesUnordered<BoxFuture<'static, MoveOutcome>>,
}

/// The state of one virtual IP on this host.
struct HostAddress {
    state: AddressState,
    /// A move is in flight.
    moving: bool,
    failures: u32,
    next_try: Instant,
    /// The times of pending announcements, latest first.
    announcements: Vec<Instant>,
    /// The time of the next renewal, if the mover needs any.
    renew_at: Option<Instant>,
    /// The successful renewals since the address was acquired.
    renewals: u32,
    /// Another host also has the address.
    has_conflict: bool,
    /// The address is kept only until another host claims it.
    is_lingering: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressState {
    Unknown,
    Acquired,
    Released,
}

struct MoveOutcome {
    addr: IpAddr,
    action: AddressAction,
    /// `Ok(true)` if a renewal found the address on another host.
    result: Result<bool, MoveError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressAction {
    Acquire,
    Renew,
    Release,
}

impl Reconciler {
    pub(super) fn new(
        options: VirtualIpOptions,
        mover: Arc<dyn AddressMover>,
        is_exclusive: IsExclusive,
        ports: Ports,
        desired: Arc<DesiredAddresses>,
        stop: CancellationToken,
    ) -> Self {
        let now = Instant::now();
        let leftover = |addr: &IpAddr| (*addr, HostAddress::new(AddressState::Unknown, now));
        let addresses = options.leftovers.iter().map(leftover).collect();
        Self {
            options,
            mover,
            is_exclusive,
            ports,
            desired,
            publish: watch::Sender::default(),
            conflicts: watch::Sender::default(),
            stop,
            addresses,
            moves: FuturesUnordered::new(),
        }
    }

    /// Runs until `stop` is cancelled, then releases all addresses.
    pub(super) async fn run(mut self, claims: BoxStream<'static, Claim>) {
        let mut claims = claims.fuse();
        let desired = Arc::clone(&self.desired);
        let stop = self.stop.clone();
        loop {
            self.step();
            let wake = self.next_wake();
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = desired.changed.notified() => self.reset_backoff(),
                Some(moved) = self.moves.next(), if !self.moves.is_empty() => self.moved(moved),
                Some(claim) = claims.next() => self.claimed(claim),
                () = sleep_until(wake) => {}
            }
        }
        self.release_all().await;
    }

    /// Performs all work that is due.
    fn step(&mut self) {
        let now = Instant::now();
        let (wanted, leaving) = self.desired_at(now);
        for addr in wanted.iter().map(SocketAddr::ip) {
            self.addresses
                .entry(addr)
                .or_insert_with(|| HostAddress::new(AddressState::Released, now));
        }
        let addrs: Vec<IpAddr> = self.addresses.keys().copied().collect();
        for addr in addrs {
            let is_wanted = wanted.iter().any(|socket| socket.ip() == addr);
            let leaving = leaving.get(&addr).filter(|_| !is_wanted);
            if leaving == Some(&Leaving::WhenClaimed) {
                self.step_lingering(addr, now);
            } else if leaving.is_none() {
                self.step_address(addr, is_wanted, now);
            } else if let Some(address) = self.addresses.get_mut(&addr) {
                // Only its successor announces the address from now on.
                address.announcements = Vec::new();
                address.renew_at = None;
                // The successor takes its traffic, so it must be acquired again if it returns.
                if address.state == AddressState::Acquired {
                    address.state = AddressState::Unknown;
                }
            }
        }
        self.addresses.retain(|addr, address| {
            address.moving
                || address.state != AddressState::Released
                || wanted.iter().any(|socket| socket.ip() == *addr)
        });
        self.publish_held(&wanted);
    }

    /// Renews an address for as long as no other host has it. It is never acquired again or defended.
    fn step_lingering(&mut self, addr: IpAddr, now: Instant) {
        let Some(address) = self.addresses.get_mut(&addr) else { return };
        address.announcements.clear();
        let is_new = !std::mem::replace(&mut address.is_lingering, true);
        if address.state != AddressState::Acquired || (address.has_conflict && !is_new) {
            self.end_lingering(addr);
            return;
        }
        if is_new {
            // After a pause the address may have expired and moved. A renewal would add it again, so
            // a successor gets time to respond first.
            address.renew_at = address.renew_at.map(|at| at.max(now + CLAIM_WAIT));
            address.has_conflict = false;
        }
        let is_due = !address.moving && address.renew_at.is_some_and(|at| at <= now);
        if is_new || is_due {
            self.solicit(addr);
        }
        if is_due {
            self.start(addr, AddressAction::Renew);
        }
    }

    fn solicit(&self, addr: IpAddr) {
        if let Err(error) = self.mover.solicit(addr) {
            debug!(%addr, %error, "cannot probe for another holder of the virtual IP");
        }
    }

    /// Returns whether the address was lingering.
    fn end_lingering(&self, addr: IpAddr) -> bool {
        let mut leaving = self.desired.leaving.lock();
        let ended = leaving
            .extract_if(.., |address, at| address.ip() == addr && *at == Leaving::WhenClaimed);
        let has_ended = ended.count() > 0;
        if has_ended {
            self.desired.changed.notify_one();
        }
        has_ended
    }

    fn claimed(&mut self, claim: Claim) {
        match claim {
            Claim::Holds(addr) => {
                // A peer that awaits a response resends its request only once the connection closes.
                self.ports.close_suspended(|suspended| suspended.ip() == addr);
                if self.end_lingering(addr) {
                    info!(event = "virtual_ip.claimed", %addr, "another host has taken the virtual IP");
                }
            }
            // A previous holder that missed our announcements may have responded to neighbors since.
            // It releases the address on our kernel's response, and then their caches are corrected.
            Claim::Probes(addr) => {
                if let Some(address) = self.addresses.get_mut(&addr)
                    && address.state == AddressState::Acquired
                {
                    address.announce_by(Instant::now() + CLAIM_WAIT);
                }
            }
        }
    }

    fn step_address(&mut self, addr: IpAddr, is_wanted: bool, now: Instant) {
        let Some(address) = self.addresses.get_mut(&addr) else { return };
        address.is_lingering = false;
        if !is_wanted {
            address.announcements.clear();
        }
        if address.moving {
            return;
        }
        let due = address.next_try <= now;
        match (is_wanted, address.state) {
            (true, AddressState::Acquired) => {
                if due {
                    self.bind_wanted(addr, now);
                }
                self.announce_due(addr, now);
                self.renew_due(addr, now);
            }
            (true, AddressState::Released | AddressState::Unknown) if due => {
                self.start(addr, AddressAction::Acquire)
            }
            (false, AddressState::Acquired | AddressState::Unknown) if due => {
                self.start(addr, AddressAction::Release)
            }
            (
                true | false,
                AddressState::Released | AddressState::Unknown | AddressState::Acquired,
            ) => {}
        }
    }

    fn can_start(&self) -> bool {
        self.moves.len() < self.options.concurrent_moves.max(1)
    }

    fn start(&mut self, addr: IpAddr, action: AddressAction) {
        if !self.can_start() {
            return;
        }
        if let Some(address) = self.addresses.get_mut(&addr) {
            address.moving = true;
            if action != AddressAction::Renew {
                address.state = AddressState::Unknown;
            }
            self.moves.push(self.attempt(addr, action));
        }
    }

    fn attempt(&self, addr: IpAddr, action: AddressAction) -> BoxFuture<'static, MoveOutcome> {
        let mover = Arc::clone(&self.mover);
        Box::pin(async move {
            let result = match action {
                AddressAction::Acquire => mover.acquire(addr).await.map(|()| false),
                AddressAction::Renew => mover.renew(addr).await,
                AddressAction::Release => mover.release(addr).await.map(|()| false),
            };
            MoveOutcome { addr, action, result }
        })
    }

    fn moved(&mut self, moved: MoveOutcome) {
        let MoveOutcome { addr, action, result } = moved;
        let outcome = if result.is_ok() { "ok" } else { "failed" };
        holdline_metrics::virtual_ip_operations_total(action.as_str(), outcome).increment(1);
        let now = Instant::now();
        let renewal = self.mover.renewal();
        let renew_at = |renewals: u32| renewal.delay(renewals).map(|delay| now + delay);
        let Some(address) = self.addresses.get_mut(&addr) else { return };
        address.moving = false;
        match result {
            Ok(has_conflict) if action == AddressAction::Renew => {
                address.failures = 0;
                address.renewals = address.renewals.saturating_add(1);
                address.renew_at = renew_at(address.renewals);
                if has_conflict && !address.has_conflict {
                    warn!(
                        event = "virtual_ip.conflict", %addr,
                        "another host also has this virtual IP; remove it from that host"
                    );
                }
                if has_conflict {
                    // Both hosts reply to ARP requests, so defend the address (RFC 5227 section
                    // 2.4).
                    address.announcements.push(now);
                }
                address.has_conflict = has_conflict;
            }
            Ok(_) => {
                info!(
                    event = "virtual_ip.moved", %addr, action = action.as_str(),
                    "virtual IP moved"
                );
                address.renewals = 0;
                address.renew_at = renew_at(0);
                address.has_conflict = false;
                address.state = match action {
                    AddressAction::Acquire | AddressAction::Renew => AddressState::Acquired,
                    AddressAction::Release => AddressState::Released,
                };
                address.failures = 0;
                address.next_try = now;
                if action == AddressAction::Release {
                    // Our kernel may have used the address in ARP until now. A successor answers the
                    // probe with an announcement, which corrects the neighbors' caches.
                    self.solicit(addr);
                }
            }
            Err(error) => {
                let delay = address.failed(&self.options, now);
                if action == AddressAction::Renew && renewal == Renewal::Fading {
                    // An outage of a cloud's API must not take every address out of service.
                    address.renew_at = Some(now + delay);
                } else {
                    // The address may or may not be on the interface. This includes a failed
                    // renewal, because the address's lifetime may have expired.
                    address.state = AddressState::Unknown;
                }
                let error = &error as &dyn std::error::Error;
                warn!(
                    event = "virtual_ip.move_failed", %addr, action = action.as_str(), error, ?delay,
                    "cannot move the virtual IP; retrying"
                );
            }
        }
    }

    /// Binds the desired ports on an acquired address, and schedules announcements if any was newly
    /// bound.
    fn bind_wanted(&mut self, addr: IpAddr, now: Instant) {
        let mut newly_bound = false;
        let mut failed = false;
        // The lock is held while binding; see `DesiredAddresses`.
        let wanted = self.desired.addresses.lock();
        for socket in wanted.iter().filter(|socket| socket.ip() == addr) {
            if self.ports.is_bound(*socket) {
                continue;
            }
            match self.ports.bind(*socket) {
                Ok(_) => newly_bound = true,
                Err(error) => {
                    failed = true;
                    warn!(
                        event = "virtual_ip.bind_failed", %socket, error = &error as &dyn std::error::Error,
                        "cannot bind to the virtual IP; retrying"
                    );
                }
            }
        }
        drop(wanted);
        let Some(address) = self.addresses.get_mut(&addr) else { return };
        if newly_bound {
            let again = self.mover.announce_again_after();
            let due = again.iter().map(|after| now + *after).chain([now]);
            address.announcements = due.collect();
            address.announcements.sort_unstable_by(|a, b| b.cmp(a));
        }
        if failed {
            address.failed(&self.options, now);
            // Another process may have removed the address from this host, so acquire it again.
            address.state = AddressState::Unknown;
        }
    }

    fn announce_due(&mut self, addr: IpAddr, now: Instant) {
        let Some(address) = self.addresses.get_mut(&addr) else { return };
        let mut due = false;
        while address.announcements.pop_if(|at| *at <= now).is_some() {
            due = true;
        }
        if !due {
            return;
        }
        if !(self.is_exclusive)(addr) {
            // By then the address has been withdrawn, or the lease has returned.
            return address.announce_by(now + CLAIM_WAIT);
        }
        let result = self.mover.announce(addr);
        let outcome = if result.is_ok() { "ok" } else { "failed" };
        holdline_metrics::virtual_ip_operations_total("announce", outcome).increment(1);
        if let Err(error) = result {
            warn!(
                event = "virtual_ip.announce_failed", %addr, error = &error as &dyn std::error::Error,
                "cannot announce the virtual IP"
            );
        }
    }

    fn renew_due(&mut self, addr: IpAddr, now: Instant) {
        let renew_at = self.addresses.get_mut(&addr).and_then(|address| address.renew_at.as_mut());
        let Some(renew_at) = renew_at.filter(|at| **at <= now) else { return };
        if (self.is_exclusive)(addr) {
            self.start(addr, AddressAction::Renew);
        } else {
            // After a pause the address may have expired and moved. A renewal would add it again.
            *renew_at = now + CLAIM_WAIT;
        }
    }

    /// Resets the backoff, so that a change of the desired set takes effect immediately.
    fn reset_backoff(&mut self) {
        let now = Instant::now();
        for address in self.addresses.values_mut() {
            address.failures = 0;
            address.next_try = now;
        }
    }

    /// Returns the time of the next retry, announcement, renewal or end of a handover.
    fn next_wake(&self) -> Option<Instant> {
        let now = Instant::now();
        let idle = self.addresses.values().filter(|address| !address.moving);
        let retry =
            idle.clone().filter_map(|address| (address.next_try > now).then_some(address.next_try));
        let announcement = idle.filter_map(|address| address.announcements.last().copied());
        // A renewal that cannot start is woken by the end of a move.
        let renewal = idle_renewals(self.addresses.values()).filter(|_| self.can_start());
        let leaving = self.desired.leaving.lock();
        let handover = leaving.values().filter_map(|until| match until {
            Leaving::At(at) => Some(*at),
            Leaving::WhenClaimed => None,
        });
        retry.chain(announcement).chain(renewal).chain(handover).min()
    }

    async fn release_all(&mut self) {
        let wanted = std::mem::take(&mut *self.desired.addresses.lock());
        let leaving = std::mem::take(&mut *self.desired.leaving.lock());
        for socket in wanted.iter().chain(leaving.keys()) {
            self.ports.unbind(*socket);
        }
        self.publish.send_replace(BTreeSet::new());
        let deadline = Instant::now() + self.options.release_timeout;
        let all = async {
            // Let moves in flight finish first: an acquire could otherwise complete after the
            // release.
            while let Some(moved) = self.moves.next().await {
                self.moved(moved);
            }
            let acquired = |(addr, address): (&IpAddr, &HostAddress)| {
                (address.state != AddressState::Released)
                    .then(|| self.attempt(*addr, AddressAction::Release))
            };
            let releases: Vec<_> = self.addresses.iter().filter_map(acquired).collect();
            for moved in futures::future::join_all(releases).await {
                self.moved(moved);
            }
        };
        if tokio::time::timeout_at(deadline, all).await.is_err() {
            warn!(
                event = "virtual_ip.release_failed", timeout = ?self.options.release_timeout,
                "timed out releasing virtual IPs at shutdown"
            );
        }
    }

    /// Ends the handovers that are due, and returns the wanted and the leaving addresses.
    fn desired_at(&self, now: Instant) -> (BTreeSet<SocketAddr>, BTreeMap<IpAddr, Leaving>) {
        let wanted = self.desired.addresses.lock();
        let mut leaving = self.desired.leaving.lock();
        for (addr, _) in leaving
            .extract_if(.., |_, departure| matches!(departure, Leaving::At(at) if *at <= now))
        {
            self.ports.unbind(addr);
        }
        (wanted.clone(), leaving.iter().map(|(addr, until)| (addr.ip(), *until)).collect())
    }

    fn publish_held(&self, wanted: &BTreeSet<SocketAddr>) {
        let acquired = |addr| {
            self.addresses.get(&addr).is_some_and(|address| address.state == AddressState::Acquired)
        };
        let held = |socket: &&SocketAddr| acquired(socket.ip()) && self.ports.is_bound(**socket);
        let held: BTreeSet<SocketAddr> = wanted.iter().filter(held).copied().collect();
        let conflicts = |(addr, address): (&IpAddr, &HostAddress)| {
            (address.has_conflict && acquired(*addr)).then_some(*addr)
        };
        let conflicts: BTreeSet<IpAddr> = self.addresses.iter().filter_map(conflicts).collect();
        self.conflicts.send_if_modified(|published| {
            let changed = *published != conflicts;
            *published = conflicts;
            changed
        });
        holdline_metrics::virtual_ips_held().set(u32::try_from(held.len()).unwrap_or(u32::MAX));
        self.publish.send_if_modified(|published| {
            let changed = *published != held;
            *published = held;
            changed
        });
    }
}

impl HostAddress {
    const fn new(state: AddressState, now: Instant) -> Self {
        Self {
            state,
            moving: false,
            failures: 0,
            next_try: now,
            announcements: Vec::new(),
            renew_at: None,
            renewals: 0,
            has_conflict: false,
            is_lingering: false,
        }
    }

    /// Schedules an announcement, unless one is due by `at` anyway.
    fn announce_by(&mut self, at: Instant) {
        if self.announcements.last().is_none_or(|next| *next > at) {
            self.announcements.push(at);
        }
    }

    /// Records a failure and returns the delay until the next attempt.
    fn failed(&mut self, options: &VirtualIpOptions, now: Instant) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let delay = Backoff::new(options.retry_delay, options.max_retry_delay).delay(self.failures);
        self.next_try = now + delay;
        delay
    }
}

impl AddressAction {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Acquire => "acquire",
            Self::Renew => "renew",
            Self::Release => "release",
        }
    }
}

/// Returns the renewal times of acquired addresses that have no move in flight.
fn idle_renewals<'a>(all: impl Iterator<Item = &'a HostAddress>) -> impl Iterator<Item = Instant> {
    let acquired = all.filter(|address| !address.moving && address.state == AddressState::Acquired);
    acquired.filter_map(|address| address.renew_at)
}

/// How long another host may take to respond to a probe, or to act on our response. Announcements
/// and renewals that wait for the lease are retried at the same interval.
const CLAIM_WAIT: Duration = Duration::from_millis(200);

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
