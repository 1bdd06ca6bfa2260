//! One failover scenario: brings calls to a phase, kills their owner and completes the calls.

use std::time::Duration;

use super::error::StageError;
use super::phase::StagePhase;
use super::setting::{Progress, Stage, Victim};
use crate::reconcile::{Batch, Kill};
use crate::ua::{CalleeScript, CallerPlan, Entry, Kind, Trigger, UaMethod, Way, When};

/// Timeout for calls to reach the phase.
const SETUP_LIMIT: Duration = Duration::from_secs(20);
/// Timeout for calls to recover after the kill. It exceeds 64 × T1, so that all retransmissions
/// have been sent.
const RECOVERY_LIMIT: Duration = Duration::from_secs(35);
/// How long a node without quorum is observed. It must send nothing in that time.
const SILENCE: Duration = Duration::from_millis(250);
/// The period over which the BYEs are spread.
const HANG_UP_SPREAD: Duration = Duration::from_millis(1000);
/// Delay between the two halves of the in-flight requests. At the kill, the owner is processing the
/// first half and receiving the second.
const FLIGHT: Duration = Duration::from_millis(4);

const TRYING: Kind = Kind::Response(100, UaMethod::Invite);
const OK: Kind = Kind::Response(200, UaMethod::Invite);

/// One failover scenario.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    pub phase: StagePhase,
    pub victim: Victim,
    pub calls: usize,
}

impl Scene {
    /// Runs the scenario and returns the killed node and the batch to pass to
    /// [`crate::reconcile::reconcile`]. The node stays down until [`Scene::bring_back`].
    ///
    /// # Errors
    /// If calls do not reach the phase or do not finish in time, or a process fails.
    pub async fn play(
        self,
        stage: &mut Stage,
        progress: &mut impl Progress,
    ) -> Result<(u64, Batch), StageError> {
        let victim = stage.choose(self.victim).await?;
        let numbers = stage.numbers(self.calls, self.script()).await?;
        progress.step(&format!("placing {} calls through node {victim}", self.calls));
        let mut batch = Batch::new(numbers, self.phase.expect());
        let kill = if self.phase == StagePhase::Received {
            self.cut_off_and_kill(stage, victim, &mut batch, progress).await?
        } else {
            self.place(stage, victim, &batch.numbers).await?;
            self.reach(stage, &batch.numbers).await?;
            progress.step(&format!("killing node {victim}"));
            self.kill(stage, victim, &batch.numbers).await?
        };
        batch.kill = Some(kill);
        progress.step("completing the calls");
        self.complete_calls(stage, &batch.numbers, kill).await?;
        Ok((victim, batch))
    }

    /// Restarts the killed node and waits up to 30 s for its slots and address to fail back.
    pub async fn bring_back(stage: &mut Stage, victim: u64) -> Result<(), StageError> {
        stage.cluster.restart(victim)?;
        Ok(stage.cluster.wait_healthy(Duration::from_secs(30)).await?)
    }

    fn script(self) -> CalleeScript {
        match self.phase {
            StagePhase::Committed => CalleeScript::wait(),
            StagePhase::Ringing | StagePhase::Canceling => CalleeScript::ring_only(),
            StagePhase::Received
            | StagePhase::Answered
            | StagePhase::Talking
            | StagePhase::HangingUp => CalleeScript::answer_after_ms(50),
        }
    }

    async fn place(self, stage: &Stage, victim: u64, numbers: &[String]) -> Result<(), StageError> {
        let to = stage.cluster.sip(victim);
        let ack = if self.phase == StagePhase::Answered { When::OnTrigger } else { When::AT_ONCE };
        let plan = |number: &String| CallerPlan { ack, ..CallerPlan::hold(number.clone(), to) };
        stage.place(numbers.iter().map(plan).collect()).await
    }

    /// Waits until all calls are in the phase.
    async fn reach(self, stage: &Stage, numbers: &[String]) -> Result<(), StageError> {
        let (what, met): (_, fn(&Entry) -> bool) = match self.phase {
            StagePhase::Received | StagePhase::Committed => {
                ("100 for every call", |call| call.received(TRYING).is_some())
            }
            StagePhase::Ringing | StagePhase::Canceling => ("ringing for every call", Entry::rang),
            StagePhase::Answered => ("200 for every call", |call| call.received(OK).is_some()),
            StagePhase::Talking | StagePhase::HangingUp => ("all calls established", Entry::up),
        };
        Stage::all(&stage.caller, numbers, SETUP_LIMIT, what, met).await?;
        if matches!(self.phase, StagePhase::Talking | StagePhase::HangingUp) {
            Stage::all(&stage.callee, numbers, SETUP_LIMIT, what, Entry::up).await?;
        }
        Ok(())
    }

    /// Sends the INVITEs to the victim while the other nodes are paused, so that it cannot commit
    /// them, then kills it.
    async fn cut_off_and_kill(
        self,
        stage: &mut Stage,
        victim: u64,
        batch: &mut Batch,
        progress: &mut impl Progress,
    ) -> Result<Kill, StageError> {
        let others: Vec<u64> = stage.cluster.running().filter(|id| *id != victim).collect();
        for id in &others {
            stage.cluster.node(*id)?.pause().await.map_err(crate::cluster::ClusterError::from)?;
        }
        self.place(stage, victim, &batch.numbers).await?;
        tokio::time::sleep(SILENCE).await;
        stage.caller.sync().await?;
        stage.callee.sync().await?;
        batch.spoke_too_soon = calls_with_messages(stage, &batch.numbers);
        progress.step(&format!("killing node {victim}"));
        let kill = stage.kill(victim).await?;
        for id in &others {
            stage.cluster.node(*id)?.resume().map_err(crate::cluster::ClusterError::from)?;
        }
        Ok(kill)
    }

    async fn kill(
        self,
        stage: &mut Stage,
        victim: u64,
        numbers: &[String],
    ) -> Result<Kill, StageError> {
        let trigger = match self.phase {
            StagePhase::HangingUp => Trigger::HangUp,
            StagePhase::Canceling => Trigger::Cancel,
            StagePhase::Received
            | StagePhase::Committed
            | StagePhase::Ringing
            | StagePhase::Answered
            | StagePhase::Talking => return stage.kill(victim).await,
        };
        let (first, second) = numbers.split_at(numbers.len() / 2);
        Stage::trigger_all(&stage.caller, first, trigger).await?;
        tokio::time::sleep(FLIGHT).await;
        Stage::trigger_all(&stage.caller, second, trigger).await?;
        stage.kill(victim).await
    }

    /// Drives both parties from the kill to the end of every call.
    async fn complete_calls(
        self,
        stage: &Stage,
        numbers: &[String],
        kill: Kill,
    ) -> Result<(), StageError> {
        let caller = &stage.caller;
        let callee = &stage.callee;
        match self.phase {
            StagePhase::Committed => {
                Stage::trigger_all(callee, numbers, Trigger::Ring).await?;
                Stage::trigger_all(callee, numbers, Trigger::Answer).await?;
            }
            StagePhase::Ringing => Stage::trigger_all(callee, numbers, Trigger::Answer).await?,
            StagePhase::Answered => {
                Stage::trigger_all(caller, numbers, Trigger::Ack).await?;
                // The ACK went to the dead node, so its successor must retransmit the 200.
                let retransmitted = |call: &Entry| call.response_after(kill.silent_from).is_some();
                let what = "a retransmitted 200 for every call";
                Stage::all(caller, numbers, RECOVERY_LIMIT, what, retransmitted).await?;
            }
            StagePhase::Received
            | StagePhase::Talking
            | StagePhase::HangingUp
            | StagePhase::Canceling => {}
        }
        if !matches!(self.phase, StagePhase::HangingUp | StagePhase::Canceling) {
            if self.phase != StagePhase::Talking {
                let what = "all calls established";
                for agent in [caller, callee] {
                    Stage::all(agent, numbers, RECOVERY_LIMIT, what, Entry::up).await?;
                }
            }
            let count = u32::try_from(numbers.len()).unwrap_or(u32::MAX).max(1);
            let apart = HANG_UP_SPREAD / count;
            Stage::trigger_each(caller, numbers, Trigger::HangUp, apart).await?;
        }
        for agent in [caller, callee] {
            let over = |call: &Entry| call.over;
            Stage::all(agent, numbers, RECOVERY_LIMIT, "all calls ended", over).await?;
        }
        Ok(())
    }
}

/// Returns the calls for which either party has received any message.
fn calls_with_messages(stage: &Stage, numbers: &[String]) -> Vec<String> {
    let caller = stage.caller.ledger();
    let callee = stage.callee.ledger();
    let received = |number: &&String| {
        let answered = |call: &Entry| call.events.iter().any(|event| event.way == Way::Received);
        caller.call(number).is_some_and(answered) || callee.call(number).is_some()
    };
    numbers.iter().filter(received).cloned().collect()
}
