//! The state of the trunks, as one node keeps it: what probes and calls say of each, what other nodes
//! say, what an administrator says; and from all that, whether calls may be sent to it.
//!
//! A value: `handle(now, input)`, then `poll()` until there is nothing, then wait for the next input
//! or for `next_timer()`. It chooses no trunk for a call (that is [`crate::routing`], by the
//! [`TrunksView`] made here) and knows no gossip: reports come and go as values.
//!
//! **Who asks.** Each trunk is asked by one node of each site: the one that rendezvous hashing picks
//! among the nodes that can send, which are those that own slots. One per site and not one per
//! cluster, because a path may fail between one site and the carrier, and latency is a site's own;
//! one per site and not every node, because carriers count OPTIONS as we count theirs. The others
//! of the site believe what it reports. While nodes disagree about who it is, two ask, or for a
//! moment none does: neither does harm.
//!
//! **Breakers** are each node's own, fed by its own calls, and follow a neighbour of the same site
//! that opened one.

mod avoided;
mod breaker;
mod entry;
mod latency;
mod news;
mod options;
mod probe;
mod probe_id;
mod probe_message;
mod quality;
mod report;
mod standing;
mod view;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::{Hop, Millis, Name, NodeId, Transport};
use holdline_sip::locate::ServerAddress;

use crate::csprng::Csprng;
use crate::dice::Dice;
use crate::{Cidr, Listeners, TrunkAddress};
use avoided::AvoidedHops;
use entry::TrunkEntry;

pub use news::{InviteOutcome, TrunkNews};
pub use options::{BreakerOptions, ProbeOptions, TrunkOptions};
pub use probe_id::ProbeId;
pub use report::{InvalidReport, TrunkReport};
pub use standing::TrunkStanding;
pub use view::{TrunkGate, TrunkHealth, TrunkTrials, TrunksView};

/// A trunk that is to be watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedTrunk {
    /// Its name.
    pub name: Name,
    /// Where it is asked; of a name, each address that it leads to in turn.
    pub address: TrunkAddress,
    /// How, if the address is no name.
    pub transport: Transport,
    /// The source addresses that are its own, besides that.
    pub sources: Vec<Cidr>,
    /// Whether it is asked at all.
    pub is_probed: bool,
}

/// What happens to the keeper of the trunks.
#[derive(Clone, Debug)]
pub enum TrunkInput {
    /// A call found something out.
    News(TrunkNews),
    /// An answer to a probe of this node came.
    Answer {
        /// Which probe.
        number: u64,
        /// Its status.
        status: u16,
        /// Where it came from.
        from: IpAddr,
    },
    /// What other nodes say, and who may ask.
    Cluster(ClusterSays),
    /// Calls to trunks that the engines of this node have, by trunk.
    Calls(BTreeMap<Name, u64>),
    /// The trunks that an administrator disabled.
    Disabled(BTreeSet<Name>),
    /// The addresses that this node can send from; empty without a lease.
    Addresses(Vec<SocketAddr>),
    /// What listens at the cluster's addresses.
    Listeners(Listeners),
    /// Where the trunks' names lead.
    Places(BTreeMap<Name, Vec<ServerAddress>>),
    /// Other trunks are to be watched, or otherwise. One that is as before keeps what is known of it.
    Watch(TrunkOptions, Vec<WatchedTrunk>),
    /// Time has passed.
    Tick,
}

/// The cluster, as far as trunks are concerned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSays {
    /// The nodes of this site that can send, this one included if it can.
    pub askers: BTreeSet<NodeId>,
    /// What the other live nodes say of trunks.
    pub reports: BTreeMap<NodeId, BTreeMap<Name, TrunkReport>>,
    /// Which of those are of this site.
    pub neighbours: BTreeSet<NodeId>,
}

/// What the keeper of the trunks asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrunkOutput {
    /// A datagram to send.
    Send {
        /// How it travels, from which address of ours, and where to.
        hop: Hop,
        /// The probe.
        bytes: Bytes,
    },
    /// What the engines are to know from now on.
    View(Arc<TrunksView>),
    /// What the other nodes are to know of a trunk from now on.
    Say(Name, TrunkReport),
    /// Something worth counting or logging.
    Event(TrunkEvent),
}

/// Something worth counting or logging.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrunkEvent {
    /// A probe was answered, or missed.
    Probed {
        /// Which trunk.
        trunk: Name,
        /// Whether the answer says that it is there.
        is_alive: bool,
    },
    /// Probing has come to another verdict, here or at the node that asks.
    Stands {
        /// Which trunk.
        trunk: Name,
        /// The verdict.
        standing: TrunkStanding,
    },
    /// Calls are let through, or not, otherwise than before.
    Gated {
        /// Which trunk.
        trunk: Name,
        /// Whether calls may be sent to it.
        gate: TrunkGate,
    },
    /// A call failed at a trunk in a way that counts against it.
    Failed {
        /// Which trunk.
        trunk: Name,
        /// How.
        heard: InviteOutcome,
    },
}

/// All trunks.
#[derive(Debug)]
pub struct Trunks {
    me: NodeId,
    options: TrunkOptions,
    entries: BTreeMap<Name, TrunkEntry>,
    addresses: Vec<SocketAddr>,
    listeners: Listeners,
    cluster: ClusterSays,
    avoided: AvoidedHops,
    dice: Dice,
    random: Csprng,
    view: Arc<TrunksView>,
    /// When latencies and counts are told next; changes of a gate are told at once.
    tell_at: Millis,
    out: VecDeque<TrunkOutput>,
}

impl Trunks {
    /// All trunks in good standing. `seed`, of the system's randomness and another one in each run,
    /// jitters times and numbers probes, so that nobody answers one that has not heard it.
    #[must_use]
    pub fn new(
        me: NodeId,
        options: TrunkOptions,
        trunks: Vec<WatchedTrunk>,
        seed: [u8; 32],
    ) -> Self {
        let mut random = Csprng::new(seed);
        let entries = trunks.into_iter().map(|trunk| (trunk.name.clone(), TrunkEntry::new(trunk)));
        Self {
            me,
            options,
            entries: entries.collect(),
            addresses: Vec::new(),
            listeners: Listeners::default(),
            cluster: ClusterSays::default(),
            avoided: AvoidedHops::default(),
            dice: Dice::new(random.draw()),
            random,
            view: Arc::default(),
            tell_at: Millis::default(),
            out: VecDeque::new(),
        }
    }

    /// Handles one input; drain [`Trunks::poll`] afterwards.
    pub fn handle(&mut self, now: Millis, input: TrunkInput) {
        match input {
            TrunkInput::News(news) => self.news(now, &news),
            TrunkInput::Answer { number, status, from } => {
                self.answer(now, number, status, from);
            }
            TrunkInput::Cluster(says) => {
                self.cluster = says;
                self.follow_cluster(now);
            }
            TrunkInput::Calls(calls) => {
                for (name, entry) in &mut self.entries {
                    entry.calls_here = calls.get(name).copied().unwrap_or(0);
                }
            }
            TrunkInput::Disabled(names) => {
                for (name, entry) in &mut self.entries {
                    entry.is_disabled = names.contains(name);
                }
            }
            TrunkInput::Addresses(addresses) => {
                self.addresses = addresses;
                self.follow_cluster(now);
            }
            TrunkInput::Listeners(listeners) => self.listeners = listeners,
            TrunkInput::Places(mut places) => {
                for (name, entry) in &mut self.entries {
                    entry.lead_to(places.remove(name).unwrap_or_default());
                }
            }
            TrunkInput::Watch(options, trunks) => self.watch(now, options, trunks),
            TrunkInput::Tick => {}
        }
        self.tick(now);
        self.tell(now);
    }

    /// The next output, in order.
    pub fn poll(&mut self) -> Option<TrunkOutput> {
        self.out.pop_front()
    }

    /// When [`TrunkInput::Tick`] is to be given next.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        let breaker = &self.options.breaker;
        let timers = self.entries.values().flat_map(|entry| entry.next_timers(breaker));
        timers.chain(self.avoided.next_timer()).min()
    }

    /// The trunks as last told.
    #[must_use]
    pub fn view(&self) -> Arc<TrunksView> {
        Arc::clone(&self.view)
    }

    fn watch(&mut self, now: Millis, options: TrunkOptions, trunks: Vec<WatchedTrunk>) {
        self.options = options;
        let mut before = std::mem::take(&mut self.entries);
        for trunk in trunks {
            let name = trunk.name.clone();
            let known = before.remove(&name).filter(|known| known.watched == trunk);
            self.entries.insert(name, known.unwrap_or_else(|| TrunkEntry::new(trunk)));
        }
        if self.view.trunks.keys().any(|name| !self.entries.contains_key(name)) {
            let view = Arc::make_mut(&mut self.view);
            view.trunks.retain(|name, _| self.entries.contains_key(name));
            self.out.push_back(TrunkOutput::View(Arc::clone(&self.view)));
        }
        self.follow_cluster(now);
    }

    fn news(&mut self, now: Millis, news: &TrunkNews) {
        let Some(entry) = self.entries.get_mut(&news.trunk) else { return };
        self.avoided.heard(now, news);
        entry.quality.heard(news.heard);
        if let InviteOutcome::First { after_ms } = news.heard {
            entry.latency.measured(after_ms);
        }
        let options = &self.options.breaker;
        entry.breaker.heard(now, options, news, &mut self.dice);
        let counts = match news.heard {
            InviteOutcome::Failed { status, .. } => options.statuses.contains(&status),
            InviteOutcome::Silent | InviteOutcome::Unreachable | InviteOutcome::OtherPlace => true,
            InviteOutcome::First { .. } | InviteOutcome::Progress => false,
        };
        if counts {
            let (trunk, heard) = (news.trunk.clone(), news.heard);
            self.out.push_back(TrunkOutput::Event(TrunkEvent::Failed { trunk, heard }));
        }
    }

    fn answer(&mut self, now: Millis, number: u64, status: u16, from: IpAddr) {
        let options = &self.options.probe;
        for (name, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.is_at(from)) {
            let outcome = entry.probe.answer(now, options, number, status, &mut self.dice);
            if let Some(outcome) = outcome {
                entry.probed(now, name, outcome, &self.options.breaker, &mut self.out);
                return;
            }
        }
    }

    /// Who asks which trunk, and what the others say of it.
    fn follow_cluster(&mut self, now: Millis) {
        for (name, entry) in &mut self.entries {
            entry.follow(now, name, self.me, &self.cluster, &self.options, &mut self.dice);
        }
    }

    fn tick(&mut self, now: Millis) {
        let TrunkOptions { probe, breaker, timers } = &self.options;
        for (name, entry) in &mut self.entries {
            entry.breaker.tick(now, breaker);
            if let Some(outcome) = entry.probe.tick(now, probe, &mut self.dice) {
                entry.probed(now, name, outcome, breaker, &mut self.out);
            }
            if entry.probe.is_due(now) {
                entry.next_place();
            }
            let Some(ServerAddress { transport, address: peer }) = entry.place() else {
                entry.probe.cease();
                continue;
            };
            let is_usable = |local: &&SocketAddr| local.is_ipv4() == peer.is_ipv4();
            let Some(local) = self.addresses.iter().find(is_usable).copied() else {
                entry.probe.cease();
                continue;
            };
            if entry.probe.is_due(now) {
                let id = ProbeId { node: self.me, number: self.random.draw() };
                let seen = self.listeners.seen(transport, local);
                let hop = Hop { transport, local: seen, peer };
                let message = probe_message::probe(id, hop, &entry.host);
                entry.probe.ask(now, probe, *timers, transport.is_reliable(), id.number, message);
            }
            while let Some(bytes) = entry.probe.poll() {
                let hop = Hop { transport, local, peer };
                self.out.push_back(TrunkOutput::Send { hop, bytes });
            }
        }
    }

    /// Tells engines and nodes what has changed: gates and verdicts at once, the rest now and then.
    fn tell(&mut self, now: Millis) {
        let is_time = self.tell_at <= now;
        if is_time {
            self.tell_at = now.plus_ms(TELL_EVERY_MS);
        }
        let mut changed = Vec::new();
        for (name, entry) in &mut self.entries {
            let health = entry.health(name, &self.cluster);
            let told = self.view.trunks.get(name);
            let is_urgent = told.is_none_or(|told| {
                told.gate != health.gate
                    || told.standing != health.standing
                    || told.prober != health.prober
            });
            if is_urgent || (is_time && told != Some(&health)) {
                entry.tell_change(name, told, &health, &mut self.out);
                changed.push((name.clone(), health));
            }
            entry.say(now, name, is_urgent, &mut self.out);
        }
        let avoid = self.avoided.at(now);
        if !changed.is_empty() || avoid.is_some() {
            let view = Arc::make_mut(&mut self.view);
            view.trunks.extend(changed);
            view.avoid = avoid.unwrap_or_else(|| view.avoid.clone());
            self.out.push_back(TrunkOutput::View(Arc::clone(&self.view)));
        }
    }
}

/// How often latencies and counts are told to the engines, in milliseconds.
const TELL_EVERY_MS: u64 = 250;

#[cfg(test)]
mod tests;
