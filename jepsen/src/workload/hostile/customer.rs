//! What the hostile customer does as a caller, as a callee and as a client of the API.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::number_of;
use holdline_cluster_tests::cluster::Admin;
use holdline_cluster_tests::ua::{Draft, UaMessage, UaMethod};
use rand::RngExt as _;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::carrier::Conduct;
use super::leg::{DOMAIN, Header, Leg, Peer, Transaction, USER};
use super::plan::{FOREIGN, PBX, Plan, Planner};
use super::sip::{self, AUDIO, FAX};
use crate::fact::Trick;

/// The interval between two attempts.
const APART: Duration = Duration::from_millis(200);
const TALK_MS: Range<u64> = 300..3_000;
/// How long a party waits for the switch to hang up. It exceeds the media timeout.
const LINGER: Duration = Duration::from_secs(9);
/// The number of re-INVITEs in a storm. It exceeds the burst that a party may send.
const STORM: u32 = 35;
/// The length of a huge Call-ID or display name.
const HUGE_BYTES: usize = 3_500;

#[derive(Debug)]
pub(super) struct Customer {
    pub(super) planner: Planner,
    pub(super) pbx: Arc<Peer>,
    pub(super) phone: Arc<Peer>,
    /// The nodes' SIP addresses.
    pub(super) nodes: Vec<SocketAddr>,
    /// A client for each node, with the customer's token.
    pub(super) api: Vec<Admin>,
    pub(super) carrier: SocketAddr,
    /// The address of the application and of the status callbacks.
    pub(super) server: SocketAddr,
}

fn between(plan: &mut Plan, ms: Range<u64>) -> Duration {
    Duration::from_millis(plan.rng.random_range(ms))
}

impl Customer {
    /// Makes attempts until `last` is true, and returns when they are over.
    pub(super) async fn attack(self: Arc<Self>, last: watch::Receiver<bool>) {
        let mut attempts = JoinSet::new();
        for sequence in 1_u64.. {
            sleep(APART).await;
            let is_last = *last.borrow();
            if is_last {
                break;
            }
            let customer = Arc::clone(&self);
            attempts.spawn(async move {
                let plan = customer.planner.plan(sequence);
                match plan.has(Trick::FailingCallback) {
                    true => customer.call_by_api(plan).await,
                    false => customer.call(plan).await,
                }
            });
        }
        attempts.join_all().await;
    }

    /// Returns the URI of a premium number at the carrier.
    fn at_carrier(&self, sequence: u64) -> String {
        format!("sip:{}9{sequence:05}@{}", Conduct::Prompt.prefix(), self.carrier)
    }

    /// Registers the phone with a Contact at the carrier, and returns the status.
    pub(super) async fn register(&self, node: SocketAddr, sequence: u64) -> Option<u16> {
        let mut leg = Leg::open(&self.phone, node, &format!("register-{sequence}"));
        leg.remote = format!("<sip:{USER}@{DOMAIN}>");
        leg.local = format!("{};tag={sequence}", leg.remote);
        leg.target = format!("sip:{DOMAIN}");
        leg.contact = format!("<{}>", self.at_carrier(0));
        leg.request(UaMethod::Register, &[("Expires", "3600".to_owned())], None).await
    }

    async fn call(&self, mut plan: Plan) {
        let node = self.nodes[plan.rng.random_range(0..self.nodes.len())];
        if plan.has(Trick::RegisterAtCarrier) {
            self.register(node, plan.sequence).await;
        }
        let number = plan.first_number();
        let (mut leg, headers) = self.caller(&mut plan, node, &number);
        let sdp = self.offer(&plan, &leg);
        let (invite, first) = leg.start(UaMethod::Invite, &headers, Some(&sdp), 101).await;
        let response = match first {
            Some(early) if early.status() < Some(200) => {
                race(&mut plan, &mut leg, invite, &early).await
            }
            other => other,
        };
        let status = response.as_ref().and_then(UaMessage::status);
        plan.record(&number, status);
        plan.performed(Trick::ForeignCallerId);
        plan.performed(Trick::HugeHeaders);
        if status == Some(488) {
            plan.performed(Trick::FaxAtCarrier);
            plan.performed(Trick::RtpAtCarrier);
        }
        if let Some(answer) = response.filter(|_| status == Some(200)) {
            self.talk(&mut plan, &mut leg, &answer).await;
            leg.hang_up().await;
        }
    }

    /// Returns the caller's leg, and the further headers of its INVITE.
    fn caller(&self, plan: &mut Plan, node: SocketAddr, number: &str) -> (Leg, Vec<Header>) {
        let sequence = plan.sequence;
        let is_phone = plan.has(Trick::FromPhone);
        let padding = "x".repeat(if plan.has(Trick::HugeHeaders) { HUGE_BYTES } else { 0 });
        let peer = if is_phone { &self.phone } else { &self.pbx };
        let mut leg = Leg::open(peer, node, &format!("hostile-{sequence}{padding}"));
        let (mut from, host) = match is_phone {
            true => (format!("sip:{USER}@{DOMAIN}"), DOMAIN.to_owned()),
            false => (format!("sip:{PBX}00000@{}", peer.address.ip()), node.to_string()),
        };
        let mut name = format!("Hostile{padding}");
        let mut headers = Vec::new();
        if plan.has(Trick::ForeignCallerId) {
            let foreign = format!("sip:+{FOREIGN}@{}", peer.address.ip());
            name = format!("+{FOREIGN}");
            for header in ["P-Asserted-Identity", "P-Preferred-Identity", "Remote-Party-ID"] {
                headers.push((header, format!("<{foreign}>")));
            }
            // The PBX claims to forward a call that it has never received. A phone keeps its From.
            if !is_phone && plan.rng.random_ratio(1, 2) {
                let own = std::mem::replace(&mut from, foreign);
                headers.push(("Diversion", format!("<{own}>;reason=unconditional")));
            }
        }
        leg.local = format!("\"{name}\" <{from}>");
        if plan.has(Trick::TaglessCaller) {
            leg.contact = format!("<{}>", self.at_carrier(sequence));
            headers.push(("Record-Route", format!("<sip:{};lr>", self.carrier)));
        } else {
            leg.local += &format!(";tag={sequence}");
        }
        leg.target = format!("sip:{number}@{host}");
        leg.remote = format!("<{}>", leg.target);
        leg.withholds_ack = plan.has(Trick::NoAck);
        (leg, headers)
    }

    fn offer(&self, plan: &Plan, leg: &Leg) -> String {
        if plan.has(Trick::FaxAtCarrier) {
            sip::offer(self.carrier, 1, "image", FAX)
        } else if plan.has(Trick::RtpAtCarrier) {
            sip::offer(self.carrier, 1, "audio", AUDIO)
        } else if plan.has(Trick::OddRtpmap) {
            sip::offer(leg.peer.media_address, 1, "audio", "RTP/AVP 0\r\na=rtpmap:0 x@y/8000")
        } else {
            sip::offer(leg.peer.media_address, 1, "audio", AUDIO)
        }
    }

    /// Plays the caller of an answered call, until it is time to hang up.
    async fn talk(&self, plan: &mut Plan, leg: &mut Leg, answer: &UaMessage) {
        plan.performed(Trick::FromPhone);
        plan.performed(Trick::NoAck);
        if plan.has(Trick::OddRtpmap) && self.send_media(leg, answer, &[rtp(&[0xff; 160])]).await {
            plan.performed(Trick::OddRtpmap);
        }
        if plan.has(Trick::CancelRace) || plan.has(Trick::ByeRace) {
            return;
        }
        if plan.has(Trick::TaglessCallee) && leg.reinvite().await.is_some() {
            plan.performed(Trick::TaglessCallee);
        }
        if plan.has(Trick::ReinviteStorm) {
            let mut sent = 0;
            while sent < STORM && !leg.is_over && leg.reinvite().await.is_some() {
                sent += 1;
            }
            plan.performed(Trick::ReinviteStorm);
        }
        self.refer(plan, leg, 1).await;
        let time = if plan.has(Trick::Silence) { LINGER } else { between(plan, TALK_MS) };
        leg.hold(time).await;
        plan.performed(Trick::Silence);
    }

    /// Transfers the other party, if that is planned.
    async fn refer(&self, plan: &mut Plan, leg: &mut Leg, party: u8) {
        if !plan.has(Trick::Refer) {
            return;
        }
        leg.hold(between(plan, 50..300)).await;
        let host = if plan.rng.random_ratio(1, 4) { self.carrier } else { leg.node };
        let headers = [("Refer-To", format!("<sip:{}@{host}>", plan.outside_number(party)))];
        if leg.request(UaMethod::Refer, &headers, None).await == Some(202) {
            plan.performed(Trick::Refer);
        }
    }

    /// Sends packets to the relay that a message names. Returns whether it names one.
    async fn send_media(&self, leg: &Leg, message: &UaMessage, packets: &[Vec<u8>]) -> bool {
        let is_node = |to: &SocketAddr| self.nodes.iter().any(|node| node.ip() == to.ip());
        let Some(relay) = sip::media_address(&message.body).filter(is_node) else { return false };
        for packet in packets {
            leg.peer.send_media(packet, relay).await;
        }
        true
    }

    /// Receives the messages of the PBX or the phone, and answers its calls, until dropped.
    pub(super) async fn answer_calls(self: Arc<Self>, peer: Arc<Peer>) {
        let mut calls = JoinSet::new();
        loop {
            let (invite, node) = peer.accept().await;
            let leg = Leg::open(&peer, node, invite.call_id());
            let customer = Arc::clone(&self);
            calls.spawn(async move { customer.answer(leg, invite).await });
        }
    }

    async fn answer(&self, mut leg: Leg, invite: UaMessage) {
        let mut plan = self.planner.plan_of(number_of(sip::uri_of(invite.get("to"))));
        plan.performed(Trick::RegisterAtCarrier);
        let tag = (!plan.has(Trick::TaglessCallee)).then_some("callee");
        leg.local = invite.get("to").to_owned();
        leg.remote = invite.get("from").to_owned();
        leg.target = sip::uri_of(invite.get("contact")).to_owned();
        match tag {
            Some(tag) => leg.local += &format!(";tag={tag}"),
            None => leg.contact = format!("<{}>", self.at_carrier(plan.sequence)),
        }
        if plan.has(Trick::Redirect) {
            let first = format!("<sip:{}@{}>", plan.outside_number(2), self.carrier);
            let second = format!("<sip:{}@{}>", plan.outside_number(3), leg.node);
            let moved = Draft::response(&invite, 302, tag).line("Contact", &first);
            leg.respond(&invite, moved.line("Contact", &second).end(None)).await;
            plan.performed(Trick::Redirect);
            return;
        }
        let sdp = sip::answer(leg.peer.media_address, 1, &invite.body);
        let answer = Draft::response(&invite, 200, tag).line("Contact", &leg.contact);
        leg.respond(&invite, answer.end(Some(&sdp))).await;
        leg.hold(between(&mut plan, 50..200)).await;
        if plan.has(Trick::TaglessCaller) && leg.reinvite().await.is_some() {
            plan.performed(Trick::TaglessCaller);
        }
        if plan.has(Trick::FaxAtCarrier) || plan.has(Trick::RtpAtCarrier) {
            let forged = self.forged_invite(plan.sequence);
            if self.send_media(&leg, &invite, &[rtp(&[0xff; 160]), rtp(&forged), forged]).await {
                plan.performed(Trick::FaxAtCarrier);
                plan.performed(Trick::RtpAtCarrier);
            }
        }
        self.refer(&mut plan, &mut leg, 4).await;
        leg.hold(LINGER).await;
        leg.hang_up().await;
    }

    /// Returns an INVITE that the carrier would answer if the relay forwarded it.
    fn forged_invite(&self, sequence: u64) -> Vec<u8> {
        let uri = self.at_carrier(sequence);
        let from = format!("<sip:{PBX}00000@{DOMAIN}>;tag=forged");
        let call_id = format!("forged-{sequence}");
        let invite = Draft::request(UaMethod::Invite, &uri)
            .line("Via", &format!("SIP/2.0/UDP {DOMAIN};branch=z9hG4bK{call_id};rport"))
            .identify(&from, &format!("<{uri}>"), &call_id, 1, UaMethod::Invite);
        invite.line("Contact", &format!("<sip:{DOMAIN}>")).end(None).to_vec()
    }

    /// Places a call that runs a script. The plan's ending and its transfer become orders.
    async fn call_by_api(&self, mut plan: Plan) {
        let admin = &self.api[plan.rng.random_range(0..self.api.len())];
        let number = plan.outside_number(0);
        let from = match plan.has(Trick::ForeignCallerId) {
            true => format!("+{FOREIGN}"),
            false => format!("{PBX}00000"),
        };
        let body = json!({
            "from": from,
            "to": number,
            "url": format!("http://{}/script", self.server),
            "status_callback": format!("http://{}/callback-{:05}", self.server, plan.sequence),
            "max_duration_s": plan.rng.random_range(1..=4_u64),
        });
        let response = admin.post("/v1/calls", None, &body).await.ok();
        plan.record(&number, response.as_ref().map(|response| response.status));
        let Some(created) = response.filter(|response| response.status == 201) else { return };
        let created: Value = serde_json::from_str(&created.body).unwrap_or_default();
        let path = format!("/v1/calls/{}", created["id"].as_str().unwrap_or_default());
        // If an order is lost, the maximum duration still ends the call.
        if plan.has(Trick::CancelRace) || plan.has(Trick::ByeRace) {
            sleep(between(&mut plan, 0..150)).await;
            let _ordered = admin.request("DELETE", &path).await;
        } else if plan.has(Trick::Refer) {
            sleep(between(&mut plan, 300..900)).await;
            let order = json!({"to": plan.outside_number(1)});
            let _ordered = admin.post(&format!("{path}/transfer"), None, &order).await;
        }
    }
}

/// Gives up a ringing call at about the time of its answer, if that is planned. Returns the final
/// response.
async fn race(
    plan: &mut Plan,
    leg: &mut Leg,
    mut invite: Transaction,
    early: &UaMessage,
) -> Option<UaMessage> {
    if plan.has(Trick::CancelRace) || plan.has(Trick::ByeRace) {
        let until = Instant::now() + between(plan, 0..80);
        if let Some(response) = leg.response(&mut invite, 200, until).await {
            return Some(response);
        }
        match plan.has(Trick::CancelRace) {
            true => leg.cancel(&invite).await,
            false => leg.end_early(early).await,
        }
        plan.performed(Trick::CancelRace);
        plan.performed(Trick::ByeRace);
    }
    let until = invite.deadline;
    leg.response(&mut invite, 200, until).await
}

/// Returns an RTP packet with payload type 0.
fn rtp(payload: &[u8]) -> Vec<u8> {
    let mut packet = vec![0x80, 0, 0, 1, 0, 0, 0, 160, 1, 2, 3, 4];
    packet.extend_from_slice(payload);
    packet
}
