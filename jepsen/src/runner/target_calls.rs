//! The calls that one fault targets. They are set up in every phase before the fault, have requests
//! in flight when it is injected, progress while it lasts, and end after it.

use std::time::Duration;

use holdline_cluster_tests::ua::{AgentError, Trigger};
use tokio::time::Instant;

use crate::workload::{Calls, Ingress, Kind};
use crate::world::Stuck;

/// The number of calls per phase.
const CALLS: usize = 6;
/// Time limit for the calls to reach their phases.
const SETUP_LIMIT: Duration = Duration::from_secs(15);
/// The interval between two calls. A burst would start overload control in an unoptimized node.
const SETUP_APART: Duration = Duration::from_millis(20);
/// The same for calls that replace rejected ones. With the background calls, this stays below the
/// 10 CPS that overload control always admits, so that it can end.
const RETRY_APART: Duration = Duration::from_millis(200);

/// The numbers of the targeted calls, by phase.
#[derive(Debug)]
pub(super) struct TargetCalls<'a> {
    calls: &'a Calls,
    via: Ingress,
    fault_id: u64,
    invite: Vec<String>,
    ringing: Vec<String>,
    answered: Vec<String>,
    bye: Vec<String>,
    cancel: Vec<String>,
}

/// Selects half of the requests that race with the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Half {
    /// Sent just before the fault.
    Before,
    /// Sent just after the fault is injected.
    After,
}

impl<'a> TargetCalls<'a> {
    /// Places calls and waits until they are ringing or answered, as their phase requires.
    ///
    /// # Errors
    /// Fails if they do not get there within [`SETUP_LIMIT`].
    pub(super) async fn set_up(
        calls: &'a Calls,
        fault_id: u64,
        via: Ingress,
    ) -> anyhow::Result<Self> {
        let place = async |kind, count: usize| {
            let mut numbers = Vec::new();
            for _ in 0..count {
                numbers.extend(calls.place(kind, via, 1, Some(fault_id)).await?);
                tokio::time::sleep(SETUP_APART).await;
            }
            Ok::<_, AgentError>(numbers)
        };
        let mut target_calls = Self {
            calls,
            via,
            fault_id,
            invite: Vec::new(),
            ringing: place(Kind::RINGING, CALLS).await?,
            answered: place(Kind::ANSWERED, 2 * CALLS).await?,
            bye: place(Kind::BYE, CALLS).await?,
            cancel: place(Kind::CANCEL, CALLS).await?,
        };
        let deadline = Instant::now() + SETUP_LIMIT;
        while !target_calls.are_ready() {
            anyhow::ensure!(
                Instant::now() < deadline,
                Stuck(format!(
                    "calls were not set up within {SETUP_LIMIT:?}, before fault {fault_id}"
                ))
            );
            let is_retrying = target_calls.replace_rejected().await?;
            tokio::time::sleep(if is_retrying { RETRY_APART } else { SETUP_APART }).await;
        }
        Ok(target_calls)
    }

    fn are_ready(&self) -> bool {
        self.calls.ready(&self.ringing, &self.answered) && self.calls.ready(&self.cancel, &self.bye)
    }

    /// Replaces one call that got 503, as it may after a slow fault. Returns whether there was one.
    async fn replace_rejected(&mut self) -> Result<bool, AgentError> {
        for (kind, numbers) in [
            (Kind::RINGING, &mut self.ringing),
            (Kind::ANSWERED, &mut self.answered),
            (Kind::BYE, &mut self.bye),
            (Kind::CANCEL, &mut self.cancel),
        ] {
            if let Some(number) = numbers.iter_mut().find(|number| self.calls.is_rejected(number)) {
                *number = self.calls.place(kind, self.via, 1, Some(self.fault_id)).await?.concat();
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Sends half of the INVITE, BYE and CANCEL requests that race with the fault.
    ///
    /// # Errors
    /// Fails if a user agent has stopped.
    pub(super) async fn send_racing(&mut self, half: Half) -> Result<(), AgentError> {
        let of = |numbers: &[String]| {
            let (first, second) = numbers.split_at(numbers.len() / 2);
            if half == Half::Before { first.to_vec() } else { second.to_vec() }
        };
        self.invite().await?;
        self.calls.trigger_caller(&of(&self.bye), Trigger::HangUp).await?;
        self.calls.trigger_caller(&of(&self.cancel), Trigger::Cancel).await
    }

    /// Places, answers and hangs up calls while the fault is active.
    ///
    /// # Errors
    /// Fails if a user agent has stopped.
    pub(super) async fn proceed(&mut self) -> Result<(), AgentError> {
        self.invite().await?;
        self.answer().await?;
        let (now, _) = self.answered.split_at(CALLS);
        self.calls.trigger_caller(now, Trigger::HangUp).await
    }

    /// Answers the calls that still ring.
    ///
    /// # Errors
    /// Fails if a user agent has stopped.
    pub(super) async fn answer(&self) -> Result<(), AgentError> {
        self.calls.trigger_callee(&self.ringing, Trigger::Answer).await
    }

    /// Hangs up the remaining calls without waiting for them to end.
    ///
    /// # Errors
    /// Fails if a user agent has stopped.
    pub(super) async fn finish(&self) -> Result<(), AgentError> {
        for numbers in [&self.invite, &self.ringing, &self.answered] {
            self.calls.trigger_caller(numbers, Trigger::HangUp).await?;
        }
        Ok(())
    }

    async fn invite(&mut self) -> Result<(), AgentError> {
        let placed =
            self.calls.place(Kind::INVITE, self.via, CALLS / 2, Some(self.fault_id)).await?;
        self.invite.extend(placed);
        Ok(())
    }
}
