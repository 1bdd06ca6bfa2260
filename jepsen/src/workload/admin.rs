//! The register workload: concurrent clients write and read the nodes' drain flags.
//!
//! A node serves reads from its local state, which may lag. A read therefore waits until the node
//! has applied the highest log index that any client has seen. It also needs two consecutive
//! responses with the same applied index, which ties the value to exactly that index.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdline_api as api;
use holdline_api::ClientError;
use holdline_cluster_tests::cluster::Admin;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_xoshiro::SplitMix64;
use tokio::time::Instant;

use crate::fact::RegisterFact;
use crate::history::{OpType, Recorder};

/// Time limit for a node to catch up during a read.
const READ_LIMIT: Duration = Duration::from_secs(3);
/// Polling interval of a read.
const POLL: Duration = Duration::from_millis(2);
/// Maximum pause between a client's operations.
const PAUSE_MS: u64 = 120;

/// The state shared by all register clients.
#[derive(Debug)]
pub struct Registers {
    admins: Vec<(u64, Admin)>,
    recorder: Recorder,
    /// The highest log index that any client has seen.
    known: AtomicU64,
    processes: AtomicU64,
}

impl Registers {
    /// Creates one register per node.
    #[must_use]
    pub fn new(admins: Vec<(u64, Admin)>, recorder: Recorder) -> Arc<Self> {
        let known = AtomicU64::new(0);
        let processes = AtomicU64::new(1);
        Arc::new(Self { admins, recorder, known, processes })
    }

    /// Runs one client on the register `key` until dropped.
    pub async fn client(self: Arc<Self>, key: u64, mut rng: SplitMix64) {
        let mut process = self.process();
        loop {
            let write = rng.random_range(0..=2) > 0;
            let value = write.then(|| rng.random_range(0..=1) == 1);
            let Some((via, admin)) = self.admins.choose(&mut rng).cloned() else { return };
            if self.operate(process, key, value, via, &admin).await == OpType::Info {
                // As in Jepsen, a process is retired after an operation with an unknown outcome.
                process = self.process();
            }
            tokio::time::sleep(Duration::from_millis(rng.random_range(5..=PAUSE_MS))).await;
        }
    }

    /// Undrains every node, retrying until each write is acknowledged.
    ///
    /// # Errors
    /// Fails if that takes longer than `limit`.
    pub async fn clear(&self, limit: Duration) -> Result<(), String> {
        let deadline = Instant::now() + limit;
        for (key, _) in &self.admins {
            // Any reachable node can accept the request.
            for (via, admin) in self.admins.iter().cycle() {
                let process = self.process();
                match self.operate(process, *key, Some(false), *via, admin).await {
                    OpType::Ok => break,
                    _ if Instant::now() >= deadline => {
                        return Err(format!("cannot undrain node {key}"));
                    }
                    _ => tokio::time::sleep(Duration::from_millis(PAUSE_MS)).await,
                }
            }
        }
        Ok(())
    }

    fn process(&self) -> u64 {
        self.processes.fetch_add(1, Ordering::Relaxed)
    }

    async fn operate(
        &self,
        process: u64,
        key: u64,
        value: Option<bool>,
        via: u64,
        admin: &Admin,
    ) -> OpType {
        let f = if value.is_some() { "write" } else { "read" };
        let mut register = RegisterFact { key, value, index: None, via };
        self.recorder.invoke(process, f, &register);
        let outcome = match value {
            Some(value) => self.write(key, value, admin).await.map(|index| (Some(value), index)),
            None => self.read(key, admin).await.map(|(value, index)| (Some(value), Some(index))),
        };
        let (ty, error) = match outcome {
            Ok((value, index)) => {
                register.value = value;
                register.index = index;
                (OpType::Ok, None)
            }
            Err((ty, error)) => (ty, Some(error)),
        };
        self.recorder.end(process, ty, f, &register, error);
        ty
    }

    async fn write(
        &self,
        key: u64,
        value: bool,
        admin: &Admin,
    ) -> Result<Option<u64>, (OpType, String)> {
        match admin.send(if value { api::drain_node(key) } else { api::undrain_node(key) }).await {
            Ok(response) => {
                let index = response.headers.get("holdline-log-index");
                let index = index.and_then(|value| value.to_str().ok()?.parse().ok());
                self.known.fetch_max(index.unwrap_or(0), Ordering::AcqRel);
                Ok(index)
            }
            // A 4xx response means that the change was never proposed. After any other error it may
            // have been.
            Err(ClientError::Rejected(problem)) if problem.status < 500 => {
                Err((OpType::Fail, format!("{}: {problem}", problem.status)))
            }
            Err(error) => Err((OpType::Info, error.to_string())),
        }
    }

    async fn read(&self, key: u64, admin: &Admin) -> Result<(bool, u64), (OpType, String)> {
        let fail = |what: String| (OpType::Fail, what);
        let known = self.known.load(Ordering::Acquire);
        let deadline = Instant::now() + READ_LIMIT;
        let mut last = None;
        loop {
            // A read has no side effects, so every error is a definite failure.
            let health = admin.health().await.map_err(|error| fail(error.to_string()))?;
            let member = health.members.iter().find(|member| member.id == key);
            let value = member.map(|member| member.draining);
            let index = health.applied_index;
            match value {
                Some(value) if index >= known && last == Some(index) => {
                    self.known.fetch_max(index, Ordering::AcqRel);
                    return Ok((value, index));
                }
                _ if Instant::now() >= deadline => {
                    return Err(fail(format!(
                        "no stable read at index {known} or later: the node is at {index}"
                    )));
                }
                _ => last = Some(index),
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
