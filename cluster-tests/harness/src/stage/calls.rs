//! Helpers that establish, end and verify calls.

use std::collections::HashSet;
use std::time::Duration;

use holdline_api::CdrView;
use tokio::time::Instant;

use super::error::StageError;
use super::setting::Stage;
use crate::reconcile::{Batch, Downtime, Expect, Verdict, reconcile};
use crate::ua::{CalleeScript, CallerPlan, Entry, InDialog, Ledger, Stray, Trigger};

/// Timeout for call setup when nothing fails.
const CALL_LIMIT: Duration = Duration::from_secs(20);
/// Timeout for call teardown during failures: slightly more than 64 × T1.
const END_LIMIT: Duration = Duration::from_secs(35);
/// Timeout for a CDR to reach the queried node.
const CDR_LIMIT: Duration = Duration::from_secs(5);
/// Polling interval for CDRs.
const CDR_POLL: Duration = Duration::from_millis(20);
/// Interval between BYEs.
const APART: Duration = Duration::from_millis(5);

impl Stage {
    /// Establishes `count` calls through the address of `node`, and returns their numbers.
    pub async fn bring_up(&mut self, count: usize, node: u64) -> Result<Vec<String>, StageError> {
        self.bring_up_with(count, node, None).await
    }

    /// Like [`Stage::bring_up`], with peers that treat in-dialog requests as `in_dialog` says.
    pub async fn bring_up_with(
        &mut self,
        count: usize,
        node: u64,
        in_dialog: Option<InDialog>,
    ) -> Result<Vec<String>, StageError> {
        let numbers = self
            .numbers(count, CalleeScript { in_dialog, ..CalleeScript::answer_after_ms(20) })
            .await?;
        let to = self.cluster.sip(node);
        let plans = numbers
            .iter()
            .map(|number| CallerPlan { in_dialog, ..CallerPlan::hold(number.clone(), to) });
        self.place(plans.collect()).await?;
        for agent in [&self.caller, &self.callee] {
            Self::all(agent, &numbers, CALL_LIMIT, "all calls established", Entry::up).await?;
        }
        Ok(numbers)
    }

    /// Sends BYE from the callers and waits until the calls have ended on both sides.
    pub async fn hang_up(&self, numbers: &[String]) -> Result<(), StageError> {
        Self::trigger_each(&self.caller, numbers, Trigger::HangUp, APART).await?;
        self.wait_over(numbers).await
    }

    /// Sends BYE from the callers without waiting.
    pub async fn hang_up_callers(&self, numbers: &[String]) -> Result<(), StageError> {
        Self::trigger_each(&self.caller, numbers, Trigger::HangUp, APART).await
    }

    /// Waits until the calls have ended on both sides.
    pub async fn wait_over(&self, numbers: &[String]) -> Result<(), StageError> {
        for agent in [&self.caller, &self.callee] {
            let over = |entry: &Entry| entry.over;
            Self::all(agent, numbers, END_LIMIT, "all calls ended", over).await?;
        }
        Ok(())
    }

    /// Checks calls that should have been answered.
    pub async fn verify_answered(&self, numbers: Vec<String>) -> Result<Verdict, StageError> {
        self.verify(&Batch::new(numbers, Expect::Answered)).await
    }

    /// Fails unless all these calls were answered, and none was harmed.
    pub async fn expect_unharmed(&self, numbers: Vec<String>) -> Result<(), StageError> {
        let verdict = self.verify_answered(numbers).await?;
        if verdict.clean() { Ok(()) } else { Err(StageError::Harmed(Box::new(verdict))) }
    }

    /// Checks a batch. Waits for the CDRs, because a follower may apply the end of a call
    /// shortly after the parties see it.
    pub async fn verify(&self, batch: &Batch) -> Result<Verdict, StageError> {
        let cdrs = self.cdrs_of(&batch.numbers).await?;
        let downtime: Vec<Downtime> = match batch.kill {
            Some(kill) => vec![Downtime { condition: kill.condition, from: kill.at, until: None }],
            None => {
                let signals = self.cluster.nodes().flat_map(|node| node.downtime());
                signals.chain(self.faults.iter().copied()).collect()
            }
        };
        Ok(reconcile(batch, &self.caller.ledger(), &self.callee.ledger(), &cdrs, &downtime))
    }

    /// Waits up to 5 s for a CDR for each of `numbers`, then returns all CDRs.
    pub async fn cdrs_of(&self, numbers: &[String]) -> Result<Vec<CdrView>, StageError> {
        let deadline = Instant::now() + CDR_LIMIT;
        loop {
            let cdrs = self.cdrs().await?;
            let found: HashSet<&str> = cdrs.iter().map(CdrView::number).collect();
            let complete = numbers.iter().all(|number| found.contains(number.as_str()));
            if complete || Instant::now() >= deadline {
                return Ok(cdrs);
            }
            tokio::time::sleep(CDR_POLL).await;
        }
    }

    /// Returns all CDRs from the first running node.
    pub async fn cdrs(&self) -> Result<Vec<CdrView>, StageError> {
        let admin = self.cluster.any_admin()?;
        Ok(admin.cdrs().await.map_err(crate::cluster::ClusterError::from)?)
    }

    /// Returns the messages that matched no call at either user agent.
    #[must_use]
    pub fn strays(&self) -> Vec<Stray> {
        let strays = |ledger: &Ledger| ledger.strays().to_vec();
        let mut all = strays(&self.caller.ledger());
        all.extend(strays(&self.callee.ledger()));
        all
    }
}
