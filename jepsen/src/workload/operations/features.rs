//! Uses each of the smaller features every few seconds, so that a soak shows if one of them leaks.
//! An attempt succeeds only if it sees the feature's effect.
//!
//! The calls belong to [`FEATURE_TENANT`] and are not in the history, so they are not checked for harm.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use holdline_api as api;
use holdline_cluster_tests::audio::{
    AudioClock, AudioError, AudioOptions, AudioPhone, Conversation, Sound, Wideband,
};
use holdline_cluster_tests::cluster::{Admin, Cluster, SIP_PORT, SipTransport};
use holdline_cluster_tests::ua::{
    Agent, CalleeScript, CallerPlan, Draft, Entry, InDialog, Kind, Last, Ledger, Order, Over,
    PlannedRequest, UaCertificates, UaMessage, UaMethod, When,
};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::repeat;
use crate::fact::FEATURE_TENANT;
use crate::world::{DOMAIN, TLS_PORT, World, add_user};

/// The pause between two attempts of one feature. All features together place about 1 CPS.
const PAUSE: Duration = Duration::from_secs(5);
/// The duration of a call without audio, in milliseconds.
const TALK_MS: u64 = 2_000;
/// Time limit for a call to end. It exceeds the SIP transaction timeout.
const END_LIMIT: Duration = Duration::from_secs(35);
/// The SRTP key of the caller on TLS. It is not a secret.
const SDES_KEY: &str = "WVNfX19zZW1jdGwgKCkgewkyMjA7fQp9CnVubGVz";
/// The console pages that are opened in turn. They add nothing to the audit log.
const PAGES: [&str; 5] = ["overview", "stats", "trunks", "nodes", "alarms"];

// The host numbers of the parties.
const CALLER: u8 = 113;
const TLS_CALLER: u8 = 114;
const CARRIER: u8 = 115;
const FAILING: u8 = 116;
const PBX: u8 = 117;
const G722: u8 = 118;
const OPUS: u8 = 119;

/// Each trunk's name, host and further keys. The maximum duration ends a call whose BYE is lost.
const TRUNKS: [(&str, u8, &str); 7] = [
    ("udp-caller", CALLER, "inbound.caller_ids = ['*']\ninbound.max_duration_s = 30"),
    ("tls-caller", TLS_CALLER, "inbound.caller_ids = ['*']\ntransport = 'tls'\nsrtp = 'required'"),
    ("probed", CARRIER, "role = 'carrier'\nprobe = true"),
    ("failing", FAILING, "role = 'carrier'"),
    ("forwarding", PBX, "inbound.caller_ids = ['*']\nredirect = 'forward'"),
    ("g722", G722, "role = 'carrier'\ncodecs = ['G722']\nstir.sign = true"),
    ("opus", OPUS, "role = 'carrier'\ncodecs = ['OPUS']\nstir.sign = true"),
];

const CONFIG: &str = "
[probe]
interval_ms = 1000
suspect_interval_ms = 1000

[[route]]
prefix = '81'
trunks = ['probed']

[[trunk_group]]
name = 'failover'
members = [{ trunk = 'failing' }, { trunk = 'probed' }]

[[route]]
prefix = '82'
group = 'failover'

[[route]]
prefix = '83'
trunks = ['forwarding']

[[route]]
prefix = '8400000'
trunks = ['probed']
emergency = true

[[barring]]
name = 'all-but-emergencies'
prefixes = ['84']

[[route]]
prefix = '85'
trunks = ['g722']

[[route]]
prefix = '86'
trunks = ['opus']
";

/// It does not ring, and hangs up only if the caller's BYE is lost.
const ANSWERS: CalleeScript = CalleeScript {
    ring: None,
    hang_up: When::ms(15_000),
    in_dialog: Some(InDialog::ACCEPTS),
    ..CalleeScript::answer_after_ms(20)
};
/// A 503 would open the circuit breaker, and later calls would skip the trunk.
const RINGS_AND_FAILS: CalleeScript =
    CalleeScript { last: Last::Reject(500, When::ms(200)), ..CalleeScript::ring_only() };
const FORWARDS: CalleeScript = CalleeScript {
    headers: &[("Contact", "<sip:8100001@features.test>")],
    ..CalleeScript::reject(302)
};
const REFER: PlannedRequest = PlannedRequest {
    after_ms: 100,
    method: UaMethod::Refer,
    has_offer: false,
    digit: None,
    cancel: When::OnTrigger,
    headers: &[("Refer-To", "<sip:8100002@features.test>")],
};
const TRANSFERS: CalleeScript = CalleeScript {
    in_dialog: Some(InDialog { requests: &[REFER], ..InDialog::ACCEPTS }),
    ..ANSWERS
};

/// A call without audio, which must be answered.
#[derive(Clone, Copy)]
struct Scenario {
    what: &'static str,
    number: &'static str,
    is_secure: bool,
    /// Whether the caller has seen the feature's effect, if the answer alone does not show it.
    has_effect: fn(&Entry) -> bool,
}

impl Scenario {
    const fn new(what: &'static str, number: &'static str) -> Self {
        Self { what, number, is_secure: false, has_effect: |_| true }
    }
}

const SCENARIOS: [Scenario; 5] = [
    Scenario { is_secure: true, ..Scenario::new("a call over TLS with SRTP", "8100000") },
    // Only the first member of the group rings, and only the second answers.
    Scenario { has_effect: Entry::rang, ..Scenario::new("a failover", "8200000") },
    Scenario::new("a forwarded call", "8300000"),
    Scenario { has_effect: got_reinvite, ..Scenario::new("a transfer", "8310000") },
    // The number is barred for any other call.
    Scenario::new("an emergency call", "8400000"),
];

/// The callees, which run until this is dropped. Each attempt has a caller of its own.
#[derive(Debug)]
pub(super) struct Features {
    sip: Vec<SocketAddr>,
    admins: Vec<(u64, Admin)>,
    /// A client for the node whose resources a soak examines.
    admin: Admin,
    /// Its port is 0, because several callers run at once.
    caller: SocketAddr,
    tls_caller: SocketAddr,
    tls: Over,
    callees: [Agent; 3],
    /// The number, address and only codec of each callee with audio.
    echoes: [(&'static str, SocketAddr, Wideband); 2],
    clock: AudioClock,
}

impl Features {
    /// Starts the callees, and configures the cluster.
    pub(super) async fn start(world: &World) -> anyhow::Result<Arc<Self>> {
        let cluster = &world.cluster;
        let site = cluster.site();
        let callees = [
            start_callee(cluster, CARRIER, &[("8", ANSWERS)]).await?,
            start_callee(cluster, FAILING, &[("8", RINGS_AND_FAILS)]).await?,
            start_callee(cluster, PBX, &[("830", FORWARDS), ("831", TRANSFERS)]).await?,
        ];
        world.configure_applications(&(config(cluster) + &stir_config(cluster)?)).await?;
        add_user(cluster, "watched", FEATURE_TENANT)?;
        cluster.settle().await?;
        Ok(Arc::new(Self {
            sip: world.ids().map(|id| cluster.sip(id)).collect(),
            admins: world.admins(),
            admin: cluster.admin(1),
            caller: site.address(CALLER, 0),
            tls_caller: site.address(TLS_CALLER, TLS_PORT),
            tls: cluster.over(SipTransport::Tls)?,
            callees,
            echoes: [
                ("8500000", site.address(G722, SIP_PORT), Wideband::G722),
                ("8600000", site.address(OPUS, SIP_PORT), Wideband::Opus),
            ],
            clock: AudioClock::start()?,
        }))
    }

    /// Uses the features until `last` is true, and waits for their calls to end.
    pub(super) async fn run(self: Arc<Self>, last: watch::Receiver<bool>) -> anyhow::Result<()> {
        let mut tasks = JoinSet::new();
        for scenario in SCENARIOS {
            let this = Arc::clone(&self);
            let call = move |turn: usize| Arc::clone(&this).call(scenario, turn);
            tasks.spawn(repeat(scenario.what, PAUSE, last.clone(), call));
        }
        for echo in 0..self.echoes.len() {
            let this = Arc::clone(&self);
            let call = move |turn: usize| Arc::clone(&this).transcode(echo, turn);
            tasks.spawn(repeat("a signed and transcoded call", PAUSE, last.clone(), call));
        }
        let this = Arc::clone(&self);
        let subscription = move |turn: usize| subscribe(this.caller, this.node(turn));
        tasks.spawn(repeat("a subscription", PAUSE, last.clone(), subscription));

        // The remaining features need the first calls and pings.
        sleep(PAUSE).await;
        let admins = self.admins.clone();
        let probe = move |_: usize| watch_probes(admins.clone());
        tasks.spawn(repeat("a trunk probe", PAUSE * 2, last.clone(), probe));
        let admin = self.admin.clone();
        let fraud = move |_: usize| read_fraud_counters(admin.clone());
        tasks.spawn(repeat("the fraud rule", PAUSE * 2, last.clone(), fraud));
        let admin = self.admin.clone();
        let search = move |_: usize| search_cdrs(admin.clone());
        tasks.spawn(repeat("a CDR search", PAUSE, last.clone(), search));
        let admin = self.admin.clone();
        let console = move |turn: usize| open_console(admin.clone(), PAGES[turn % PAGES.len()]);
        tasks.spawn(repeat("a console page", PAUSE, last, console));

        let outcomes = tasks.join_all().await;
        for callee in &self.callees {
            // The checker `call-leak` reports a call that has not ended.
            let _late = callee.wait(END_LIMIT, "the end of all calls", is_idle).await;
            callee.order(vec![Order::Forget]).await?;
        }
        outcomes.into_iter().collect()
    }

    fn node(&self, turn: usize) -> SocketAddr {
        self.sip[turn % self.sip.len()]
    }

    /// Places a call from a new user agent, so that each call over TLS has its own connection.
    async fn call(self: Arc<Self>, scenario: Scenario, turn: usize) -> anyhow::Result<()> {
        let mut node = self.node(turn);
        let caller = if scenario.is_secure {
            node.set_port(TLS_PORT);
            Agent::start_over(self.tls.clone(), self.tls_caller, unique())?
        } else {
            Agent::start(self.caller, unique())?
        };
        let plan = CallerPlan {
            caller_id: Some("5550100".to_owned()),
            in_dialog: Some(InDialog::ACCEPTS),
            sdes_key: scenario.is_secure.then_some(SDES_KEY),
            ..CallerPlan::hold(scenario.number, node)
        };
        caller.order(vec![Order::Place(plan.hang_up_after_ms(TALK_MS))]).await?;
        caller.wait(END_LIMIT, "the end of the call", is_idle).await?;
        let ledger = caller.ledger();
        let call = ledger.call(scenario.number).context("the call was not placed")?;
        let status = call.final_status();
        ensure!(status == Some(200), "the final status was {status:?}");
        ensure!((scenario.has_effect)(call), "the call was answered without using the feature");
        Ok(())
    }

    /// Sends a tone in PCMU to a callee that returns it in another codec.
    async fn transcode(self: Arc<Self>, echo: usize, turn: usize) -> anyhow::Result<()> {
        let (number, address, codec) = self.echoes[echo];
        // A phone remembers its calls, so each call gets new ones.
        let from = AudioPhone::bind(&self.clock, self.caller)?;
        let to = AudioPhone::bind(&self.clock, address)?;
        let records = AudioOptions { records: true, ..AudioOptions::default() };
        let echoes = AudioOptions { echoes: Some(codec), ..AudioOptions::default() };
        let caller = from.dial(number, self.node(turn), records)?;
        let answer = async {
            let callee = to.incoming(echoes).await?;
            callee.respond(200);
            Ok::<_, AudioError>(callee)
        };
        let (callee, ()) = tokio::try_join!(answer, caller.established())?;
        caller.stream.hold_sine(1_000.0, 1_000);
        let echoed = caller.stream.sound("the echo", 0, is_tone).await;
        let is_signed = callee.received().iter().any(|sent| sent.header("identity").is_some());
        let call = Conversation { caller, callee };
        call.hang_up().await?;
        echoed?;
        ensure!(is_signed, "the INVITE had no Identity header");
        Ok(())
    }
}

/// Returns a number for a seed or a Call-ID. The run's other user agents have no seed in this range.
fn unique() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1 << 40);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

fn is_idle(ledger: &Ledger) -> bool {
    ledger.entries().iter().all(|call| call.over)
}

fn got_reinvite(call: &Entry) -> bool {
    call.received(Kind::Request(UaMethod::Invite)).is_some()
}

fn is_tone(sound: &Sound) -> bool {
    sound.hz.is_some_and(|hz| (hz - 1_000.0).abs() < 20.0)
}

async fn start_callee(
    cluster: &Cluster,
    host: u8,
    scripts: &[(&str, CalleeScript)],
) -> anyhow::Result<Agent> {
    let callee = Agent::start(cluster.site().address(host, SIP_PORT), unique())?;
    for &(prefix, script) in scripts {
        callee.order(vec![Order::Script(prefix.to_owned(), script)]).await?;
    }
    Ok(callee)
}

/// Returns the tenant, a fraud rule that never triggers, the trunks and their routes.
fn config(cluster: &Cluster) -> String {
    let mut text = format!(
        "[[tenant]]\nname = '{FEATURE_TENANT}'\n\
         [[fraud_rule]]\nname = 'generous'\ntenants = ['{FEATURE_TENANT}']\n\
         window_s = 60\nmax_attempts = 100000\n"
    );
    for (name, host, keys) in TRUNKS {
        let ip = cluster.site().address(host, 0).ip();
        text += &format!(
            "[[trunk]]\nname = '{name}'\ntenant = '{FEATURE_TENANT}'\n\
             address = '{ip}'\nsources = ['{ip}']\n{keys}\n"
        );
    }
    text + CONFIG
}

/// Issues a STIR/SHAKEN certificate, and returns the table that names it.
fn stir_config(cluster: &Cluster) -> anyhow::Result<String> {
    UaCertificates::make_signer(cluster.dir())?;
    let dir = cluster.dir().display();
    Ok(format!(
        "[stir]\nkey = '{dir}/shaken.key'\ncertificate = '{dir}/shaken.pem'\n\
         certificate_url = 'https://shaken.test/shaken.pem'\n"
    ))
}

/// Subscribes to a user's busy lamp and unsubscribes. Each step must cause a NOTIFY.
async fn subscribe(host: SocketAddr, node: SocketAddr) -> anyhow::Result<()> {
    let socket = UdpSocket::bind(host).await?;
    let local = socket.local_addr()?;
    let id = unique();
    let mut uri = format!("sip:watched@{DOMAIN}");
    let mut to = format!("<{uri}>");
    let mut buffer = vec![0; 8_192];
    for (cseq, expires_s, state) in [(1, 60, "active"), (2, 0, "terminated")] {
        let request = format!(
            "SUBSCRIBE {uri} SIP/2.0\r\nVia: SIP/2.0/UDP {local};branch=z9hG4bK{id}-{cseq};rport\r\n\
             Max-Forwards: 70\r\nFrom: <sip:5550100@{local}>;tag={id}\r\nTo: {to}\r\n\
             Call-ID: lamp-{id}\r\nCSeq: {cseq} SUBSCRIBE\r\nContact: <sip:lamp@{local}>\r\n\
             Event: dialog\r\nExpires: {expires_s}\r\nContent-Length: 0\r\n\r\n"
        );
        socket.send_to(request.as_bytes(), node).await?;
        let notify = loop {
            let (length, from) = timeout(PAUSE, socket.recv_from(&mut buffer)).await??;
            let message = UaMessage::parse(&Bytes::copy_from_slice(&buffer[..length]))?;
            if let Some(status) = message.status() {
                ensure!(status < 300, "SUBSCRIBE {cseq} got {status}");
                continue;
            }
            let response = Draft::response(&message, 200, None).end(None);
            socket.send_to(&response, from).await?;
            if message.get("subscription-state").starts_with(state) {
                break message;
            }
        };
        notify.get("from").clone_into(&mut to);
        let contact = notify.get("contact").split(['<', '>']).nth(1);
        contact.context("the NOTIFY has no Contact")?.clone_into(&mut uri);
    }
    Ok(())
}

async fn watch_probes(admins: Vec<(u64, Admin)>) -> anyhow::Result<()> {
    const PROBES: &str = "holdline_trunk_probes_total";
    const OK: &[&str] = &["outcome=\"ok\""];
    let prober = admins[0].1.fetch(api::get_trunk("probed")).await?.trunk.prober;
    let position = admins.iter().position(|(id, _)| Some(*id) == prober);
    let admin = &admins[position.context("no node pings the trunk")?].1;
    let before = admin.metrics().await?.sum(PROBES, OK);
    sleep(Duration::from_secs(2)).await;
    let after = admin.metrics().await?.sum(PROBES, OK);
    ensure!(after > before, "no ping has succeeded");
    Ok(())
}

async fn read_fraud_counters(admin: Admin) -> anyhow::Result<()> {
    let counters = admin.fetch(api::get_fraud_status()).await?.counters;
    ensure!(counters.iter().any(|counter| counter.attempts > 0), "it has counted no call");
    Ok(())
}

/// The query never changes, so that the audit log merges its entries.
async fn search_cdrs(admin: Admin) -> anyhow::Result<()> {
    let tenant = Some(FEATURE_TENANT.to_owned());
    let query = api::CdrsQuery { tenant, reverse: true, limit: Some(5), ..Default::default() };
    let page = admin.fetch(api::list_cdrs(&query)).await?;
    ensure!(!page.items.is_empty(), "it has found no CDR");
    Ok(())
}

async fn open_console(admin: Admin, page: &'static str) -> anyhow::Result<()> {
    const RENDERS: &str = "holdline_console_renders_total";
    let before = admin.metrics().await?.sum(RENDERS, &[]);
    // A live page never ends, so the timeout closes it.
    let browser = admin.with_timeout(Duration::from_secs(1));
    let outcome = browser.request("GET", &format!("/console/live/{page}")).await;
    let after = admin.metrics().await?.sum(RENDERS, &[]);
    ensure!(after > before, "the page {page} was not rendered: {outcome:?}");
    Ok(())
}
