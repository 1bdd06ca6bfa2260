//! The task that keeps the bans: takes what the shield and operators say, merges what other nodes
//! say, and tells them everything it knows, so that a node that restarts gets it back.
//!
//! Each ban is logged by every node when it learns of it: the line is what fail2ban's filter
//! (`deploy/fail2ban/holdline.conf`) reads, and its form is tested.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip::{GossipBroadcast, NodeTexts, TOPIC_BYTES};
use holdline_guard::TopDimension;
use holdline_guard::{Ban, BanError, BanReason, BanScope, Bans, CidrSet, SourceLimitCause};
use holdline_model::{Cidr, Millis};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::Protection;

/// What the keeper is told.
#[derive(Debug)]
pub(crate) enum BanEvent {
    /// A shield has had enough of a source.
    Offender {
        /// Which.
        source: IpAddr,
        /// Of what.
        cause: SourceLimitCause,
    },
    /// An operator bans a block.
    Add {
        /// Which, until when, from what.
        block: Cidr,
        until: Millis,
        scope: BanScope,
        /// Where the outcome goes.
        reply: oneshot::Sender<Result<Ban, BanError>>,
    },
    /// An operator lifts a ban.
    Remove {
        /// Which.
        block: Cidr,
        /// Where the outcome goes.
        reply: oneshot::Sender<Result<(), BanError>>,
    },
}

/// Runs until `stop` is cancelled.
pub(crate) async fn run(
    protection: Arc<Protection>,
    mut events: mpsc::Receiver<BanEvent>,
    broadcast: GossipBroadcast,
    stop: CancellationToken,
) {
    let mut bans = Bans::clone(&protection.bans.load());
    let mut gossiped = broadcast.remote();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut count = 0_u64;
    // Whom the configuration trusts is never banned: not at the start, and not in the moment after a change.
    let mut known = None;
    let mut follow_config = |bans: &mut Bans| {
        let allow = protection.allow.load_full();
        let is_new = known.as_ref() != Some(&allow);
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
                follow_config(&mut bans) | bans.expire(protection.clock.now())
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
        // Its guesses may come in another's name, as many as he likes: one line in the log is enough.
        BanEvent::Offender { source, .. } if bans.find(now, source).is_some() => false,
        BanEvent::Offender { source, cause } => {
            let block = Cidr::around(source, 64);
            let until = now + protection.config.load().ban_for;
            let ban = ban(protection, now, block, until, BanReason::RateLimit(cause), BanScope::New);
            match bans.add(now, ban) {
                Ok(()) => {
                    log(source, &ban, now);
                    holdline_metrics::bans_created_total(cause.as_str()).increment(1);
                    true
                }
                Err(_) => {
                    holdline_metrics::bans_dropped_total("rejected").increment(1);
                    false
                }
            }
        }
        BanEvent::Add { block, until, scope, reply } => {
            let ban = ban(protection, now, block, until, BanReason::Operator, scope);
            let outcome = bans.add(now, ban).map(|()| ban);
            let done = outcome.is_ok();
            if done {
                log(block.network(), &ban, now);
                holdline_metrics::bans_created_total("operator").increment(1);
            }
            // Whoever asked may have gone; the ban stays.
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

/// Takes what others say; whether anything was new.
pub(super) fn merge(protection: &Protection, bans: &mut Bans, gossiped: &NodeTexts) -> bool {
    let now = protection.clock.now();
    let mut changed = false;
    let texts = gossiped.values().flat_map(|topics| {
        TOPICS.iter().filter_map(|topic| topics.get(*topic)).flat_map(|text| text.lines())
    });
    for line in texts {
        let Some(ban) = read(line) else {
            holdline_metrics::bans_dropped_total("unreadable").increment(1);
            continue;
        };
        if bans.merge(now, ban) {
            changed = true;
            if !ban.lifted {
                log(ban.block.network(), &ban, now);
            }
        }
    }
    changed
}

fn read(line: &str) -> Option<Ban> {
    let (block, rest) = line.split_once(' ')?;
    Ban::from_text(block.parse().ok()?, rest)
}

/// The line that fail2ban's filter reads. `source` is an address, never a block.
pub(super) fn log(source: IpAddr, ban: &Ban, now: Millis) {
    let for_s = ban.until.since(now) / 1000;
    let (block, by, reason) = (ban.block, ban.by, ban.reason);
    tracing::warn!(target: LOG_TARGET, %source, %reason, for_s, %block, %by, event = "ban.added", "banned");
}

fn publish(protection: &Protection, bans: &Bans, broadcast: &GossipBroadcast) {
    let active = bans.active(protection.clock.now()).count();
    holdline_metrics::bans_active().set(f64::from(u32::try_from(active).unwrap_or(u32::MAX)));
    protection.bans.store(Arc::new(bans.clone()));
    for (topic, text) in TOPICS.into_iter().zip(texts(bans)) {
        broadcast.publish(topic, text);
    }
}

/// All bans, in as many texts as there are topics; what has no room is told when there is.
pub(super) fn texts(bans: &Bans) -> Vec<String> {
    let mut texts = vec![String::new(); TOPICS.len()];
    let mut at = 0;
    for ban in bans.all() {
        let line = format!("{} {}\n", ban.block, ban.to_text());
        if texts.get(at).is_some_and(|text| text.len() + line.len() > TOPIC_BYTES) {
            at += 1;
        }
        match texts.get_mut(at) {
            Some(text) => text.push_str(&line),
            None => holdline_metrics::bans_dropped_total("not_shared").increment(1),
        }
    }
    texts
}

fn publish_tops(protection: &Protection, broadcast: &GossipBroadcast) {
    let now_ns = protection.clock.elapsed_ns();
    for (topic, text) in protection.tops.to_gossip(now_ns) {
        broadcast.publish(topic, text);
    }
    for dimension in TopDimension::ALL {
        let list = protection.tops.local(dimension, now_ns, 1);
        let heaviest = list.items.first().map_or(0, |heavy| heavy.count.min(list.total));
        let permille = (heaviest * 1000).checked_div(list.total).unwrap_or(0);
        let share = f64::from(u32::try_from(permille).unwrap_or(0)) / 1000.0;
        holdline_metrics::top_talker_ratio(dimension.as_str()).set(share);
    }
}

/// Where bans are told.
const TOPICS: [&str; 3] = ["bans/0", "bans/1", "bans/2"];

/// How often expiry is looked at; bans that are over do not count meanwhile.
const TICK: Duration = Duration::from_secs(1);

/// Heavy hitters are told once in so many ticks.
const TOPS_EVERY: u64 = 5;

/// Names the log lines about bans, whatever module they come from.
pub(crate) const LOG_TARGET: &str = "holdline::ban";
