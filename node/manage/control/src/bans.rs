//! Commits the manual bans that were made while the cluster had no quorum. They are in effect from the
//! start, and gossip keeps them until then.

use std::sync::Arc;
use std::time::Duration;

use holdline_guard::BanReason;
use holdline_model::ban::ManualBans;
use holdline_model::{Command, Format};
use holdline_protect::{Protection, ban_sync};
use holdline_runtime::Replica;

const ROUND: Duration = Duration::from_secs(1);

/// Runs on every node, and acts on the leader.
pub(crate) async fn run(replica: Replica, protection: Arc<Protection>) {
    loop {
        tokio::time::sleep(ROUND).await;
        let leads = replica.raft.leadership().borrow().is_me;
        if !leads || replica.state.format() < Format::V2 {
            continue;
        }
        let bans = protection.bans.load_full();
        let manual: Vec<_> = bans
            .all()
            .filter(|ban| ban.reason == BanReason::Operator)
            .map(ban_sync::stored)
            .collect();
        if manual.is_empty() {
            continue;
        }
        let Ok(mut stored) = replica.singleton::<ManualBans>().await else { continue };
        for ban in manual {
            if stored.bans.contains(&ban) {
                continue;
            }
            stored.put(ban);
            let is_missing = stored.bans.contains(&ban);
            if is_missing && replica.committed(&Command::Ban(Box::new(ban))).await.is_err() {
                break;
            }
        }
    }
}
