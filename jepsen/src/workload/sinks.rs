//! The sinks workload: the cluster pushes its CDRs to PostgreSQL, to S3 in both formats, and to a
//! webhook.
//!
//! Before each fault, proxies withhold the responses of PostgreSQL and S3 until both have stored
//! CDRs beyond the cluster's cursors. A fault of the leader thus hits it between a write and its
//! commit.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use holdline_api as api;
use holdline_api::SinkState;
use holdline_cluster_tests::cluster::Admin;
use holdline_cluster_tests::peers::{PostgresServer, S3Server, withholding_proxy};
use holdline_cluster_tests::webhook::WebhookSink;
use holdline_model::CdrId;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;

use crate::fact::{SinkAhead, SinkContent};
use crate::world::World;

/// Time limit for the sinks to deliver everything. It exceeds their longest backoff.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(45);
/// Time limit for a write whose response is withheld.
const WRITE_LIMIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(200);

/// The destinations, which run on the callee's address until dropped.
#[derive(Debug)]
pub struct Stores {
    database: PostgresServer,
    s3: S3Server,
    hook: WebhookSink,
    holds: watch::Sender<bool>,
    _proxies: [JoinSet<()>; 2],
}

impl Stores {
    /// Starts the destinations and configures the sinks. No call may have ended yet.
    ///
    /// # Errors
    /// Fails if a destination does not start, or a sink does not connect.
    pub async fn start(world: &World) -> anyhow::Result<Self> {
        let ip = world.cluster.site().callee().ip();
        let [at, via, via_s3, hook_at] =
            [5432, 6432, 6333, 6080].map(|port| SocketAddr::new(ip, port));
        let database = PostgresServer::start(at).await?;
        let s3 = S3Server::start(ip).await?;
        let (holds, held) = watch::channel(false);
        let proxies = [
            withholding_proxy(via, at, held.clone()).await?,
            withholding_proxy(via_s3, s3.at, held).await?,
        ];
        let hook = WebhookSink::start(hook_at, None).await?;
        let admin = world.cluster.admin(1);
        let text = format!(
            "{}\n{}{}{}format = 'csv'\nanswered_only = true\n\
             [[sink]]\nname = 'https'\ntype = 'https'\nurl = 'http://{hook_at}/'\n",
            admin.fetch(api::get_config()).await?.text,
            database.sink("postgres", via),
            S3Server::sink("jsonl", via_s3),
            S3Server::sink("csv", via_s3),
        );
        admin.set_config(&text, None).await?;
        ensure!(catch_up(&admin).await, "the sinks do not connect");
        database.record_attempts()?;
        Ok(Self { database, s3, hook, holds, _proxies: proxies })
    }

    /// Withholds the responses, and waits until both stores are ahead of the cluster's cursors.
    ///
    /// # Errors
    /// Fails if a store cannot be read.
    pub async fn hold(&self, world: &World, leader: u64, fault: u64) -> anyhow::Result<()> {
        self.holds.send_replace(true);
        let admin = world.cluster.admin(leader);
        let deadline = Instant::now() + WRITE_LIMIT;
        for sink in ["postgres", "jsonl"] {
            while Instant::now() < deadline {
                tokio::time::sleep(POLL).await;
                let stored = block_in_place(|| self.newest(sink))?;
                let Ok(view) = admin.fetch(api::get_sink(sink)).await else { continue };
                if stored > view.cursor {
                    let sink = sink.to_owned();
                    let stored = stored.to_string();
                    let ahead = SinkAhead { fault, sink, cursor: view.cursor.to_string(), stored };
                    world.recorder.fact("sinks", "sink-ahead", &ahead);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Lets the responses pass again.
    pub fn release(&self) {
        self.holds.send_replace(false);
    }

    /// Waits for the sinks, and records what each destination has.
    ///
    /// # Errors
    /// Fails if a store cannot be read.
    pub async fn record(&self, world: &World) -> anyhow::Result<()> {
        // If they do not catch up, the checker reports the missing CDRs.
        catch_up(&world.cluster.admin(1)).await;
        let id_of = |record: &Value| record["id"].as_str().unwrap_or_default().to_owned();
        let json = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
        let [lines, table] =
            ["jsonl", "csv"].map(|format| self.s3.contents(&self.s3.names(format)?));
        let rows =
            table?.lines().filter(|line| !line.starts_with("id,")).map(first_field).collect();
        let posts = self.hook.posts().into_iter().map(|post| json(&post.body));
        let posted = posts.flat_map(|body| body["data"].as_array().cloned().unwrap_or_default());
        let contents: [(&str, Vec<String>); 5] = [
            ("postgres", self.database.query("SELECT id FROM holdline_cdrs")?),
            ("postgres (inserts)", self.database.query("SELECT id FROM attempts")?),
            ("jsonl", lines?.lines().map(|line| id_of(&json(line))).collect()),
            ("csv", rows),
            ("https", posted.map(|record| id_of(&record)).collect()),
        ];
        for (sink, ids) in contents {
            let exactly_once = sink != "https";
            let answered_only = sink == "csv";
            let content = SinkContent { sink: sink.to_owned(), exactly_once, answered_only, ids };
            world.recorder.fact("sinks", "sink-content", &content);
        }
        Ok(())
    }

    /// Empties the destinations. The sinks must have caught up.
    ///
    /// # Errors
    /// Fails if a store cannot be written.
    pub fn forget(&self) -> anyhow::Result<()> {
        self.hook.forget();
        self.database.query("TRUNCATE holdline_cdrs, attempts")?;
        ["jsonl", "csv"].into_iter().try_for_each(|format| self.s3.delete(format))
    }

    /// Returns the ID of the newest CDR in a store.
    fn newest(&self, sink: &str) -> anyhow::Result<CdrId> {
        let last =
            match sink {
                "postgres" => self.database.query("SELECT last_id FROM holdline_cursors")?.pop(),
                _ => self.s3.names(sink)?.pop().and_then(|name| {
                    Some(name.rsplit_once('-')?.1.strip_suffix(".jsonl")?.to_owned())
                }),
            };
        last.map_or_else(|| Ok(CdrId::default()), |id| id.parse().context("not a CDR ID"))
    }
}

fn first_field(line: &str) -> String {
    line.split(',').next().unwrap_or_default().to_owned()
}

/// Returns whether all sinks come to work and have nothing pending.
async fn catch_up(admin: &Admin) -> bool {
    let deadline = Instant::now() + CATCH_UP_LIMIT;
    while Instant::now() < deadline {
        let sinks = admin.fetch(api::list_sinks()).await.map(|page| page.items).unwrap_or_default();
        let done =
            sinks.iter().filter(|sink| sink.state == SinkState::Ok && sink.pending == Some(0));
        if !sinks.is_empty() && done.count() == sinks.len() {
            return true;
        }
        tokio::time::sleep(POLL).await;
    }
    false
}
