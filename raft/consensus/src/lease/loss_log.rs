//! Logs when this node loses and regains its lease. It only reads the lease.

use std::time::{Duration, Instant};

use tracing::{info, warn};

use crate::lease::{Evidence, Lease};
use crate::wire::Impairment;
use crate::{clock, millis};

/// The lease as the renewal loop last saw it.
pub(super) struct LossLog {
    lease: Lease,
    evidence: Evidence,
    /// The duration of a full lease.
    duration: Duration,
    /// The expiry, if the lease was valid at the last check.
    valid_until: Option<Instant>,
    /// When the lease ended, if that was logged and it has not returned.
    lost_at: Option<Instant>,
    /// What limited the last renewal, or `None` if the leader granted it.
    obstacle: Option<&'static str>,
}

impl LossLog {
    pub(super) fn new(lease: Lease, evidence: Evidence, duration: Duration) -> Self {
        Self { lease, evidence, duration, valid_until: None, lost_at: None, obstacle: None }
    }

    /// Records the outcome of a renewal, and checks the lease.
    pub(super) fn attempted(&mut self, obstacle: Option<&'static str>) {
        // If a grant ends a gap, the failure before it caused that gap.
        self.obstacle = obstacle.or(self.obstacle);
        self.check();
        self.obstacle = obstacle;
    }

    /// Logs any change since the previous check.
    pub(super) fn check(&mut self) {
        let now = clock::now();
        let is_valid = self.lease.is_valid(now);
        // The previous expiry also reveals a gap that a new grant has already ended.
        if let Some(end) = self.valid_until.filter(|end| !is_valid || now >= *end)
            && let Some(reason) = self.reason(now, end)
        {
            warn!(
                event = "lease.lost",
                reason, "this node lost its lease and cannot serve calls until it is renewed"
            );
            self.lost_at = Some(end.min(now));
        }
        if is_valid && let Some(lost_at) = self.lost_at.take() {
            let after_ms = millis::whole(now.saturating_duration_since(lost_at));
            info!(event = "lease.regained", after_ms, "this node holds a lease again");
        }
        self.valid_until = self.lease.valid_until().filter(|_| is_valid);
    }

    /// Returns why the lease that was to last until `end` was lost, or `None` if the node gave it
    /// up and has logged `node.unhealthy`.
    fn reason(&self, now: Instant, end: Instant) -> Option<&'static str> {
        let granted = end.checked_sub(self.duration).unwrap_or(end);
        let is_late = self.evidence.stalls(granted, now).total >= self.duration / 3;
        Some(match self.lease.declined() {
            Some(Impairment::InterfaceDown | Impairment::ConfigUnreadable) => return None,
            _ if now < end => "the machine was paused, or its clock was stepped",
            _ if is_late => "the renewal ran late: the process was paused or short of CPU",
            Some(Impairment::DiskStalled) => "this node's disk has stalled",
            Some(Impairment::LoopStalled) => "a loop that serves calls has stalled",
            _ => self.obstacle.unwrap_or("the leader's grant was too short or arrived too late"),
        })
    }
}
