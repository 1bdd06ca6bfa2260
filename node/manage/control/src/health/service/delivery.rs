//! The leader's findings about alarm receivers, sinks, consumers and webhooks.

use std::time::Duration;

use holdline_config::SharedConfig;
use holdline_delivery::receivers::feed_name;
use holdline_delivery::{Cursors, DeliveryState, FeedKind, Outbox, Queues};
use holdline_model::alarm::{AlarmScope, Finding};
use holdline_model::delivery::{Queue, QueueId};
use holdline_model::{CdrRetention, CursorKind, Millis};

use crate::health::rules::AlarmKind::{
    ConsumerStalled, ReceiverFailing, SinkFailing, SinkLagging, SinkQuarantine, WebhookDeadLetters,
    WebhookEventsLost, WebhookFailing,
};
use crate::health::rules::Observation;
use crate::health::rules::cdr_copies::LOAD_CDRS;

/// Adds the receivers and sinks whose last attempt failed.
pub(super) fn observe_feeds(
    outbox: &Outbox,
    config: &SharedConfig,
    retention: &CdrRetention,
    seen: &mut Observation,
) {
    let receivers = config.alarms.receivers.iter().map(|receiver| {
        (FeedKind::Receiver, ReceiverFailing, "notifications to receiver", &receiver.name)
    });
    let sinks = config.sinks.iter();
    let sinks = sinks.map(|sink| (FeedKind::Sink, SinkFailing, "CDRs to sink", &sink.name));
    for (feed, alarm, what, name) in receivers.chain(sinks) {
        let mut states = outbox.states(feed);
        let of_alerts = states.remove(&feed_name(name, AlarmScope::Customers));
        let of_alerts = of_alerts.filter(|state| matches!(state, DeliveryState::Failing(_)));
        let cursor = retention.cursor(CursorKind::Sink, name).filter(|_| feed == FeedKind::Sink);
        let awaited = retention.awaited.last();
        let next_step = match cursor.zip(awaited) {
            Some((cursor, awaited)) if cursor.position < awaited.to => LOAD_CDRS,
            _ => {
                "check its address and credentials, and that every node can reach it; delivery is retried"
            }
        };
        match of_alerts.or_else(|| states.remove(name)) {
            Some(DeliveryState::Working) => {}
            Some(DeliveryState::Failing(error)) => seen.found.push(alarm.finding(
                name,
                &format!("cannot deliver {what} {name}: {error}"),
                next_step,
            )),
            Some(DeliveryState::Starting) | None => seen.unknown.push(alarm.matcher(Some(name))),
        }
    }
}

/// Adds the sinks that lag or have quarantined CDRs, and the consumer that delays purging.
pub(super) async fn observe_cursors(
    cursors: &Cursors,
    config: &SharedConfig,
    retention: &CdrRetention,
    now: Millis,
    seen: &mut Observation,
) {
    for sink in &config.sinks {
        let name = &sink.name;
        let max_lag = sink.interval + sink.max_lag;
        let Some(cursor) = retention.cursor(CursorKind::Sink, name) else { continue };
        if let Some(oldest) = cursor.quarantine.ranges.first().map(|range| range.from) {
            let reason = &cursor.quarantine.reason;
            seen.found.push(SinkQuarantine.finding(
                name,
                &format!("sink {name} has quarantined rejected CDRs, starting with {oldest}: {reason}"),
                &format!(
                    "run `holdline sink show {name}`, fix the destination, and run `holdline sink replay {name}`"
                ),
            ));
        }
        match cursors.unread(cursor, 1).await {
            Ok(cdrs) if cursors.lag(&cdrs) <= max_lag => {}
            Ok(_) => seen.found.push(SinkLagging.finding(
                name,
                &format!("sink {name} is more than {} s behind", max_lag.as_secs()),
                "run `holdline sink list`; the CDRs are kept until they are delivered",
            )),
            Err(_) => seen.unknown.push(SinkLagging.matcher(Some(name))),
        }
    }
    let slowest = retention
        .cursors
        .iter()
        .filter(|cursor| cursor.kind == CursorKind::Consumer)
        .min_by_key(|cursor| cursor.position);
    if let Some((cursor, cutoff)) = slowest.zip(retention.cutoff(now))
        && let Ok(cdrs) = cursors.unread(cursor, 1).await
        && cdrs.first().is_some_and(|cdr| cutoff.includes(cdr))
    {
        let name = &cursor.name;
        seen.found.push(ConsumerStalled.finding(
            name,
            &format!("expired CDRs are not purged, because consumer {name} has not committed them"),
            &format!("restart its export, or run `holdline cdr consumer remove {name}`"),
        ));
    }
}

/// Adds the findings about the webhooks that belong to no tenant.
pub(super) async fn observe_webhooks(
    queues: &Queues,
    config: &SharedConfig,
    now: Millis,
    seen: &mut Observation,
) {
    for webhook in config.webhooks.iter().filter(|webhook| webhook.filter.tenant.is_none()) {
        let name = &webhook.filter.name;
        match queues.get(&QueueId::Webhook(name.clone())).await {
            Ok(queue) => seen.found.extend(queue.iter().flat_map(|queue| of_queue(queue, now))),
            Err(_) => {
                let kinds = [WebhookFailing, WebhookDeadLetters, WebhookEventsLost];
                seen.unknown.extend(kinds.map(|kind| kind.matcher(Some(name))));
            }
        }
    }
}

/// Returns the findings about the queue of a webhook, or of a tenant's status callbacks.
pub(super) fn of_queue(queue: &Queue, now: Millis) -> Vec<Finding> {
    let name = queue.id.name();
    let subject = || match &queue.id {
        QueueId::Webhook(_) => name.to_string(),
        QueueId::Callbacks(_) => format!("{name}/callbacks"),
    };
    let what = || match &queue.id {
        QueueId::Webhook(_) => format!("webhook {name}"),
        QueueId::Callbacks(_) => format!("the status callback of tenant {name}"),
    };
    let replay = || match &queue.id {
        QueueId::Webhook(_) => {
            format!("fix the endpoint, then run `holdline webhook replay {name}`")
        }
        QueueId::Callbacks(_) => {
            format!("fix the endpoint, then run `holdline webhook replay --tenant {name}`")
        }
    };
    let mut found = Vec::new();
    if queue.pending.oldest.is_some_and(|since| now - since > Queues::MAX_LAG) {
        let cause = queue.error.as_deref().unwrap_or("it responds too slowly");
        found.push(WebhookFailing.finding(
            &subject(),
            &format!("cannot deliver events to {}: {cause}", what()),
            "check its URL and key, and that every node can reach it; delivery is retried",
        ));
    }
    if queue.dead.len > 0 {
        let cause = format!("{} has events that are no longer retried", what());
        found.push(WebhookDeadLetters.finding(&subject(), &cause, &replay()));
    }
    if queue.lost_at.is_some_and(|at| now - at < REPORT_LOSS_FOR) {
        let cause = format!("events for {} were removed without being delivered", what());
        found.push(WebhookEventsLost.finding(&subject(), &cause, &replay()));
    }
    found
}

const REPORT_LOSS_FOR: Duration = Duration::from_secs(3_600);
