//! The task that maintains the ban list. It takes bans from the per-source rate limiter and from
//! operators, merges those of other nodes, and gossips the whole list so that a restarted node
//! recovers it. Manual bans are also committed, and come back from the replicated state when no node
//! remembers them.
//!
//! Every node logs each ban when it learns of it. The fail2ban filter
//! (`deploy/fail2ban/holdline.conf`) matches that line, so its format is tested.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip::{GossipBroadcast, NodeTexts, TOPIC_BYTES};
use holdline_guard::{Ban, BanError, BanReason, BanScope, Bans, CidrSet};
use holdline_model::ban::{ManualBan, ManualBans};
use holdline_model::{Cidr, Millis};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{BanEvent, Protection};

/// Runs until `stop` is cancelled. `committed` reads the replicated state.
pub(crate) async fn run(
    protection: Arc<Protection>,
    mut events: mpsc::Receiver<BanEvent>,
    broadcast: GossipBroadcast,
    committed: impl Fn() -> ManualBans,
    stop: CancellationToken,
) {
    let mut bans = Bans::clone(&protection.bans.load());
    let mut gossiped = broadcast.remote();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut count = 0_u64;
    // A trusted source must never be banned, so the allow list is refreshed before every change.
    let mut known: Option<Arc<CidrSet>> = None;
    let mut follow_config = |bans: &mut Bans| {
        let allow = protection.allow.load_full();
        let is_new = known.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &allow));
        if is_new {
            bans.allow(CidrSet::clone(known.insert(allow)));
        }
        is_new
    };
    loop {
        let changed = tokio::select! {
            () = stop.cancelled() => return,
            Some(event) = events.recv() => follow_config(&mut bans) | handle(&protection, &mut bans, event),
            Ok(()) = gossiped.changed() => {
                let texts = Arc::clone(&gossiped.borrow_and_update());
                follow_config(&mut bans) | merge(&protection, &mut bans, &texts)
            }
            _ = ticks.tick() => {
                if count.is_multiple_of(TOPS_EVERY) {
                    publish_tops(&protection, &broadcast);
                }
                count += 1;
                let now = protection.clock.now();
                follow_config(&mut bans) | bans.expire(now) | restore(now, &mut bans, committed())
            }
        };
        if changed {
            publish(&protection, &bans, &broadcast);
        }
    }
}

fn handle(protection: &Protection, bans: &mut Bans, event: BanEvent) -> bool {
    let now = protection.clock.now();
    match event {
        // An attacker can keep offending after the ban, and one log line is enough.
        BanEvent::Offender { source, .. } if bans.find(now, source).is_some() => false,
        BanEvent::Offender { source, cause } => {
            let block = Cidr::around(source, 64);
            let until = now + protection.config.load().ban_for;
            let ban =
                ban(protection, now, block, until, BanReason::RateLimit(cause), BanScope::New);
            match bans.add(now, ban) {
                Ok(()) => {
                    log(source, &ban, now);
                    true
                }
                Err(BanError::Full { .. }) => {
                    holdline_metrics::queue_overflows_total("bans").increment(1);
                    false
                }
                Err(_) => false,
            }
        }
        BanEvent::Add { block, until, scope, reply } => {
            let ban = ban(protection, now, block, until, BanReason::Operator, scope);
            let outcome = bans.add(now, ban).map(|()| ban);
            let done = outcome.is_ok();
            if done {
                log(block.network(), &ban, now);
            }
            // The ban stands even if the client has disconnected.
            let _or_gone = reply.send(outcome);
            done
        }
        BanEvent::Remove { block, reply } => {
            let outcome = bans.remove(now, protection.me, block);
            let done = outcome.is_ok();
            if done {
                tracing::info!(target: LOG_TARGET, %block, event = "ban.lifted", "ban lifted");
            }
            let _or_gone = reply.send(outcome);
            done
        }
    }
}

const fn ban(
    protection: &Protection,
    at: Millis,
    block: Cidr,
    until: Millis,
    reason: BanReason,
    scope: BanScope,
) -> Ban {
    Ban { block, until, at, by: protection.me, reason, scope, lifted: false }
}

/// Merges the bans that other nodes have gossiped. Returns whether anything changed.
pub(crate) fn merge(protection: &Protection, bans: &mut Bans, gossiped: &NodeTexts) -> bool {
    let now = protection.clock.now();
    let mut changed = false;
    let texts = gossiped.values().flat_map(|topics| {
        TOPICS.iter().filter_map(|topic| topics.get(*topic)).flat_map(|text| text.lines())
    });
    for line in texts {
        let Some(ban) = read(line) else {
            holdline_metrics::gossip_dropped_total("malformed").increment(1);
            continue;
        };
        changed |= adopt(now, bans, ban);
    }
    changed
}

/// Merges the committed bans. Returns whether anything changed.
fn restore(now: Millis, bans: &mut Bans, stored: ManualBans) -> bool {
    let mut changed = false;
    for ManualBan { block, until, at, by, drops_all, is_lifted } in stored.bans {
        let scope = if drops_all { BanScope::All } else { BanScope::New };
        let reason = BanReason::Operator;
        changed |= adopt(now, bans, Ban { block, until, at, by, reason, scope, lifted: is_lifted });
    }
    changed
}

/// Returns a ban as it is committed.
#[must_use]
pub fn stored(ban: &Ban) -> ManualBan {
    let &Ban { block, until, at, by, scope, lifted, .. } = ban;
    ManualBan { block, until, at, by, drops_all: scope == BanScope::All, is_lifted: lifted }
}

/// Merges a ban that was made elsewhere or earlier. Returns whether it is new.
fn adopt(now: Millis, bans: &mut Bans, ban: Ban) -> bool {
    let is_new = bans.merge(now, ban);
    if is_new && !ban.lifted {
        log(ban.block.network(), &ban, now);
    }
    is_new
}

fn read(line: &str) -> Option<Ban> {
    let (block, rest) = line.split_once(' ')?;
    Ban::from_text(block.parse().ok()?, rest)
}

/// Logs the line that the fail2ban filter matches. `source` is an address, never a prefix.
pub(crate) fn log(source: IpAddr, ban: &Ban, now: Millis) {
    let for_s = ban.until.since(now) / 1000;
    let block = ban.block;
    let by = ban.by;
    let reason = ban.reason;
    // Logged outside any span, because a span would precede the target that fail2ban matches.
    tracing::warn!(
        target: LOG_TARGET, parent: None,
        %source, %reason, for_s, %block, %by, event = "ban.added", "banned"
    );
}

fn publish(protection: &Protection, bans: &Bans, broadcast: &GossipBroadcast) {
    let active = bans.active(protection.clock.now()).count();
    holdline_metrics::bans_active().set(f64::from(u32::try_from(active).unwrap_or(u32::MAX)));
    protection.bans.store(Arc::new(bans.clone()));
    for (topic, text) in TOPICS.into_iter().zip(texts(bans)) {
        broadcast.publish(topic, text);
    }
}

/// Encodes the bans as one text per gossip topic. Bans that do not fit are published once there is
/// space.
pub(crate) fn texts(bans: &Bans) -> Vec<String> {
    let mut texts = vec![String::new(); TOPICS.len()];
    let mut at = 0;
    for ban in bans.all() {
        let line = format!("{} {}\n", ban.block, ban.to_text());
        if texts.get(at).is_some_and(|text| text.len() + line.len() > TOPIC_BYTES) {
            at += 1;
        }
        match texts.get_mut(at) {
            Some(text) => text.push_str(&line),
            None => holdline_metrics::queue_overflows_total("ban_gossip").increment(1),
        }
    }
    texts
}

fn publish_tops(protection: &Protection, broadcast: &GossipBroadcast) {
    let now_ns = protection.clock.elapsed_ns();
    for (topic, text) in protection.tops.to_gossip(now_ns) {
        broadcast.publish(topic, text);
    }
}

/// The gossip topics that carry bans.
const TOPICS: [&str; 3] = ["bans/0", "bans/1", "bans/2"];

/// How often expired bans are removed. An expired ban has no effect in the meantime.
const TICK: Duration = Duration::from_secs(1);

/// The number of ticks between publications of the top talkers.
const TOPS_EVERY: u64 = 5;

/// The log target of all lines about bans.
pub(crate) const LOG_TARGET: &str = "holdline::ban";
