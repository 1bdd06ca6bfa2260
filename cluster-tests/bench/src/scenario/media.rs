//! The `media` scenario: the CPU time per packet of Holdline's relay process and of rtpengine.
//!
//! Both relay the same G.711 calls, with 50 packets per second in each direction. All callers share
//! one socket, and so do all callees. The time is divided by the packets that arrived.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::{ClusterOptions, Site};
use holdline_cluster_tests::ua::{Agent, CalleeScript, CallerPlan, Ledger, Order};
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::Recorder;
use crate::args::Args;
use crate::procfs::Usage;
use crate::report::Sample;
use crate::rig::WARM_UP_SECONDS;
use crate::rtpengine::{self, Rtpengine};
use crate::system::{System, SystemKind};

/// The port in the SDP of the harness's user agents.
const AUDIO_PORT: u16 = 40_000;
const PACKET_MS: u32 = 20;
const SAMPLES_PER_PACKET: u32 = 160;
const SETUP_INTERVAL: Duration = Duration::from_millis(10);
const SETUP_LIMIT: Duration = Duration::from_secs(30);
/// How long the last packets may take to arrive.
const DRAIN_MS: u32 = 100;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let calls = args.calls.unwrap_or(200);
    let seconds = args.value(args.seconds, 10, 3);
    let parameters = json!({ "calls": calls, "seconds": seconds });
    let has_rtpengine = rtpengine::is_installed();
    if !has_rtpengine {
        recorder.skip("rtpengine is not installed: install the package rtpengine-daemon");
    }
    for _ in 0..args.value(args.runs, 3, 1) {
        let mut sample = Sample::default();
        let mut theirs = None;
        if has_rtpengine {
            theirs = recorder.ok(through_rtpengine(calls, seconds).await);
        }
        let ours = recorder.ok(through_holdline(args, calls, seconds).await);
        for (name, outcome) in [("holdline", ours), ("rtpengine", theirs)] {
            let Some(outcome) = outcome else { continue };
            sample.add(&format!("{name}_cpu"), "µs/packet", outcome.us_per_packet());
            sample.add(&format!("{name}_sent"), "packets", f64::from(outcome.sent));
            sample.add(&format!("{name}_received"), "packets", f64::from(outcome.received));
        }
        let ratio = ours.zip(theirs).map(|(a, b)| a.us_per_packet() / b.us_per_packet());
        sample.add("ratio", "holdline/rtpengine", ratio);
        recorder.record(&parameters, &sample);
    }
    Ok(())
}

async fn through_rtpengine(calls: u32, seconds: u32) -> Result<Outcome> {
    let site = Site::claim(1)?;
    let mut phones = Phones::bind(&site)?;
    let relay = Rtpengine::start(&site).await?;
    for call in 0..calls {
        phones.calls.push(relay.connect(call, addresses(&site)).await?);
    }
    phones.measure(&[relay.pid()], seconds).await.context("rtpengine")
}

async fn through_holdline(args: &Args, calls: u32, seconds: u32) -> Result<Outcome> {
    let options = ClusterOptions { relays_media: true, overload: false, ..args.cluster() };
    let mut system = System::start(SystemKind::Holdline1, &options).await?;
    let mut phones = Phones::bind(system.site())?;
    let agents = start_agents(system.site()).await?;
    let numbers: Vec<String> = (0..calls).map(|call| format!("1{call:06}")).collect();
    phones.connect(&agents, &numbers, &system.ingress).await?;
    let workers = system.cluster()?.node(1)?.relay_pids();
    ensure!(!workers.is_empty(), "the node has no relay process");
    let outcome = phones.measure(&workers, seconds).await.context("Holdline")?;
    system.stop()?;
    Ok(outcome)
}

/// Starts the caller and the callee that signal for [`Phones`].
pub(super) async fn start_agents(site: &Site) -> Result<[Agent; 2]> {
    let caller = Agent::start(site.caller(), 1)?;
    let callee = Agent::start(site.callee(), 2)?;
    callee.order(vec![Order::Script("1".into(), CalleeScript::answer_after_ms(10))]).await?;
    Ok([caller, callee])
}

/// Returns the audio addresses of the callers and of the callees.
fn addresses(site: &Site) -> [SocketAddr; 2] {
    [site.caller(), site.callee()].map(|sip| SocketAddr::new(sip.ip(), AUDIO_PORT))
}

#[derive(Clone, Copy)]
struct Outcome {
    sent: u32,
    received: u32,
    cpu_s: f64,
}

impl Outcome {
    fn us_per_packet(self) -> f64 {
        self.cpu_s * 1e6 / f64::from(self.received)
    }
}

/// The senders and receivers of all calls.
pub(super) struct Phones {
    sockets: [UdpSocket; 2],
    /// The relay's addresses for the caller and the callee of each call.
    calls: Vec<[SocketAddr; 2]>,
    sequence: u32,
}

impl Phones {
    pub(super) fn bind(site: &Site) -> Result<Self> {
        let [caller, callee] = addresses(site).map(UdpSocket::bind);
        let sockets = [caller?, callee?];
        for socket in &sockets {
            socket.set_nonblocking(true)?;
            // The kernel reduces the size to `net.core.rmem_max`.
            rustix::net::sockopt::set_socket_recv_buffer_size(socket, 8 << 20)?;
        }
        Ok(Self { sockets, calls: Vec::new(), sequence: 0 })
    }

    /// Places calls through the addresses in turn. From then on, only these calls have audio.
    pub(super) async fn connect(
        &mut self,
        [caller, callee]: &[Agent; 2],
        numbers: &[String],
        ingress: &[SocketAddr],
    ) -> Result<()> {
        self.calls.clear();
        for (number, to) in numbers.iter().zip(ingress.iter().cycle()) {
            caller.order(vec![Order::Place(CallerPlan::hold(number.clone(), *to))]).await?;
            sleep(SETUP_INTERVAL).await;
        }
        let are_up = |ledger: &Ledger| {
            numbers.iter().all(|number| ledger.call(number).is_some_and(|call| call.up()))
        };
        callee.wait(SETUP_LIMIT, "all calls are established", are_up).await?;
        caller.wait(SETUP_LIMIT, "all calls are established", are_up).await?;
        for number in numbers {
            let relay = |agent: &Agent| agent.ledger().call(number)?.remote_audio;
            self.calls.push(relay(caller).zip(relay(callee)).context("a call has no SDP")?.into());
        }
        Ok(())
    }

    /// Measures the processes `pids`. Fails if over 1 % of the packets are lost.
    async fn measure(&mut self, pids: &[u32], seconds: u32) -> Result<Outcome> {
        self.talk(WARM_UP_SECONDS).await?;
        let before = Usage::of(pids);
        let (sent, received) = self.talk(seconds).await?;
        let cpu_s = (Usage::of(pids) - before).cpu_s();
        ensure!(received >= sent - sent / 100, "only {received} of {sent} packets arrived");
        Ok(Outcome { sent, received, cpu_s })
    }

    /// Spreads the packets evenly over the milliseconds. Returns how many were sent and received.
    pub(super) async fn talk(&mut self, seconds: u32) -> Result<(u32, u32)> {
        let mut sent = 0;
        let mut received = 0;
        let mut ticks = interval(Duration::from_millis(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let mut packet = [0x55; 12 + SAMPLES_PER_PACKET as usize];
        for ms in 0..seconds * 1000 + DRAIN_MS {
            ticks.tick().await;
            self.sequence += u32::from(ms % PACKET_MS == 0 && ms < seconds * 1000);
            let is_due = |call: u32| call % PACKET_MS == ms % PACKET_MS && ms < seconds * 1000;
            for (call, relays) in (0..).zip(&self.calls).filter(|(call, _)| is_due(*call)) {
                for ((socket, relay), side) in self.sockets.iter().zip(relays).zip(1..) {
                    let first = 0x8000_0000 | (self.sequence & 0xffff);
                    let header = [first, self.sequence * SAMPLES_PER_PACKET, 2 * call + side];
                    packet[..12].copy_from_slice(header.map(u32::to_be_bytes).as_flattened());
                    socket.send_to(&packet, relay)?;
                    sent += 1;
                }
            }
            for socket in &self.sockets {
                while let Ok(length) = socket.recv(&mut [0; 256]) {
                    received += u32::from(length == packet.len());
                }
            }
        }
        Ok((sent, received))
    }
}
