//! Keeps idle devices reachable: a NAT keepalive for a phone, and a push notification for an app
//! whose binding is about to expire (RFC 8599 section 5.5).
//!
//! Every node makes one *pass* over the replicated bindings per interval, at an even rate. Passes
//! start at multiples of the interval on the cluster clock, so all nodes reach a binding at about
//! the same time, and a successor keeps the rhythm without any state.
//!
//! Invariant: the work per call of [`Keepalives::due`] is bounded, whatever the number of bindings.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::hash::{fnv1a, mix};
use holdline_model::{Aor, Binding, Flow, Millis, Transport};
use holdline_sip::message::{Builder, HeaderName, Method, Uri};

/// The maximum number of users that one step visits.
const MAX_PAGE: u64 = 4_096;

/// The lowest rate of a pass, in users per second. A small table is thus visited at the start of each
/// pass, and a new user hardly shifts the turns of the others.
const MIN_RATE: u64 = 200;

/// For how long, and how many, keepalives of other nodes are remembered. A node that acquires an
/// address sends those that its predecessor may have missed. At the default interval, an older one
/// would be too late: Linux forgets a mapping after 30 s.
const MISSED_MS: u64 = 10_000;
const MAX_MISSED: usize = 65_536;

/// The maximum number of missed keepalives in one step. Their responses share a socket with calls.
const MISSED_PER_STEP: usize = 1_000;

/// A connection gets a keepalive in one of this many passes. NATs keep connections much longer, and so
/// does our own idle timeout.
const PASSES_PER_CONNECTION: u64 = 6;

/// How long before its expiry an app is told to refresh its binding, at the least.
const REFRESH_LEAD_MS: u64 = 120_000;

/// The start of a keepalive's branch.
const MARK: &str = "z9hG4bKhlnat";

/// The part of a response in which its Via is looked for.
const MAX_PEEK_BYTES: usize = 512;

/// Which phones get keepalives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NatKeepalive {
    /// Those whose Contact does not name the address that their REGISTER came from.
    BehindNat,
    All,
    Off,
}

/// The settings of NAT keepalives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepaliveOptions {
    pub phones: NatKeepalive,
    /// The duration of a pass.
    pub interval: Duration,
}

impl Default for KeepaliveOptions {
    fn default() -> Self {
        Self { phones: NatKeepalive::BehindNat, interval: Duration::from_secs(20) }
    }
}

/// One node's progress through the bindings.
#[derive(Debug, Default)]
pub struct Keepalives {
    pub options: KeepaliveOptions,
    /// The start of the current pass.
    pass: Millis,
    /// The number of users that it has visited, or `None` once it is complete.
    visited: Option<u64>,
    /// The last of those users.
    after: Option<Aor>,
    /// The recent keepalives from addresses that this node did not hold, oldest first.
    missed: VecDeque<(Millis, Flow, String)>,
    /// Those from addresses that it has acquired since, until they are sent.
    overdue: Vec<(Flow, String)>,
}

impl Keepalives {
    /// Returns the users to visit now: after which one, and how many. `total` is the number of
    /// bindings. Call [`Self::visited`] afterwards.
    pub fn due(&mut self, now: Millis, total: u64) -> Option<(Option<Aor>, usize)> {
        let interval = self.interval_ms();
        let pass = Millis(now.0 - now.0 % interval);
        // A node that has just started joins at the next pass, instead of catching up in a burst.
        if self.pass == Millis(0) {
            self.pass = pass;
        }
        // A pass that is late is completed first, so that the last users are never starved.
        if self.visited.is_none() && pass != self.pass {
            self.pass = pass;
            self.visited = Some(0);
            self.after = None;
        }
        // The pass is planned to end a little early.
        let rate = (total.saturating_mul(1_050) / interval).max(MIN_RATE);
        let planned = rate.saturating_mul(now.since(self.pass)) / 1_000;
        let count = planned.saturating_sub(self.visited?).min(MAX_PAGE);
        usize::try_from(count)
            .ok()
            .filter(|count| *count > 0)
            .map(|count| (self.after.clone(), count))
    }

    /// Records that `count` users were visited. `next` is the last of them, unless none follows.
    pub fn visited(&mut self, count: usize, next: Option<Aor>) {
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        self.visited =
            self.visited.filter(|_| next.is_some()).map(|visited| visited.saturating_add(count));
        self.after = next;
    }

    /// Returns whether a binding is to get a keepalive from this node now.
    ///
    /// `is_held` means that this node has the binding's address or connection. An edge proxy maintains
    /// its own flows, and an app must be left to sleep. A REGISTER replaces a keepalive only if it is very
    /// recent, because the next comes a whole interval later, and Linux forgets a mapping after 30 s.
    pub fn needs_keepalive(&mut self, now: Millis, binding: &Binding, is_held: bool) -> bool {
        let Binding { flow, contact, .. } = binding;
        let is_wanted = || match self.options.phones {
            NatKeepalive::BehindNat => {
                let named = Uri::parse(contact).ok().and_then(|uri| uri.host_ip());
                named.map(|ip| ip.to_canonical()) != Some(flow.peer.ip().to_canonical())
            }
            NatKeepalive::All => true,
            NatKeepalive::Off => false,
        };
        let is_udp = flow.transport == Transport::Udp;
        let interval = self.interval_ms();
        let passes = if is_udp { 1 } else { PASSES_PER_CONNECTION };
        let is_due = (self.pass.0 / interval + u64::from(flow.peer.port())).is_multiple_of(passes)
            && binding.path.is_empty()
            && binding.push.is_none()
            && binding.until > now
            && now.since(binding.at) >= passes * interval / 4
            && is_wanted();
        if is_due && is_udp && !is_held {
            if self.missed.len() == MAX_MISSED {
                self.missed.pop_front();
            }
            self.missed.push_back((now, *flow, contact.clone()));
        }
        is_due && is_held
    }

    /// Returns the flows and contacts of the missed keepalives to send in this step. `acquired` lists
    /// the addresses that this node has acquired since the last step. The newest keepalives come
    /// first, because the predecessor has probably sent the older ones.
    pub fn take_missed(&mut self, now: Millis, acquired: &[SocketAddr]) -> Vec<(Flow, String)> {
        let old = self.missed.partition_point(|(at, ..)| now.since(*at) > MISSED_MS);
        self.missed.drain(..old);
        if !acquired.is_empty() {
            let (ours, others): (VecDeque<_>, _) =
                self.missed.drain(..).partition(|(_, flow, _)| acquired.contains(&flow.local));
            self.missed = others;
            self.overdue.extend(ours.into_iter().map(|(_, flow, contact)| (flow, contact)));
        }
        self.overdue.drain(self.overdue.len().saturating_sub(MISSED_PER_STEP)..).rev().collect()
    }

    /// Returns the time by which an app should have been told to refresh its binding, if this pass is
    /// the last before it. There are two such times, because a notification can be lost: ahead of the
    /// granted expiry, and at it. The binding is committed for longer than that.
    #[must_use]
    pub fn refresh_by(&self, binding: &Binding) -> Option<Millis> {
        binding.push.as_ref()?;
        let interval = self.interval_ms();
        let granted = u64::from(binding.granted_s) * 1_000;
        let next = self.pass.plus_ms(interval)..self.pass.plus_ms(2 * interval);
        let leads = [REFRESH_LEAD_MS.min(granted / 2), 0];
        leads
            .map(|lead| binding.at.plus_ms(granted - lead))
            .into_iter()
            .find(|due| next.contains(due))
    }

    /// Builds a keepalive for a flow that has our advertised address. It is an OPTIONS request because many
    /// NATs count only outbound packets (RFC 4787 section 4.3), such as the response to it.
    #[must_use]
    pub fn request(now: Millis, Flow { transport, local, .. }: Flow, contact: &str) -> Bytes {
        let id = mix(fnv1a(contact.as_bytes()) ^ now.0);
        let uri = contact.split('?').next().unwrap_or(contact);
        Builder::request(&Method::Options, uri)
            .header(HeaderName::Via, format!("SIP/2.0/{transport} {local};branch={MARK}{id:016x}"))
            .header(HeaderName::MaxForwards, "70")
            .header(HeaderName::From, format!("<sip:keepalive@{local}>;tag={id:016x}"))
            .header(HeaderName::To, format!("<{uri}>"))
            .header(HeaderName::CallId, format!("nat{id:016x}"))
            .header(HeaderName::CSeq, "1 OPTIONS")
            .finish()
    }

    /// Returns whether a datagram is the response to a keepalive, without parsing it.
    #[must_use]
    pub fn is_response(bytes: &[u8]) -> bool {
        let head = bytes.get(..MAX_PEEK_BYTES).unwrap_or(bytes);
        head.starts_with(b"SIP/2.0 ")
            && head
                .windows(MARK.len())
                .any(|window| window.first() == Some(&b'z') && window == MARK.as_bytes())
    }

    fn interval_ms(&self) -> u64 {
        Millis::from(self.options.interval).0.max(1)
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::PushAddress;
    use holdline_sip::message::Message;

    use super::*;

    const START: u64 = 1_000_000;

    fn binding(contact: &str) -> Binding {
        Binding {
            key: contact.to_owned(),
            contact: contact.to_owned(),
            q: 1_000,
            path: Vec::new(),
            instance: None,
            reg_id: None,
            push: None,
            call_id: "c".to_owned(),
            cseq: 1,
            flow: Flow::udp(([192, 0, 2, 1], 5060).into(), ([203, 0, 113, 5], 40_000).into()),
            at: Millis(START),
            granted_s: 600,
            until: Millis(START + 900_000),
        }
    }

    fn app() -> Binding {
        let push = PushAddress { provider: "fcm".to_owned(), prid: "t".to_owned(), param: None };
        Binding { push: Some(Box::new(push)), ..binding("sip:a@10.0.0.2") }
    }

    /// Runs a node over `total` users in steps of 100 ms, and returns when it visits each user.
    fn visits(total: usize, times: std::ops::Range<u64>) -> Vec<Vec<u64>> {
        let mut node = Keepalives::default();
        let mut visits = vec![Vec::new(); total];
        for now in times.step_by(100) {
            let Some((after, count)) = node.due(Millis(now), total as u64) else { continue };
            assert!(count <= 530, "{count} users in one step");
            let first = after.map_or(0, |aor| aor.user().parse::<usize>().unwrap() + 1);
            let end = total.min(first + count);
            visits[first..end].iter_mut().for_each(|times| times.push(now));
            let next = (end < total).then(|| Aor::new(&(end - 1).to_string(), "h").unwrap());
            node.visited(end - first, next);
        }
        visits
    }

    #[test]
    fn all_nodes_visit_each_of_100_000_users_once_per_interval_and_at_the_same_time() {
        let one = visits(100_000, START - 1_000..START + 60_000);
        let other = visits(100_000, START + 7_030..START + 60_000);
        for (one, other) in one.iter().zip(&other) {
            assert_eq!([one[1] - one[0], one[2] - one[1]], [20_000; 2]);
            assert_eq!(other.len(), 2);
            assert!(other[1].abs_diff(one[2]) <= 100);
        }
    }

    #[test]
    fn only_idle_phones_behind_nat_get_keepalives_by_default() {
        let mut node = Keepalives::default();
        let now = Millis(START + 10_000);
        let natted = binding("sip:a@10.0.0.2");
        let public = binding("sip:a@203.0.113.5");
        assert!(node.needs_keepalive(now, &natted, true));
        assert!(node.needs_keepalive(now, &binding("sip:a@phone.invalid"), true));
        for other in [
            public.clone(),
            app(),
            Binding { path: vec!["<sip:203.0.113.5;lr>".to_owned()], ..natted.clone() },
            Binding { until: now, ..natted.clone() },
            Binding { at: Millis(START + 5_001), ..natted.clone() },
        ] {
            assert!(!node.needs_keepalive(now, &other, true), "{other:?}");
        }
        node.options.phones = NatKeepalive::All;
        assert!(node.needs_keepalive(now, &public, true));
        node.options.phones = NatKeepalive::Off;
        assert!(!node.needs_keepalive(now, &natted, true));
    }

    #[test]
    fn the_first_keepalive_comes_well_within_30_s_of_a_register() {
        for at in (START..START + 20_000).step_by(50) {
            let phone = Binding { at: Millis(at), ..binding("sip:a@10.0.0.2") };
            let mut node = Keepalives::default();
            let first = (START - 100..).step_by(100).find(|now| {
                let is_visited = node.due(Millis(*now), 1).is_some();
                if is_visited {
                    node.visited(1, None);
                }
                is_visited && node.needs_keepalive(Millis(*now), &phone, true)
            });
            let idle_ms = first.unwrap() - at;
            assert!(idle_ms <= 25_000, "idle for {idle_ms} ms");
        }
    }

    #[test]
    fn a_connection_gets_a_keepalive_every_two_minutes() {
        let mut node = Keepalives::default();
        let mut phone = binding("sip:a@10.0.0.2");
        phone.flow.transport = Transport::Tcp;
        let passes = (START + 100..START + 400_000).step_by(20_000).filter(|now| {
            node.due(Millis(*now), 1);
            node.visited(1, None);
            node.needs_keepalive(Millis(*now), &phone, true)
        });
        assert_eq!(passes.map(|now| (now - START) / 1_000).collect::<Vec<_>>(), [120, 240, 360]);
    }

    #[test]
    fn a_successor_sends_the_keepalives_that_were_due_during_the_takeover() {
        let mut node = Keepalives::default();
        let phone = binding("sip:a@10.0.0.2");
        let at = |ms: u64| Millis(START + ms);
        assert!(!node.needs_keepalive(at(10_000), &binding("sip:earlier@10.0.0.3"), false));
        assert!(!node.needs_keepalive(at(20_000), &phone, false));
        assert_eq!(node.take_missed(at(20_500), &[phone.flow.peer]), []);
        let local = [phone.flow.local];
        assert_eq!(node.take_missed(at(21_000), &local), [(phone.flow, phone.contact)]);
        assert_eq!(node.take_missed(at(21_100), &local), []);
    }

    #[test]
    fn after_a_slow_takeover_every_missed_keepalive_is_sent_without_a_burst() {
        let mut node = Keepalives::default();
        let local = [binding("").flow.local];
        // One phone is due in each millisecond of a takeover that takes 9 s.
        let contacts: Vec<_> = (0..9_000).map(|user| format!("sip:{user}@10.0.0.2")).collect();
        for (now, contact) in (START + 20_000..).zip(&contacts) {
            assert!(!node.needs_keepalive(Millis(now), &binding(contact), false));
        }
        let mut sent = Vec::new();
        for step in 0..10 {
            let acquired: &[_] = if step == 0 { &local } else { &[] };
            let due = node.take_missed(Millis(START + 29_000 + step * 100), acquired);
            assert!(due.len() <= 1_000, "{} keepalives in one step", due.len());
            sent.extend(due.into_iter().map(|(_, contact)| contact));
        }
        sent.reverse();
        assert!(sent == contacts, "{} were sent", sent.len());
    }

    #[test]
    fn an_app_is_notified_two_minutes_before_its_expiry_and_once_more_at_it() {
        let mut node = Keepalives::default();
        let mut sent = Vec::new();
        for now in (START..START + 900_000).step_by(100) {
            if node.due(Millis(now), 1).is_some() {
                assert_eq!(node.refresh_by(&binding("sip:a@10.0.0.2")), None);
                sent.extend(node.refresh_by(&app()).map(|_| (now - START) / 1_000));
                node.visited(1, None);
            }
        }
        assert_eq!(sent, [460, 580]);
    }

    #[test]
    fn the_response_to_a_keepalive_is_recognized() {
        let phone = binding("sip:a@10.0.0.2");
        let request = Keepalives::request(Millis(START), phone.flow, &phone.contact);
        assert!(!Keepalives::is_response(&request));
        let request = Message::parse(request).unwrap();
        assert!(Keepalives::is_response(&Builder::response_to(&request, 200, "OK").finish()));
        assert!(!Keepalives::is_response(
            b"SIP/2.0 200 OK\r\nVia: SIP/2.0/UDP h;branch=z9hG4bKhl0"
        ));
    }
}
