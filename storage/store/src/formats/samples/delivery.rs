//! Samples of webhook deliveries.

use holdline_model::delivery::*;
use holdline_model::event::{Event, EventBody, EventId, EventType};
use holdline_model::program::{Dialect, Endpoint, HttpMethod};
use holdline_model::{Command, Millis};

pub(super) fn filters() -> Vec<WebhookFilter> {
    vec![WebhookFilter {
        name: "w".into(),
        tenant: Some("t".into()),
        events: EventType::ALL.into(),
    }]
}

pub(crate) fn records() -> (WebhookTable, Queue, Delivery) {
    let queue = Queue {
        pending: Extent { first: 3, next: 9, len: 2, oldest: Some(Millis(5)) },
        error: Some("e".to_owned()),
        lost_at: Some(Millis(6)),
        ..Queue::new(QueueId::Callbacks("t".into()), 2)
    };
    let endpoint = Endpoint { url: "https://h/".to_owned(), method: HttpMethod::Get };
    let body = EventBody::TrunkUp("a".into());
    let delivery = Delivery {
        number: 3,
        since: Millis(5),
        has_overflowed: true,
        callback: Some(Callback { endpoint, dialect: Dialect::Twilio, sequence: 1 }),
        event: Event { id: EventId::default(), at: Millis(4), tenant: None, body },
    };
    (WebhookTable { filters: filters(), first_number: 2 }, queue, delivery)
}

pub(super) fn commands() -> [(&'static str, Command); 4] {
    let error = Some("e".to_owned());
    [
        ("acknowledge_deliveries", DeliveryChange::Acknowledge { numbers: vec![3, 4], error }),
        ("expire_deliveries", DeliveryChange::Expire),
        ("replay_dead_letters", DeliveryChange::Replay { first: 1, last: 2 }),
        ("delete_dead_letters", DeliveryChange::Delete { first: 1, last: 2 }),
    ]
    .map(|(name, change)| {
        let command =
            DeliveryCommand { queue: QueueId::Webhook("w".into()), change, at: Millis(7) };
        (name, Command::Delivery(Box::new(command)))
    })
}
