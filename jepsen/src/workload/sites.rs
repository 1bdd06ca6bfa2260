//! What a carrier does with several sites: it pings each one, spreads new calls over them, and
//! tries the next site when one fails.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster_tests::cluster::Admin;
use holdline_cluster_tests::ua::{AgentError, Draft, Entry, Trigger, UaMessage, UaMethod, Way};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use super::{Calls, Ingress, Kind};
use crate::fact::{CdrsSeen, Failover, Ping, Ready};
use crate::history::Recorder;
use crate::world::Agents;

/// The interval between OPTIONS pings to one site.
const PING_APART: Duration = Duration::from_millis(100);
/// The interval between samples of the admin API.
const SAMPLE_APART: Duration = Duration::from_millis(300);
/// The interval between new calls to one site.
const CALL_APART: Duration = Duration::from_millis(500);
/// A caller tries the next site if it gets no response at all within this time, which is
/// enough for three retransmissions.
const RESPONSE_LIMIT: Duration = Duration::from_secs(4);
/// A caller also tries the next site if the call is not answered within this time.
const ANSWER_LIMIT: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(25);

/// Places new calls at every site.
#[derive(Debug)]
pub struct Dialer {
    pub calls: Arc<Calls>,
    pub agents: Arc<Agents>,
    pub sites: Vec<Ingress>,
    pub recorder: Recorder,
}

impl Dialer {
    /// Places calls until `last` is true, and then waits until each is answered or has failed.
    pub async fn run(self, last: watch::Receiver<bool>) {
        let this = Arc::new(self);
        let mut attempts = JoinSet::new();
        let count = this.sites.len();
        let mut ticks = interval(CALL_APART / u32::try_from(count).unwrap_or(1));
        for first in (0..count).cycle().take_while(|_| !*last.borrow()) {
            ticks.tick().await;
            attempts.spawn(Arc::clone(&this).dial(first));
        }
        attempts.join_all().await;
    }

    /// Tries each site once, until one responds with anything but 503. Like a session border
    /// controller, it uses a new Call-ID for each attempt.
    async fn dial(self: Arc<Self>, start: usize) -> Result<(), AgentError> {
        let mut first = None;
        for via in self.sites.iter().cycle().skip(start).take(self.sites.len()) {
            let placed = self.calls.place(Kind::SITE_NEW, *via, 1, Some(1)).await?;
            let number = placed.concat();
            if let Some(first) = first.clone() {
                let failover = Failover { first, number: number.clone() };
                self.recorder.fact("caller", "failover", &failover);
            }
            match self.final_status(&number).await {
                Some(503) => {}
                Some(_) => break,
                None => self.calls.trigger_caller(&placed, Trigger::Abandon).await?,
            }
            first.get_or_insert(number);
        }
        Ok(())
    }

    /// Waits for the final response to an attempt. Returns `None` after a timeout.
    async fn final_status(&self, number: &str) -> Option<u16> {
        let start = Instant::now();
        let has_response =
            |entry: &Entry| entry.events.iter().any(|event| event.way == Way::Received);
        loop {
            sleep(POLL).await;
            let caller = self.agents.caller.ledger();
            let entry = caller.call(number)?;
            let limit = if has_response(entry) { ANSWER_LIMIT } else { RESPONSE_LIMIT };
            if entry.final_status().is_some() || start.elapsed() > limit {
                return entry.final_status();
            }
        }
    }
}

/// Sends OPTIONS to a site and records each response, until dropped.
pub async fn ping(socket: UdpSocket, site: Ingress, recorder: Recorder) {
    let Ingress { node, address: to } = site;
    let Ok(local) = socket.local_addr() else { return };
    let mut ticks = interval(PING_APART);
    let mut buffer = [0; 2048];
    let mut sent = 0;
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                sent += 1;
                // A send error counts as silence.
                let _lost = socket.send_to(&options(local, to, sent), to).await;
            }
            Ok(length) = socket.recv(&mut buffer) => {
                let response = UaMessage::parse(&buffer[..length].to_vec().into());
                if let Some(status) = response.ok().and_then(|message| message.status()) {
                    recorder.fact("probe", "ping", &Ping { node, status });
                }
            }
        }
    }
}

fn options(local: SocketAddr, to: SocketAddr, number: u32) -> Vec<u8> {
    let uri = format!("sip:{to}");
    let id = format!("ping-{}-{number}", local.port());
    let from = format!("<sip:{local}>;tag={id}");
    Draft::request(UaMethod::Options, &uri)
        .line("Via", &format!("SIP/2.0/UDP {local};branch=z9hG4bK{id}"))
        .identify(&from, &format!("<{uri}>"), &id, 1, UaMethod::Options)
        .end(None)
        .into()
}

/// Samples a node's readiness until dropped.
pub async fn watch_readiness(node: u64, admin: Admin, recorder: Recorder) {
    loop {
        recorder.fact("probe", "ready", &Ready { node, is_ready: admin.ready().await });
        sleep(SAMPLE_APART).await;
    }
}

/// Records when a node first lists each CDR, until dropped.
pub async fn watch_cdrs(admin: Admin, recorder: Recorder) {
    let mut cursor: Option<String> = None;
    loop {
        let cdrs = admin.cdrs_after(cursor.as_deref()).await.unwrap_or_default();
        if let Some(last) = cdrs.last() {
            cursor = Some(last.id.to_string());
            let numbers = cdrs.iter().map(|cdr| cdr.number().to_owned()).collect();
            recorder.fact("consumer", "cdr-seen", &CdrsSeen { numbers });
        }
        sleep(SAMPLE_APART).await;
    }
}
