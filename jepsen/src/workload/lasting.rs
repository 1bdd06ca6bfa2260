//! Background calls that last across faults. Each node's address has three at any time: one over
//! UDP, one over TCP, and one with audio to a registered phone. All have re-INVITEs.

use std::net::{IpAddr, SocketAddr};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster_tests::audio::{AudioClock, AudioStream, G711, Tick};
use holdline_cluster_tests::ua::{Agent, Entry, Kind as MessageKind, Order, Trigger, UaMethod};
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::calls::{Calls, Ingress, Kind, audio_port};
use crate::fact::AudioFact;
use crate::history::Recorder;
use crate::world::{Agents, World};

const TALK_MS: RangeInclusive<u64> = 6_000..=30_000;
/// The pause after a call, in which its last packets arrive.
const PAUSE: Duration = Duration::from_millis(500);
/// Polling interval for the state of a call. Audio follows a new address this much later.
const POLL: Duration = Duration::from_millis(20);
/// The shortest gap that is recorded, 100 ms.
const SHORTEST_GAP: Tick = 5;

/// Places lasting calls until `last` is true, and then hangs up. Each task ends after its last call.
///
/// # Errors
/// Fails if the audio sockets cannot be opened.
pub fn place_lasting_calls(
    world: &World,
    calls: &Arc<Calls>,
    rng: &mut SplitMix64,
    last: &watch::Receiver<bool>,
) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
    let clock = AudioClock::start()?;
    let mut tasks = JoinSet::new();
    for (phone, node) in world.ids().enumerate() {
        let open = |agent: &Agent| {
            let address = SocketAddr::new(agent.local().ip(), audio_port(node));
            AudioStream::bind(&clock, address, G711::Pcmu)
        };
        let audio = Audio {
            clock: clock.clone(),
            at_caller: open(&world.agents.caller)?,
            at_phone: open(&world.agents.phones[phone])?,
            agents: Arc::clone(&world.agents),
            phone,
            relays: world.ids().map(|id| world.cluster.sip(id).ip()).collect(),
            recorder: world.recorder.clone(),
            since: None,
        };
        for (kind, audio) in [(Kind::LONG, None), (Kind::TCP, None), (Kind::PHONE, Some(audio))] {
            let via = Ingress::of(world, node);
            let line = Line { calls: Arc::clone(calls), kind, via, audio, last: last.clone() };
            tasks.spawn(line.run(rng.fork()));
        }
    }
    Ok(tasks)
}

/// Places one call after another.
struct Line {
    calls: Arc<Calls>,
    kind: Kind,
    via: Ingress,
    audio: Option<Audio>,
    last: watch::Receiver<bool>,
}

impl Line {
    async fn run(mut self, mut rng: SplitMix64) -> anyhow::Result<()> {
        while !self.is_last() {
            let talk = Duration::from_millis(rng.random_range(TALK_MS));
            let number = self.calls.place(self.kind, self.via, 1, None).await?.concat();
            self.talk(&number, Instant::now() + talk).await?;
            let talked = self.audio.as_mut().and_then(Audio::stop);
            sleep(PAUSE).await;
            if let Some((audio, talked)) = self.audio.as_ref().zip(talked) {
                audio.record(number, talked);
            }
        }
        Ok(())
    }

    fn is_last(&self) -> bool {
        *self.last.borrow()
    }

    /// Hangs up at `end`. Returns when the caller has sent its BYE, or the call has ended otherwise.
    async fn talk(&mut self, number: &str, end: Instant) -> anyhow::Result<()> {
        let has_ended =
            |entry: &Entry| entry.over || entry.sent(MessageKind::Request(UaMethod::Bye)).is_some();
        let mut is_hanging_up = false;
        loop {
            let caller = self.calls.caller(self.kind);
            if !is_hanging_up && (Instant::now() >= end || self.is_last()) {
                caller.order(vec![Order::Trigger(number.to_owned(), Trigger::HangUp)]).await?;
                is_hanging_up = true;
            }
            if caller.ledger().call(number).is_none_or(has_ended) {
                return Ok(());
            }
            if let Some(audio) = &mut self.audio {
                audio.follow(number);
            }
            sleep(POLL).await;
        }
    }
}

/// Both ends of the audio between the main caller and one phone.
struct Audio {
    clock: AudioClock,
    at_caller: AudioStream,
    at_phone: AudioStream,
    agents: Arc<Agents>,
    /// The index of the phone in [`Agents::phones`].
    phone: usize,
    /// The nodes' addresses. The parties share a host, but behind a NAT they could reach only these.
    relays: Vec<IpAddr>,
    recorder: Recorder,
    /// The first tick after the current call was answered.
    since: Option<Tick>,
}

impl Audio {
    /// Sends the audio of an answered call to the relays in the parties' latest SDP.
    fn follow(&mut self, number: &str) {
        if self.agents.caller.ledger().call(number).and_then(Entry::final_status) != Some(200) {
            return;
        }
        let relay = |agent: &Agent| {
            let remote = agent.ledger().call(number)?.remote_audio;
            remote.filter(|address| self.relays.contains(&address.ip()))
        };
        self.at_caller.send_to(relay(&self.agents.caller));
        self.at_phone.send_to(relay(&self.agents.phones[self.phone]));
        self.since.get_or_insert(self.clock.now() + 1);
    }

    /// Stops sending, and returns the ticks of the call if it was answered.
    fn stop(&mut self) -> Option<Range<Tick>> {
        self.at_caller.send_to(None);
        self.at_phone.send_to(None);
        let since = self.since.take()?;
        Some(since..self.clock.now().max(since))
    }

    fn record(&self, number: String, talked: Range<Tick>) {
        let nanos = |tick| self.recorder.nanos(self.clock.time_of(tick));
        let mut gaps = self.at_caller.gaps(&self.at_phone, talked.clone());
        gaps.extend(self.at_phone.gaps(&self.at_caller, talked.clone()));
        gaps.retain(|gap| gap.end - gap.start >= SHORTEST_GAP);
        let gaps = gaps.iter().map(|gap| (nanos(gap.start), nanos(gap.end))).collect();
        let audio = AudioFact { number, from: nanos(talked.start), until: nanos(talked.end), gaps };
        self.recorder.fact("probe", "audio", &audio);
    }
}

#[cfg(test)]
mod tests {
    use holdline_cluster_tests::cluster::Site;

    use super::*;

    /// Calls a phone directly, and returns the gaps in the audio if these hosts count as relays.
    async fn gaps(relays: fn(&Site) -> Vec<IpAddr>) -> Vec<(u64, u64)> {
        let site = Site::claim(0).unwrap();
        let start = |address, seed| Agent::start(address, seed).unwrap();
        let mut agents = Agents::new(start(site.caller(), 1), start(site.callee(), 2));
        agents.phones.push(start(site.phones(), 3));
        let agents = Arc::new(agents);
        let recorder = Recorder::default();
        let calls = Arc::new(Calls::new(Arc::clone(&agents), recorder.clone()).await.unwrap());
        let clock = AudioClock::start().unwrap();
        let open = |host: SocketAddr| {
            AudioStream::bind(&clock, SocketAddr::new(host.ip(), audio_port(1)), G711::Pcmu)
                .unwrap()
        };
        let audio = Audio {
            at_caller: open(site.caller()),
            at_phone: open(site.phones()),
            clock: clock.clone(),
            agents,
            phone: 0,
            relays: relays(&site),
            recorder: recorder.clone(),
            since: None,
        };
        let (hang_up, last) = watch::channel(false);
        let via = Ingress { node: 1, address: site.phones() };
        let line = Line { calls, kind: Kind::PHONE, via, audio: Some(audio), last };
        // The line is polled first, so it places one call.
        let (ended, _) = tokio::join!(line.run(SplitMix64::seed_from_u64(1)), async {
            hang_up.send_replace(true)
        });
        ended.unwrap();
        let history = recorder.history();
        let audio: Vec<_> = history.facts::<AudioFact>("audio").collect();
        audio[0].1.gaps.clone()
    }

    #[tokio::test]
    async fn a_call_that_is_not_relayed_is_silent() {
        let (relayed, direct) = tokio::join!(
            gaps(|site| vec![site.caller().ip(), site.phones().ip()]),
            gaps(|_| Vec::new())
        );
        let is_long = |(from, until): &&(u64, u64)| until - from > 3_000_000_000;
        assert_eq!(relayed.iter().filter(is_long).count(), 0, "{relayed:?}");
        assert_eq!(direct.iter().filter(is_long).count(), 2, "{direct:?}");
    }
}
