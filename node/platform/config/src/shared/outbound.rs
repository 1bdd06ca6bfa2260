//! `[outbound]`: the pause of everything that the cluster sends on its own initiative.

use crate::reader::{Table, keys, ty};

pub(super) fn read(table: &Table<'_>) -> Option<bool> {
    keys! { table:
        /// Sends no SIP request, and nothing to sinks, webhooks, alarm receivers, applications, trace
        /// collectors or the bucket of recordings. Undelivered CDRs and events wait. `holdline snapshot
        /// restore` sets it if the cluster gets another name.
        paused: ty::boolean(), or(false);
    }
    Some(paused)
}
