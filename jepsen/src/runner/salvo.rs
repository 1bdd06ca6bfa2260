//! The calls that one fault targets. They are set up in every phase before the fault, have requests
//! in flight when it is injected, progress while it lasts, and end after it.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_cluster_tests::ua::{AgentError, Trigger};
use tokio::time::Instant;

use crate::workload::{Calls, Kind};

/// The number of calls per phase.
const CALLS: usize = 6;
/// Time limit for the calls to reach their phases.
const SETUP_LIMIT: Duration = Duration::from_secs(8);

/// The numbers of the targeted calls, by phase.
#[derive(Debug)]
pub(super) struct Salvo<'a> {
    calls: &'a Calls,
    via: (u64, SocketAddr),
    under: u64,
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

impl<'a> Salvo<'a> {
    /// Places calls and waits until they are ringing or answered, as their phase requires.
    ///
    /// # Errors
    /// Fails if they do not get there within [`SETUP_LIMIT`].
    pub(super) async fn load(
        calls: &'a Calls,
        under: u64,
        via: (u64, SocketAddr),
    ) -> anyhow::Result<Self> {
        let place = |kind, count| calls.place(kind, via, count, Some(under));
        let salvo = Self {
            calls,
            via,
            under,
            invite: Vec::new(),
            ringing: place(Kind::RINGING, CALLS).await?,
            answered: place(Kind::ANSWERED, 2 * CALLS).await?,
            bye: place(Kind::BYE, CALLS).await?,
            cancel: place(Kind::CANCEL, CALLS).await?,
        };
        let deadline = Instant::now() + SETUP_LIMIT;
        let ringing: Vec<String> = salvo.ringing.iter().chain(&salvo.cancel).cloned().collect();
        let up: Vec<String> = salvo.answered.iter().chain(&salvo.bye).cloned().collect();
        while !calls.ready(&ringing, &up) {
            anyhow::ensure!(Instant::now() < deadline, "call setup timed out before the fault was injected");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(salvo)
    }

    /// Sends half of the INVITE, BYE and CANCEL requests that race with the fault.
    ///
    /// # Errors
    /// Fails if a user agent has stopped.
    pub(super) async fn fire(&mut self, half: Half) -> Result<(), AgentError> {
        let of = |numbers: &[String]| {
            let (first, second) = numbers.split_at(numbers.len() / 2);
            if half == Half::Before { first.to_vec() } else { second.to_vec() }
        };
        self.invite().await?;
        self.calls.tell_caller(&of(&self.bye), Trigger::HangUp).await?;
        self.calls.tell_caller(&of(&self.cancel), Trigger::Cancel).await
    }

    /// Places, answers and hangs up calls while the fault is active.
    ///
    /// # Errors
    /// Fails if a user agent has stopped.
    pub(super) async fn go_on(&mut self) -> Result<(), AgentError> {
        self.invite().await?;
        self.calls.tell_callee(&self.ringing, Trigger::Answer).await?;
        let (now, _) = self.answered.split_at(CALLS);
        self.calls.tell_caller(now, Trigger::HangUp).await
    }

    /// Hangs up the remaining calls without waiting for them to end.
    ///
    /// # Errors
    /// Fails if a user agent has stopped.
    pub(super) async fn finish(&self) -> Result<(), AgentError> {
        for numbers in [&self.invite, &self.ringing, &self.answered] {
            self.calls.tell_caller(numbers, Trigger::HangUp).await?;
        }
        Ok(())
    }

    async fn invite(&mut self) -> Result<(), AgentError> {
        let placed = self.calls.place(Kind::INVITE, self.via, CALLS / 2, Some(self.under)).await?;
        self.invite.extend(placed);
        Ok(())
    }
}
