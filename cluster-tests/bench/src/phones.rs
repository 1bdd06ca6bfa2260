//! The load generator for a media relay: G.711 calls with 50 packets per second in each direction.
//! All callers share one socket, and so do all callees.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, Result};
use holdline_cluster_tests::cluster::Site;
use holdline_cluster_tests::ua::{Agent, CalleeScript, CallerPlan, Ledger, Order};
use ring::hmac;
use tokio::time::{MissedTickBehavior, interval, sleep};

/// The port in the SDP of the harness's user agents.
const AUDIO_PORT: u16 = 40_000;
const PACKET_MS: u32 = 20;
const SAMPLES_PER_PACKET: u32 = 160;
const PACKET_BYTES: usize = 12 + SAMPLES_PER_PACKET as usize;
const SETUP_INTERVAL: Duration = Duration::from_millis(10);
const SETUP_LIMIT: Duration = Duration::from_secs(30);
/// How long the last packets may take to arrive.
const DRAIN_MS: u32 = 100;

/// The SRTP master key and salt of all phones, and the authentication key that derives from them (RFC
/// 3711 section 4.3). Any payload is valid ciphertext, so the phones need not encrypt.
const SDES_KEY: &str = "YmVuY2htYXJrLW1hc3RlcmJlbmNobWFyay1zYWx0";
const AUTH_KEY: &[u8] =
    b"\xd3\xda\x7f\x71\xd2\x19\x2a\x27\x18\x2e\x1f\x48\xa6\x1c\x39\xc5\x2f\x9b\x41\x28";
const TAG_BYTES: usize = 10;

/// Starts the caller and the callee that signal for [`Phones`].
pub(crate) fn start_agents(site: &Site) -> Result<[Agent; 2]> {
    Ok([Agent::start(site.caller(), 1)?, Agent::start(site.callee(), 2)?])
}

/// Returns the audio addresses of the callers and of the callees.
pub(crate) fn addresses(site: &Site) -> [SocketAddr; 2] {
    [site.caller(), site.callee()].map(|sip| SocketAddr::new(sip.ip(), AUDIO_PORT))
}

/// Returns this many numbers that are routed to the callee.
pub(crate) fn numbers(calls: u32) -> Vec<String> {
    (0..calls).map(|call| format!("1{call:06}")).collect()
}

/// The senders and receivers of all calls.
pub(crate) struct Phones {
    /// The callers and the callees.
    ends: [End; 2],
    /// The relay's addresses for the caller and the callee of each call.
    pub(crate) calls: Vec<[SocketAddr; 2]>,
    sequence: u32,
}

struct End {
    socket: UdpSocket,
    srtp: Option<hmac::Key>,
}

impl End {
    fn bind(address: SocketAddr) -> Result<Self> {
        let socket = UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        // The kernel reduces the size to `net.core.rmem_max`.
        rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 8 << 20)?;
        Ok(Self { socket, srtp: None })
    }

    fn send(&self, packet: &[u8], rollovers: u32, to: SocketAddr) -> Result<()> {
        if let Some(key) = &self.srtp {
            let tag = hmac::sign(key, &[packet, &rollovers.to_be_bytes()[..]].concat());
            self.socket.send_to(&[packet, &tag.as_ref()[..TAG_BYTES]].concat(), to)?;
        } else {
            self.socket.send_to(packet, to)?;
        }
        Ok(())
    }

    /// Reads all datagrams, and counts those that have the size of our packets.
    fn receive(&self) -> u32 {
        let tag_bytes = if self.srtp.is_some() { TAG_BYTES } else { 0 };
        let mut received = 0;
        while let Ok(length) = self.socket.recv(&mut [0; 256]) {
            received += u32::from(length == PACKET_BYTES + tag_bytes);
        }
        received
    }
}

impl Phones {
    pub(crate) fn bind(site: &Site) -> Result<Self> {
        let [caller, callee] = addresses(site).map(End::bind);
        Ok(Self { ends: [caller?, callee?], calls: Vec::new(), sequence: 0 })
    }

    /// Lets later calls use SRTP on this many legs, beginning with the caller's.
    pub(crate) fn encrypt(&mut self, legs: usize) {
        for end in self.ends.iter_mut().take(legs) {
            end.srtp = Some(hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, AUTH_KEY));
        }
    }

    /// Places calls through the addresses in turn. From then on, only these calls have audio.
    pub(crate) async fn connect(
        &mut self,
        [caller, callee]: &[Agent; 2],
        numbers: &[String],
        ingress: &[SocketAddr],
    ) -> Result<()> {
        self.calls.clear();
        let keys = self.ends.each_ref().map(|end| end.srtp.is_some().then_some(SDES_KEY));
        let script = CalleeScript { sdes_key: keys[1], ..CalleeScript::answer_after_ms(10) };
        callee.order(vec![Order::Script("1".into(), script)]).await?;
        for (number, to) in numbers.iter().zip(ingress.iter().cycle()) {
            let plan = CallerPlan { sdes_key: keys[0], ..CallerPlan::hold(number.clone(), *to) };
            caller.order(vec![Order::Place(plan)]).await?;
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

    /// Spreads the packets evenly over the milliseconds. Returns how many were sent and received.
    pub(crate) async fn talk(&mut self, seconds: u32) -> Result<(u32, u32)> {
        let mut sent = 0;
        let mut received = 0;
        let mut ticks = interval(Duration::from_millis(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        for ms in 0..seconds * 1000 + DRAIN_MS {
            ticks.tick().await;
            if ms < seconds * 1000 {
                sent += self.send(ms)?;
            }
            received += self.ends.iter().map(End::receive).sum::<u32>();
        }
        Ok((sent, received))
    }

    /// Sends this many seconds of audio without any pause, and receives nothing.
    pub(crate) fn burst(&mut self, seconds: u32) -> Result<()> {
        (0..seconds * 1000).try_for_each(|ms| self.send(ms).map(drop))
    }

    /// Sends the packets that are due in a millisecond, and returns their number.
    fn send(&mut self, ms: u32) -> Result<u32> {
        let turn = ms % PACKET_MS;
        self.sequence += u32::from(turn == 0);
        let first = 0x8000_0000 | (self.sequence & 0xffff);
        let mut packet = [0x55; PACKET_BYTES];
        let mut sent = 0;
        let due = (0_u32..).zip(&self.calls).filter(|(call, _)| call % PACKET_MS == turn);
        for (call, relays) in due {
            for ((end, relay), side) in self.ends.iter().zip(relays).zip(1_u32..) {
                let header = [first, self.sequence * SAMPLES_PER_PACKET, 2 * call + side];
                packet[..12].copy_from_slice(header.map(u32::to_be_bytes).as_flattened());
                end.send(&packet, self.sequence >> 16, *relay)?;
                sent += 1;
            }
        }
        Ok(sent)
    }
}
