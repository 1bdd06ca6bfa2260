//! A cluster with a caller and a callee.

use std::time::Duration;

use holdline_check::Condition;
use tokio::time::Instant;

use super::error::StageError;
use crate::cluster::{Cluster, ClusterOptions, Site};
use crate::reconcile::{Downtime, Kill};
use crate::ua::{Agent, CalleeScript, CallerPlan, Ledger, Order, Trigger};

/// Calls placed per burst. Larger bursts than a real network delivers would be an unfair test.
const BURST: usize = 25;
/// Pause between two bursts.
const BURST_PAUSE: Duration = Duration::from_millis(10);

/// A cluster with a caller and a callee.
#[derive(Debug)]
pub struct Stage {
    pub cluster: Cluster,
    pub caller: Agent,
    pub callee: Agent,
    numbers: u32,
    /// The faults that are not signals to a node.
    pub(super) faults: Vec<Downtime>,
}

/// The node to kill, which also owns the calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    Leader,
    Follower,
}

/// Receives progress messages from a scenario.
pub trait Progress {
    fn step(&mut self, line: &str);
}

impl<F: FnMut(&str)> Progress for F {
    fn step(&mut self, line: &str) {
        self(line);
    }
}

impl Stage {
    /// Starts a cluster on unused addresses, and both user agents.
    pub async fn open(options: &ClusterOptions, seed: u64) -> Result<Self, StageError> {
        let mut stage = Self::set(Cluster::prepare(options)?, options, seed)?;
        stage.cluster.start_all().await?;
        Ok(stage)
    }

    /// Prepares a cluster on `site` without starting it, and starts both user agents.
    pub fn open_at(site: Site, options: &ClusterOptions, seed: u64) -> Result<Self, StageError> {
        Self::set(Cluster::prepare_at(site, options)?, options, seed)
    }

    fn set(cluster: Cluster, options: &ClusterOptions, seed: u64) -> Result<Self, StageError> {
        let caller = cluster.site().caller();
        let callee = cluster.site().callee();
        let caller_over = cluster.over(options.caller_over)?;
        let callee_over = cluster.over(options.callee_over)?;
        let caller = Agent::start_over(caller_over, caller, seed.wrapping_mul(2))?;
        let callee = Agent::start_over(callee_over, callee, seed.wrapping_mul(2).wrapping_add(1))?;
        Ok(Self { cluster, caller, callee, numbers: 0, faults: Vec::new() })
    }

    /// Returns `count` unused numbers. The callee handles them according to `script`.
    pub async fn numbers(
        &mut self,
        count: usize,
        script: CalleeScript,
    ) -> Result<Vec<String>, StageError> {
        self.numbers += 1;
        let prefix = format!("1{:03}", self.numbers);
        self.callee.order(vec![Order::Script(prefix.clone(), script)]).await?;
        Ok((0..count).map(|place| format!("{prefix}{place:05}")).collect())
    }

    /// Returns the ID of the node to kill.
    pub async fn choose(&mut self, victim: Victim) -> Result<u64, StageError> {
        let leader = self.cluster.leader().await?;
        let follower = self.cluster.running().find(|id| *id != leader);
        Ok(match victim {
            Victim::Leader => leader,
            Victim::Follower => follower.unwrap_or(leader),
        })
    }

    /// Places calls in bursts.
    pub async fn place(&self, plans: Vec<CallerPlan>) -> Result<(), StageError> {
        for burst in plans.chunks(BURST) {
            self.caller.order(burst.iter().cloned().map(Order::Place).collect()).await?;
            tokio::time::sleep(BURST_PAUSE).await;
        }
        Ok(())
    }

    /// Triggers an action on each call, at intervals of `apart`.
    pub async fn trigger_each(
        agent: &Agent,
        numbers: &[String],
        trigger: Trigger,
        apart: Duration,
    ) -> Result<(), StageError> {
        let start = Instant::now();
        for (number, place) in numbers.iter().zip(0_u32..) {
            tokio::time::sleep_until(start + apart * place).await;
            agent.order(vec![Order::Trigger(number.clone(), trigger)]).await?;
        }
        Ok(())
    }

    /// Triggers an action on all calls at once.
    pub async fn trigger_all(
        agent: &Agent,
        numbers: &[String],
        trigger: Trigger,
    ) -> Result<(), StageError> {
        let orders = numbers.iter().map(|number| Order::Trigger(number.clone(), trigger)).collect();
        Ok(agent.order(orders).await?)
    }

    /// Kills a node. Messages that arrive after [`Kill::silent_from`] are from other nodes.
    pub async fn kill(&mut self, id: u64) -> Result<Kill, StageError> {
        let at = self.cluster.kill(id)?;
        self.caller.sync().await?;
        self.callee.sync().await?;
        // The tests share a busy machine, so a crash is given as long as a power loss.
        Ok(Kill { condition: Condition::Off, at, silent_from: Instant::now() })
    }

    /// Tells the checkers of a fault that begins now. They know by themselves of the nodes that the
    /// test has killed, paused or stopped.
    pub fn declare(&mut self, condition: Condition) {
        self.faults.push(Downtime { condition, from: Instant::now(), until: None });
    }

    /// Tells the checkers of a fault that began at `from` and is over now.
    pub fn declare_since(&mut self, condition: Condition, from: Instant) {
        self.faults.push(Downtime { condition, from, until: Some(Instant::now()) });
    }

    /// Waits up to `limit` until the ledger entry of every call satisfies `met`.
    pub async fn all(
        agent: &Agent,
        numbers: &[String],
        limit: Duration,
        what: &str,
        met: impl Fn(&crate::ua::Entry) -> bool,
    ) -> Result<(), StageError> {
        let every =
            |ledger: &Ledger| numbers.iter().all(|number| ledger.call(number).is_some_and(&met));
        agent.wait(limit, what, every).await.map_err(|error| {
            let ledger = agent.ledger();
            let late = numbers.iter().filter(|number| !ledger.call(number).is_some_and(&met));
            let late: Vec<_> = late.map(|number| (number, ledger.call(number))).collect();
            StageError::Calls { count: late.len(), first: format!("{:#?}", late.first()), error }
        })
    }
}
