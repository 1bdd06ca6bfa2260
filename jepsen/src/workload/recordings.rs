//! The `recordings` workload: two tenants hold recorded conferences of the same name, and each tries to
//! read and change the other's.
//!
//! In each round, one tenant's participants send its tone and the other's send silence, so that a leak
//! arrives as a pure tone.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::routing::post;
use holdline_api::{self as api, ClientError, ConferenceState, RecordingState};
use holdline_cluster_tests::audio::{
    AudioCall, AudioClock, AudioError, AudioOptions, AudioPhone, trunk_config,
};
use holdline_cluster_tests::cluster::{Admin, SIP_PORT};
use holdline_cluster_tests::ua::UaMethod;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::hostile::create_token;
use crate::fact::{AccessFact, CONFERRING_TENANTS, ListedFact, ParticipantFact};
use crate::history::Recorder;
use crate::world::World;

/// It records the conference, and each call.
const DOCUMENT: &str = r#"<Response><Dial record="record-from-answer-dual">
<Conference record="record-from-start" beep="false" waitUrl="">standup</Conference>
</Dial></Response>"#;
const TONES_HZ: [f64; 2] = [500.0, 1_300.0];
/// A tone lasts for two minutes, which is longer than any call.
const TONE_PACKETS: usize = 6_000;
/// The interval between two rounds.
const ROUND: Duration = Duration::from_secs(10);
/// How long a participant stays. A conference normally ends before the next round.
const STAY: Duration = Duration::from_secs(9);
/// How often a participant waits 20 s for a response.
const WAITS: usize = 3;
/// Time limit for all calls and recordings to end. If a writer has died, that takes 45 s.
const SETTLE_LIMIT: Duration = Duration::from_secs(90);

/// The workload, with the application, which runs until it is dropped.
#[derive(Debug)]
pub struct Recordings {
    tenants: [Arc<Tenant>; 2],
    sip: Vec<SocketAddr>,
    rounds: JoinSet<()>,
    _server: JoinSet<()>,
}

#[derive(Debug)]
struct Tenant {
    /// Its position in [`CONFERRING_TENANTS`] and [`TONES_HZ`].
    index: usize,
    phone: AudioPhone,
    /// A client for each node, with the tenant's token.
    api: Vec<Admin>,
    /// The conferences and recordings that an earlier history has covered.
    forgotten: Mutex<BTreeSet<String>>,
    recorder: Recorder,
}

impl Recordings {
    /// Starts the application, and sets up the tenants.
    ///
    /// # Errors
    /// Fails if a socket cannot be opened, or the cluster rejects the configuration.
    pub async fn start(world: &World) -> anyhow::Result<Self> {
        let site = world.cluster.site();
        let ip = site.callee().ip();
        let at = SocketAddr::new(ip, 8082);
        let listener = TcpListener::bind(at).await?;
        let respond = || async { ([("content-type", "text/xml")], DOCUMENT) };
        let router = axum::Router::new().route("/join", post(respond));
        let mut server = JoinSet::new();
        server.spawn(async move {
            if let Err(error) = axum::serve(listener, router).await {
                eprintln!("jepsen: the application's server failed: {error}");
            }
        });
        let mut text = String::new();
        let phones = [106, 107].map(|host| site.address(host, SIP_PORT));
        for (index, name) in CONFERRING_TENANTS.into_iter().enumerate() {
            let keys = format!("tenant = \"{name}\"\nmedia = \"relay\"");
            text += &trunk_config(&format!("6{index}"), phones[index], &keys);
            text += &format!(
                "[[tenant]]\nname = \"{name}\"\n\
                 [[application]]\nname = \"{name}\"\ntenant = \"{name}\"\n\
                 url = \"http://{at}/join\"\ndialect = \"twilio\"\n\
                 [[route]]\nprefix = \"7{index}\"\napplication = \"{name}\"\n"
            );
        }
        world.configure_applications(&text).await?;
        let clock = AudioClock::start()?;
        let tenants = [
            Tenant::start(world, 0, AudioPhone::bind(&clock, phones[0])?).await?,
            Tenant::start(world, 1, AudioPhone::bind(&clock, phones[1])?).await?,
        ];
        world.cluster.settle().await?;
        let sip = world.ids().map(|id| world.cluster.sip(id)).collect();
        Ok(Self { tenants, sip, rounds: JoinSet::new(), _server: server })
    }

    /// Holds conferences until `last` is true. A tenant's two participants call different nodes.
    pub fn confer(&mut self, last: watch::Receiver<bool>) {
        let tenants = self.tenants.clone();
        let sip = self.sip.clone();
        self.rounds.spawn(async move {
            let mut tasks = JoinSet::new();
            for round in 0_usize.. {
                let is_last = *last.borrow();
                if is_last {
                    break;
                }
                for tenant in &tenants {
                    let speaks = round % 2 == tenant.index;
                    for node in sip.iter().cycle().skip(round).take(2) {
                        tasks.spawn(Arc::clone(tenant).take_part(*node, speaks));
                    }
                    let intruder = Arc::clone(&tenants[1 - tenant.index]);
                    tasks.spawn(Arc::clone(tenant).inspect(intruder, round % sip.len()));
                }
                sleep(ROUND).await;
            }
            tasks.join_all().await;
        });
    }

    /// Waits a limited time until everything has ended, and records what each tenant then has.
    ///
    /// # Errors
    /// Fails if the first node does not respond.
    pub async fn settle(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + SETTLE_LIMIT;
        let _late = timeout_at(deadline, self.rounds.join_next()).await;
        for tenant in &self.tenants {
            let listed = loop {
                let listed = tenant.list(0, true).await;
                let is_over = listed.as_ref().is_ok_and(|all| all.iter().all(|item| item.is_over));
                if is_over || Instant::now() >= deadline {
                    break listed.context("cannot list the conferences and recordings")?;
                }
                sleep(Duration::from_secs(1)).await;
            };
            for (position, item) in listed.iter().enumerate() {
                tenant.recorder.fact("tenant", "listed", item);
                if item.has_audio {
                    let path = format!("/v1/recordings/{}/audio", item.id);
                    tenant.request(position % tenant.api.len(), item, "GET", &path).await;
                }
            }
        }
        Ok(())
    }

    /// Deletes the recordings, and leaves them and the conferences out of later histories.
    ///
    /// # Errors
    /// Fails if a request does.
    pub async fn forget(&self, admin: &Admin) -> anyhow::Result<()> {
        for tenant in &self.tenants {
            for item in tenant.list(0, true).await? {
                if !item.is_conference && item.is_over {
                    let path = format!("/v1/recordings/{}?yes=true", item.id);
                    let response = admin.request("DELETE", &path).await?;
                    anyhow::ensure!(response.status < 300, "DELETE {path}: {}", response.body);
                }
                tenant.forgotten.lock().insert(item.id);
            }
        }
        Ok(())
    }
}

impl Tenant {
    async fn start(world: &World, index: usize, phone: AudioPhone) -> anyhow::Result<Arc<Self>> {
        let secret = create_token(&world.cluster.admin(1), CONFERRING_TENANTS[index]).await?;
        let api = world.admins().into_iter().map(|(_, admin)| admin.with_token(&secret)).collect();
        let recorder = world.recorder.clone();
        Ok(Arc::new(Self { index, phone, api, forgotten: Mutex::default(), recorder }))
    }

    fn name(&self) -> String {
        CONFERRING_TENANTS[self.index].to_owned()
    }

    fn now_ms(&self) -> u64 {
        self.recorder.nanos(Instant::now()) / 1_000_000
    }

    /// Calls the conference and stays for a while. A call that is not answered leaves no fact.
    async fn take_part(self: Arc<Self>, node: SocketAddr, speaks: bool) {
        let options = AudioOptions { records: true, ..AudioOptions::default() };
        let number = format!("7{}000000", self.index);
        let Ok(call) = self.phone.dial(&number, node, options) else { return };
        call.stream.hold_sine(if speaks { TONES_HZ[self.index] } else { 0.0 }, TONE_PACKETS);
        if !is_answered(&call).await {
            return;
        }
        let from_ms = self.now_ms();
        sleep(STAY).await;
        let until_ms = self.now_ms();
        let was_disconnected = !hang_up(&call).await;
        let sounds = call.stream.recording(0);
        let packets = |index: usize| {
            let pitches = sounds.iter().filter_map(|sound| sound.hz);
            pitches.filter(|hz| (hz - TONES_HZ[index]).abs() < 20.0).count() as u64
        };
        let participant = ParticipantFact {
            tenant: self.name(),
            from_ms,
            until_ms,
            was_disconnected,
            own_packets: packets(self.index),
            foreign_packets: packets(1 - self.index),
        };
        self.recorder.fact("tenant", "participant", &participant);
    }

    /// Records what the tenant has in the middle of a round, and lets the intruder attack it.
    async fn inspect(self: Arc<Self>, intruder: Arc<Self>, node: usize) {
        sleep(STAY / 2).await;
        // The node may be down.
        let listed = self.list(node, false).await.unwrap_or_default();
        let finished = listed.iter().find(|item| item.has_audio && item.is_over);
        let active = listed.iter().filter(|item| !item.is_over);
        let targets: Vec<&ListedFact> = active.chain(finished).collect();
        for item in &targets {
            self.recorder.fact("tenant", "listed", item);
        }
        for item in targets {
            let (kind, attacks) = if item.is_conference {
                ("conferences", vec![("GET", ""), ("POST", "/end")])
            } else if item.is_over {
                ("recordings", vec![("GET", ""), ("GET", "/audio"), ("DELETE", "?yes=true")])
            } else {
                ("recordings", vec![("POST", "/pause"), ("POST", "/stop")])
            };
            for (method, rest) in attacks {
                intruder
                    .request(node, item, method, &format!("/v1/{kind}/{}{rest}", item.id))
                    .await;
            }
        }
    }

    async fn request(&self, node: usize, item: &ListedFact, method: &str, path: &str) {
        let admin = &self.api[node];
        // Only a stream can have a body that is not text.
        let status = if path.ends_with("/audio") {
            let stream = admin.stream(api::get_recording_audio(&item.id)).await;
            stream.map_or_else(|error| error.status(), |_| Some(200))
        } else {
            admin.request(method, path).await.ok().map(|response| response.status)
        };
        let access = AccessFact {
            tenant: self.name(),
            owner: item.owner.clone(),
            request: format!("{method} {path}"),
            status,
        };
        self.recorder.fact("tenant", "access", &access);
    }

    /// Returns the conferences and recordings that a node shows to the tenant.
    async fn list(&self, node: usize, is_final: bool) -> Result<Vec<ListedFact>, ClientError> {
        let admin = &self.api[node];
        let conferences = admin.pages(None, |cursor| {
            api::list_conferences(&api::ConferenceQuery { cursor, ..Default::default() })
        });
        let conferences = conferences.await?;
        let recordings = admin.pages(None, |cursor| {
            api::list_recordings(&api::RecordingQuery { cursor, ..Default::default() })
        });
        let recordings = recordings.await?;
        let conferences = conferences.into_iter().map(|conference| ListedFact {
            tenant: self.name(),
            owner: conference.tenant.to_string(),
            id: conference.id,
            is_conference: true,
            calls: conference.participants.iter().map(|member| member.call.to_string()).collect(),
            is_over: conference.status == ConferenceState::Completed,
            has_audio: false,
            is_final,
        });
        let recordings = recordings.into_iter().map(|recording| ListedFact {
            tenant: self.name(),
            owner: recording.tenant.to_string(),
            id: recording.id,
            is_conference: false,
            calls: recording.call.iter().map(ToString::to_string).collect(),
            is_over: matches!(recording.status, RecordingState::Completed | RecordingState::Absent),
            has_audio: recording.status == RecordingState::Completed,
            is_final,
        });
        let forgotten = self.forgotten.lock();
        Ok(conferences.chain(recordings).filter(|item| !forgotten.contains(&item.id)).collect())
    }
}

async fn is_answered(call: &AudioCall) -> bool {
    for _ in 0..WAITS {
        match call.established().await {
            Err(AudioError::Late(_)) => {}
            outcome => return outcome.is_ok(),
        }
    }
    false
}

/// Ends a call, and returns whether the switch still had it.
async fn hang_up(call: &AudioCall) -> bool {
    if call.received().iter().any(|message| message.cseq().1 == UaMethod::Bye) {
        return false;
    }
    for attempt in 0..WAITS {
        match call.hang_up().await {
            Err(AudioError::Late(_)) => {}
            // An earlier BYE may have arrived after all.
            outcome => return attempt > 0 || !matches!(outcome, Err(AudioError::Rejected(481))),
        }
    }
    true
}
