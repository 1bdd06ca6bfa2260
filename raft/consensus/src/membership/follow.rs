//! Sends a membership change to the leader, from any node.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::handle::RaftHandle;
use crate::network::peers::Lane;
use crate::wire::{ChangeError, ChangedMembership, MemberChange};

impl RaftHandle {
    /// Changes the membership through the leader. If `abandoned` is cancelled, a change that has not
    /// started yet is dropped; one that has started runs to completion. Not cancel-safe.
    ///
    /// # Errors
    /// See [`ChangeError`]. Nothing was changed, unless the error is [`ChangeError::Undecided`].
    pub async fn change_members(
        &self,
        change: MemberChange,
        abandoned: &CancellationToken,
    ) -> Result<ChangedMembership, ChangeError> {
        let deadline = clock::now() + CHANGE_TIMEOUT;
        let mut leadership = self.shared.leadership.clone();
        loop {
            let seen = leadership.borrow_and_update().clone();
            let left = deadline.saturating_duration_since(clock::now());
            let outcome = match seen.leader {
                _ if seen.is_me => self.lead().change(change.clone(), abandoned).await,
                Some((leader, address)) => {
                    let message = self.shared.peers.envelope(leader, change.clone());
                    let mut client = self.shared.peers.client(&address, Lane::Log);
                    // Dropping the request tells the leader that the caller has gone. It still
                    // finishes a change that it has started.
                    let pending = tokio::time::timeout(left, client.members(message));
                    let response = tokio::select! {
                        response = pending => response,
                        () = abandoned.cancelled() => return Err(ChangeError::Undecided),
                    };
                    match response {
                        Ok(Ok(response)) => response.into_inner(),
                        Ok(Err(status)) => {
                            tracing::debug!(%leader, %status, "failed to send a membership change to the leader");
                            Err(ChangeError::NotLeader)
                        }
                        Err(_) => Err(ChangeError::Undecided),
                    }
                }
                None => Err(ChangeError::NotLeader),
            };
            let is_over = clock::now() >= deadline || abandoned.is_cancelled();
            if outcome != Err(ChangeError::NotLeader) || is_over {
                return outcome;
            }
            // Wait for a new leader, but only briefly, because the same leader may be worth
            // retrying. A node that is stopping learns of none.
            if let Ok(Err(_)) = tokio::time::timeout(PAUSE, leadership.changed()).await {
                return outcome;
            }
        }
    }
}

/// The timeout for a change, including slot moves and a leadership transfer.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
