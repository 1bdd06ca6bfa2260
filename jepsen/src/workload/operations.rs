//! The part of the workload `all` that has no checker of its own: media streams, registrations,
//! interim records, alarm notifications, configuration changes, backups and purges. The other checkers
//! show that it harms no call. A run fails unless each kind of operation has succeeded.

mod features;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use holdline_api as api;
use holdline_cluster_tests::audio::VoiceApplication;
use holdline_cluster_tests::cluster::Admin;
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::ua::{CallerPlan, InDialog, Order};
use holdline_cluster_tests::webhook::WebhookSink;
use holdline_model::Millis;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::features::Features;
use crate::world::{DOMAIN, PASSWORD, World, add_user, operate};

/// The prefix that is routed to the stream.
const PREFIX: &str = "79";
/// The duration of a call with a stream, in milliseconds.
const STREAM_MS: u64 = 3_000;
/// The user whose phone keeps registering and unregistering.
const USER: &str = "roaming";
/// The trunk that each configuration change adds or removes.
const SPARE: &str = "[[trunk]]\nname = \"spare\"\naddress = \"192.0.2.9:5060\"\n";
/// A command may fail during a fault, so it is tried this often.
const ATTEMPTS: usize = 10;
/// A purge removes the CDRs that are older than this. The cluster's retention is twice as long.
const PURGED_AFTER: Duration = Duration::from_secs(450);
/// One in this many rounds purges CDRs. In the others, they reach the end of their retention.
const PURGE_EVERY: u64 = 8;
/// The number of concurrent requests that fill the audit log, and their maximum total per chain.
const AUDIT_BATCH: usize = 16;
const MAX_AUDIT_REQUESTS: usize = 16_000;

/// The workload, with the servers that run until it is dropped.
#[derive(Debug)]
pub struct Operations {
    application: Arc<VoiceApplication>,
    /// The file with the key of the backups.
    key: PathBuf,
    features: Arc<Features>,
    _pager: WebhookSink,
}

impl Operations {
    /// Starts the servers, and configures the cluster.
    ///
    /// # Errors
    /// Fails if a server cannot listen, or the cluster rejects the configuration.
    pub async fn start(world: &World, key: PathBuf) -> anyhow::Result<Self> {
        let ip = world.cluster.site().callee().ip();
        let documents = [("stream", r#"<Connect><Stream url="AGENT"/></Connect>"#)];
        let application = Arc::new(VoiceApplication::start_at(ip, &documents).await?);
        let url = application.url("stream");
        let pager = SocketAddr::new(ip, 8083);
        let sink = WebhookSink::start(pager, None).await?;
        let text = format!(
            r#"
[[application]]
name = "stream"
tenant = "caller"
url = "{url}"
dialect = "twilio"

[[route]]
prefix = "{PREFIX}"
application = "stream"

[[alarms.receiver]]
name = "pager"
url = "http://{pager}/"
"#
        );
        world.configure_applications(&text).await?;
        add_user(&world.cluster, USER, "phones")?;
        let features = Features::start(world).await?;
        fill_audit_log(world).await.context("cannot fill the audit log")?;
        Ok(Self { application, key, features, _pager: sink })
    }

    /// Starts the tasks of one round. They end soon after `last` is true.
    #[must_use]
    pub fn run(&self, world: &World, last: &watch::Receiver<bool>) -> JoinSet<anyhow::Result<()>> {
        let mut tasks = JoinSet::new();
        tasks.spawn(repeat(
            "a media stream",
            Duration::from_secs(2),
            last.clone(),
            self.stream(world),
        ));
        tasks.spawn(roam(world, last.clone()));
        let admins = world.admins();
        let change = move |turn: usize| change_config(admins[turn % admins.len()].1.clone());
        tasks.spawn(repeat(
            "a configuration change",
            Duration::from_secs(15),
            last.clone(),
            change,
        ));
        tasks.spawn(self.maintain(world));
        tasks.spawn(Arc::clone(&self.features).run(last.clone()));
        tasks
    }

    /// Returns a function that places a call whose audio goes to the agent, which then speaks.
    fn stream(&self, world: &World) -> impl FnMut(usize) -> Attempt + Send + use<> {
        let application = Arc::clone(&self.application);
        let agents = Arc::clone(&world.agents);
        let sip: Vec<SocketAddr> = world.ids().map(|id| world.cluster.sip(id)).collect();
        move |turn| -> Attempt {
            let application = Arc::clone(&application);
            let agents = Arc::clone(&agents);
            let plan = CallerPlan::hold(format!("{PREFIX}{turn:06}"), sip[turn % sip.len()]);
            let plan = CallerPlan { in_dialog: Some(InDialog::ACCEPTS), ..plan };
            Box::pin(async move {
                agents.caller.order(vec![Order::Place(plan.hang_up_after_ms(STREAM_MS))]).await?;
                application.message("start").await?;
                application.send(VoiceApplication::media(1_000));
                anyhow::Ok(())
            })
        }
    }

    /// Returns a task that takes a backup, which is incremental in every other round, and may purge.
    fn maintain(&self, world: &World) -> impl Future<Output = anyhow::Result<()>> + use<> {
        let path = |name: &str| world.cluster.dir().join(name).display().to_string();
        let full = path("full.backup");
        let is_full = world.round.is_multiple_of(2);
        let file = if is_full { full.clone() } else { path("incremental.backup") };
        let mut save = world.cluster.operator(&["snapshot", "save", &file]);
        save.arg("--key-file").arg(&self.key);
        if !is_full {
            save.args(["--incremental-from", &full]);
        }
        let before =
            std::time::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(PURGED_AFTER);
        let before = api::time::format(Millis(before.as_secs() * 1_000)).to_string();
        let purge = world.cluster.operator(&["cdr", "purge", "--before", &before]);
        let purge = (world.round % PURGE_EVERY == PURGE_EVERY / 2).then_some(purge);
        async move {
            // Let the faults begin.
            sleep(Duration::from_secs(10)).await;
            let _absent = std::fs::remove_file(file);
            for command in std::iter::once(save).chain(purge) {
                succeed(command.into()).await?;
            }
            Ok(())
        }
    }
}

/// Fills the chains of the audit log that the soak uses, which would otherwise grow throughout.
async fn fill_audit_log(world: &World) -> anyhow::Result<()> {
    operate(&world.cluster, &["audit", "retention", "set", "--max-mib", "1", "--yes"])?;
    let admin = world.cluster.admin(1);
    fill_chain(&admin, "call", "POST", |turn| format!("/v1/calls/{turn:0500}/hold")).await?;
    // Identical reads would be merged into one entry.
    let read = |turn: usize| format!("/v1/cdrs?limit={:0500}&tenant=none{turn}", 1);
    fill_chain(&admin, "read", "GET", read).await?;
    for chain in ["intent", "change"] {
        fill_chain(&admin, chain, "DELETE", |_| "/v1/trunks/probed/disable".to_owned()).await?;
    }
    Ok(())
}

/// Sends requests until a chain evicts entries. Their responses do not matter.
async fn fill_chain(
    admin: &Admin,
    chain: &str,
    method: &'static str,
    path: fn(usize) -> String,
) -> anyhow::Result<()> {
    let name = format!("*/admin/{chain}");
    for first in (0..MAX_AUDIT_REQUESTS).step_by(AUDIT_BATCH) {
        let log = admin.fetch(api::get_audit_retention(&Default::default())).await?;
        if log.chains.iter().any(|chain| chain.name == name && chain.evicted > 0) {
            return Ok(());
        }
        let mut batch = JoinSet::new();
        for turn in first..first + AUDIT_BATCH {
            let admin = admin.clone();
            batch.spawn(async move { admin.request(method, &path(turn)).await.map(drop) });
        }
        batch.join_all().await.into_iter().collect::<Result<(), _>>()?;
    }
    anyhow::bail!("{name} evicts no entries")
}

type Attempt = std::pin::Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>>;

/// Repeats an operation until `last` is true. Fails unless most attempts have succeeded.
async fn repeat<F: Future<Output = anyhow::Result<()>>>(
    what: &'static str,
    pause: Duration,
    last: watch::Receiver<bool>,
    mut attempt: impl FnMut(usize) -> F,
) -> anyhow::Result<()> {
    let mut attempts = 0;
    let mut errors = Vec::new();
    loop {
        let outcome = attempt(attempts).await;
        errors.extend(outcome.err());
        attempts += 1;
        if ends_within(pause, &last).await {
            return require_most(what, attempts, &errors);
        }
    }
}

async fn ends_within(pause: Duration, last: &watch::Receiver<bool>) -> bool {
    let mut last = last.clone();
    let ended = async move { last.wait_for(|is_last| *is_last).await.is_ok() };
    tokio::time::timeout(pause, ended).await.is_ok()
}

fn require_most(what: &str, attempts: usize, errors: &[anyhow::Error]) -> anyhow::Result<()> {
    match errors.last() {
        Some(error) if 2 * errors.len() > attempts => {
            anyhow::bail!(
                "{what} failed {} of {attempts} times, last with: {error:#}",
                errors.len()
            )
        }
        _ => Ok(()),
    }
}

/// Returns a task that registers a phone at one node after another, and unregisters it in between.
fn roam(
    world: &World,
    last: watch::Receiver<bool>,
) -> impl Future<Output = anyhow::Result<()>> + use<> {
    let host = world.agents.phones.first().map(|phone| SocketAddr::new(phone.local().ip(), 5090));
    let sip: Vec<SocketAddr> = world.ids().map(|id| world.cluster.sip(id)).collect();
    async move {
        let host = host.context("the run has no phones")?;
        let mut phone = Phone::new(host, USER, DOMAIN, PASSWORD, host).await?;
        let mut attempts = 0;
        let mut errors = Vec::new();
        while !ends_within(Duration::from_millis(500), &last).await {
            let expires_s = if attempts % 4 == 3 { 0 } else { 600 };
            match phone.register(sip[attempts % sip.len()], expires_s).await {
                Ok(response) if response.status == 200 => {}
                Ok(response) => errors.push(anyhow::anyhow!("status {}", response.status)),
                Err(error) => errors.push(error.into()),
            }
            attempts += 1;
        }
        require_most("a registration", attempts, &errors)
    }
}

/// Adds a trunk to the configuration, or removes it again.
async fn change_config(admin: Admin) -> anyhow::Result<()> {
    let config = admin.fetch(api::get_config()).await?;
    let text = match config.text.contains(SPARE) {
        true => config.text.replace(SPARE, ""),
        false => format!("{}\n{SPARE}", config.text.trim_end()),
    };
    admin.set_config(&text, Some(config.version)).await?;
    Ok(())
}

async fn succeed(mut command: Command) -> anyhow::Result<()> {
    command.kill_on_drop(true);
    let mut attempts = 0;
    loop {
        let output = command.output().await?;
        attempts += 1;
        if output.status.success() {
            return Ok(());
        }
        let words: Vec<_> = command.as_std().get_args().take(2).collect();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(attempts < ATTEMPTS, "holdline {words:?} failed {attempts} times: {errors}");
        sleep(Duration::from_secs(3)).await;
    }
}
