//! The leader's findings about alarm receivers, sinks, consumers and webhooks.

use std::time::Duration;

use holdline_config::SharedConfig;
use holdline_delivery::{Cursors, DeliveryState, FeedKind, Outbox, Queues};
use holdline_model::delivery::QueueId;
use holdline_model::{CdrRetention, CursorKind, Millis};

use crate::health::AlarmKind::{
    ConsumerStalled, ReceiverFailing, SinkFailing, SinkLagging, SinkQuarantine, WebhookDeadLetters,
    WebhookEventsLost, WebhookFailing,
};
use crate::health::Observation;

/// Adds the receivers and sinks whose last attempt failed.
pub(super) fn observe_feeds(outbox: &Outbox, config: &SharedConfig, seen: &mut Observation) {
    let receivers = config.alarms.receivers.iter().map(|receiver| {
        (FeedKind::Receiver, ReceiverFailing, "notifications to receiver", &receiver.name)
    });
    let sinks = config.sinks.iter();
    let sinks = sinks.map(|sink| (FeedKind::Sink, SinkFailing, "CDRs to sink", &sink.name));
    for (feed, alarm, what, name) in receivers.chain(sinks) {
        match outbox.states(feed).remove(name) {
            Some(DeliveryState::Working) => {}
            Some(DeliveryState::Failing(error)) => seen.found.push(alarm.finding(
                name,
                &format!("cannot deliver {what} {name}: {error}"),
                "check its address and credentials, and that every node can reach it; delivery is retried",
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

/// Adds the findings about configured webhooks. A tenant's broken callback URL is not a problem of
/// the cluster.
pub(super) async fn observe_webhooks(
    queues: &Queues,
    config: &SharedConfig,
    now: Millis,
    seen: &mut Observation,
) {
    for webhook in &config.webhooks {
        let name = &webhook.filter.name;
        let Ok(queue) = queues.get(&QueueId::Webhook(name.clone())).await else {
            let kinds = [WebhookFailing, WebhookDeadLetters, WebhookEventsLost];
            seen.unknown.extend(kinds.map(|kind| kind.matcher(Some(name))));
            continue;
        };
        let Some(queue) = queue else { continue };
        if queues.lag(&queue) > Queues::MAX_LAG {
            let cause = queue.error.as_deref().unwrap_or("it responds too slowly");
            seen.found.push(WebhookFailing.finding(
                name,
                &format!("cannot deliver events to webhook {name}: {cause}"),
                "check its URL and key, and that every node can reach it; delivery is retried",
            ));
        }
        let replay = format!("fix the endpoint, then run `holdline webhook replay {name}`");
        if queue.dead.len > 0 {
            let cause = format!("webhook {name} has events that are no longer retried");
            seen.found.push(WebhookDeadLetters.finding(name, &cause, &replay));
        }
        if queue.lost_at.is_some_and(|at| now - at < REPORT_LOSS_FOR) {
            let cause = format!("events for webhook {name} were removed without being delivered");
            seen.found.push(WebhookEventsLost.finding(name, &cause, &replay));
        }
    }
}

const REPORT_LOSS_FOR: Duration = Duration::from_secs(3_600);
