//! The task that connects the sans-IO [`Registrations`] to the configuration, the replicated state and
//! the network.
//!
//! Invariant: without a valid lease, nothing is sent or proposed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use holdline_model::{Command, Flow, Name, SetTrunkRegistration};
use holdline_routing::{
    RegistrationOutcome, RegistrationOutput, Registrations, Site, Surroundings,
};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::names::KnownNames;
use holdline_sip::message::Message;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use crate::egress::Egress;

/// The capacity of the task's queue. An excess response is dropped, and our request is retransmitted.
pub(crate) const QUEUE: usize = 4_096;

/// How often the configuration, the slots and the records are compared, and the timers run.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A response to one of our REGISTERs, or such a request that could not be sent.
pub(crate) type ToRegistrations = (Flow, Message);

#[derive(Debug)]
pub(crate) struct Registrant {
    pub(crate) replica: Replica,
    pub(crate) egress: Egress,
    pub(crate) names: KnownNames,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
}

impl Registrant {
    /// Runs until it is dropped.
    pub(crate) async fn run(self, mut inbox: mpsc::Receiver<ToRegistrations>, seed: [u8; 32]) {
        self.replica.clock.wait_until_set().await;
        let mut core = Registrations::new(self.surroundings(), seed);
        // Each registration has at most one proposal in flight.
        let mut proposals = FuturesUnordered::new();
        let mut poll = tokio::time::interval(POLL_INTERVAL);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The local state is read only once it has this task's own commits.
        let mut last_index = 0;
        let mut reported = BTreeMap::new();
        loop {
            tokio::select! {
                Some((command, index)) = proposals.next() => {
                    let (command, index): (Box<SetTrunkRegistration>, Option<u64>) = (command, index);
                    last_index = last_index.max(index.unwrap_or(0));
                    core.decided(self.replica.clock.now(), &command, index.is_some());
                }
                Some((flow, message)) = inbox.recv() => match message.is_request() {
                    true => core.unsent(self.replica.clock.now(), &message),
                    false => core.response(self.replica.clock.now(), flow, &message),
                },
                _ = poll.tick() => {
                    if self.replica.raft.applied_index().unwrap_or(0) >= last_index {
                        self.reconcile(&mut core, &mut reported);
                    }
                }
            }
            if !self.replica.raft.lease().is_valid(self.replica.clock.monotonic()) {
                core.suspend();
            }
            while let Some(output) = core.poll() {
                match output {
                    RegistrationOutput::Send { flow, bytes } => self.egress.send(flow, bytes, 0),
                    RegistrationOutput::Propose(command) => proposals.push(self.propose(command)),
                    RegistrationOutput::Ended { trunk, outcome } => report(&trunk, &outcome),
                }
            }
        }
    }

    /// Returns the command with its log index, unless it was rejected or its outcome is unknown.
    async fn propose(
        &self,
        command: Box<SetTrunkRegistration>,
    ) -> (Box<SetTrunkRegistration>, Option<u64>) {
        let index = self.replica.commit(&Command::TrunkRegistration(command.clone())).await;
        (command, index.ok())
    }

    fn reconcile(&self, core: &mut Registrations, reported: &mut BTreeMap<Name, u32>) {
        let state = &self.replica.state;
        let version = self.config.borrow().version;
        // A configuration that is not the newest may lack a trunk that another node has registered.
        if state.config().is_none_or(|newest| newest.version != version) {
            return;
        }
        let has_accounts =
            self.config.borrow().shared.trunks.iter().any(|trunk| trunk.policy.account.is_some());
        if !has_accounts
            && reported.is_empty()
            && self.replica.trunk_registrations().is_none_or(|all| all.is_empty())
        {
            // An old routing table would keep the memory of all its tenants.
            return core.set_routing(Arc::clone(&self.config.borrow().routing));
        }
        let env = self.surroundings();
        let now = self.replica.clock.now();
        let Some(stored) = self.replica.trunk_registrations() else { return };
        reported.values_mut().for_each(|count| *count = 0);
        for trunk in env.routing.trunks().iter().filter(|trunk| trunk.policy.account.is_some()) {
            reported.entry(trunk.name.clone()).or_default();
        }
        for record in stored.iter().filter(|record| record.is_registered(now)) {
            *reported.entry(record.trunk.clone()).or_default() += 1;
        }
        reported.retain(|trunk, count| {
            holdline_metrics::trunk_registrations(trunk.to_string()).set(*count);
            *count > 0
        });
        core.reconcile(now, env, stored);
    }

    fn surroundings(&self) -> Surroundings {
        let table = self.egress.table.load();
        let me = self.egress.me;
        let config = Arc::clone(&self.config.borrow());
        let nodes = self.replica.state.nodes();
        let node = |id| nodes.iter().find(|node| node.node == id);
        let mut addresses: Vec<_> = table.addresses().into_iter().collect();
        addresses.retain(|address| !table.rejects_new_calls(*address));
        // An address of this node's own needs no forwarding.
        addresses.sort_by_key(|address| table.preferred_owner_of(*address) != Some(me));
        let sites = addresses.into_iter().filter_map(|address| {
            let pop = node(table.preferred_owner_of(address)?)?.pop.clone();
            Some(Site { address, pop, holder: node(table.holder_of(address)?)?.incarnation })
        });
        let is_leased = self.replica.raft.lease().is_valid(self.replica.clock.monotonic());
        let slots = table.iter().map(|(slot, ownership)| {
            (slot, (is_leased && ownership.owner == me).then_some(ownership.epoch))
        });
        Surroundings {
            routing: Arc::clone(&config.routing),
            names: Arc::new(self.names.clone()),
            listeners: self.egress.listeners(),
            sites: sites.collect(),
            slots: slots.collect(),
            timers: config.shared.calls.timers,
        }
    }
}

fn report(trunk: &Name, outcome: &RegistrationOutcome) {
    match outcome {
        RegistrationOutcome::Registered { is_new, expires_s } => {
            if *is_new {
                info!(event = "trunk.registered", %trunk, expires_s, "registered with the carrier");
            }
        }
        RegistrationOutcome::Failed(cause) => {
            warn!(
                event = "trunk.registration_failed", %trunk, cause,
                "cannot register with the carrier; retrying with backoff"
            );
        }
        RegistrationOutcome::Unregistered => {
            info!(event = "trunk.unregistered", %trunk, "registration with the carrier ended");
        }
    }
}
