//! The task that walks the bindings for [`Keepalives`]. The holder of an address sends the NAT
//! keepalives of the phones that registered there, and the owner of a user's slot sends the refresh
//! notifications of that user's apps.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::Keepalives;
use holdline_model::{Flow, LocationRecord, Millis, Transport};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::egress::Egress;
use crate::push::PushSender;

/// The interval between the steps of a pass.
const STEP: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct KeepaliveSender {
    pub(crate) replica: Replica,
    pub(crate) egress: Egress,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) push: Arc<PushSender>,
}

impl KeepaliveSender {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        self.replica.clock.wait_until_set().await;
        let mut walk = Keepalives::default();
        let mut held = BTreeSet::new();
        let mut steps = tokio::time::interval(STEP);
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            steps.tick().await;
            let now = self.replica.clock.now();
            let total = self.replica.state.registrar_totals().bindings;
            walk.options = self.config.borrow().shared.registrar.keepalive;
            let mut page = Vec::new();
            match walk.due(now, total) {
                Some(_) if total == 0 => walk.visited(0, None),
                Some((after, count)) => {
                    let read =
                        self.replica.read(move |state| state.locations(after.as_ref(), count));
                    // An unreadable page ends the pass. Calls to those users report the error.
                    let read = read.await.unwrap_or_default();
                    walk.visited(count, read.next);
                    page = read.locations;
                }
                None => {}
            }
            let mut open = self.egress.table.load().addresses_of(self.egress.me);
            open.retain(|address| self.egress.ports.is_open(Transport::Udp, *address));
            let acquired: Vec<SocketAddr> = open.difference(&held).copied().collect();
            held = open;
            let mut due = walk.take_missed(now, &acquired);
            for location in page {
                self.refresh_apps(&walk, &location);
                let phones = location.bindings.into_iter();
                let is_held = |flow: &Flow| match flow.transport {
                    Transport::Udp => held.contains(&flow.local),
                    _ => self
                        .egress
                        .ports
                        .streams()
                        .is_some_and(|streams| streams.is_connected(flow)),
                };
                let phones = phones
                    .filter(|binding| walk.needs_keepalive(now, binding, is_held(&binding.flow)));
                due.extend(phones.map(|binding| (binding.flow, binding.contact)));
            }
            self.send(now, due);
        }
    }

    fn send(&self, now: Millis, due: Vec<(Flow, String)>) {
        if due.is_empty() {
            return;
        }
        let listeners = self.egress.listeners();
        holdline_metrics::registrar_keepalives_total("request").increment(due.len() as u64);
        for (flow, contact) in due {
            let local = listeners.contact(flow, None).flow.local;
            let request = Keepalives::request(now, Flow { local, ..flow }, &contact);
            match self.egress.ports.streams().filter(|_| flow.transport.is_reliable()) {
                // No connection is opened for a keepalive.
                Some(streams) => _ = streams.send(flow, request),
                None => self.egress.send(flow, request, 0),
            }
        }
    }

    fn refresh_apps(
        &self,
        walk: &Keepalives,
        LocationRecord { aor, bindings, .. }: &LocationRecord,
    ) {
        for binding in bindings {
            let Some((by, to)) = walk.refresh_by(binding).zip(binding.push.as_deref()) else {
                continue;
            };
            let table = self.egress.table.load();
            let owner = table.slot_of_aor(aor.as_str()).and_then(|slot| table.ownership(slot));
            if owner.is_some_and(|ownership| ownership.owner == self.egress.me)
                && self.replica.raft.lease().is_valid(self.replica.clock.monotonic())
                && let Ok(Some(user)) = self.replica.state.user(aor)
            {
                self.push.refresh(user.tenant, aor, to, by);
            }
        }
    }
}
