//! The queues of webhooks and status callbacks.

use std::assert_matches;

use holdline_model::delivery::{
    Delivery, DeliveryChange, DeliveryCommand, KEEP_DEAD_LETTERS, KEEP_EMPTY_QUEUE, List,
    MAX_PER_COMMAND, Queue, QueueId, RETRY_FOR, TenantShare, WebhookFilter,
};
use holdline_model::event::{CallEvent, Event, EventBody, EventId, EventType};
use holdline_model::program::{
    CallEventKind, CallStatus, Dialect, Endpoint, HttpMethod, Instructions, Origin, Program,
    StatusCallback,
};
use holdline_model::{Script, SetConfig, State as _};

use super::*;
use crate::deliveries::{enqueue, wants};

const START: Millis = Millis(1_000);

fn crm() -> QueueId {
    QueueId::Webhook("crm".into())
}

fn filter(name: &str, tenant: Option<&str>, events: &[EventType]) -> WebhookFilter {
    WebhookFilter { name: name.into(), tenant: tenant.map(Name::from), events: events.to_vec() }
}

fn program(events: &[CallEventKind]) -> Program {
    let endpoint = Endpoint { url: "https://h/".to_owned(), method: HttpMethod::Post };
    Program {
        tenant: "acme".into(),
        origin: Origin::Api,
        dialect: Dialect::Twilio,
        from: "1".to_owned(),
        to: "2".to_owned(),
        caller: None,
        metadata: std::collections::BTreeMap::new(),
        callback: Some(StatusCallback { endpoint, events: events.to_vec() }),
        script: Script::new(Instructions::Verbs(Vec::new())),
    }
}

/// Returns an event whose ID has this index.
fn event(index: u64, tenant: Option<&str>, kind: CallEventKind) -> Event {
    let call = CallEvent {
        call: CALL,
        child: None,
        kind,
        status: CallStatus::Queued,
        origin: Origin::Api,
        is_emergency: false,
        from: String::new(),
        to: String::new(),
        metadata: std::collections::BTreeMap::new(),
        side: None,
        party: None,
        end: None,
    };
    let id = EventId { index, ..EventId::default() };
    let tenant = tenant.map(Name::from);
    Event { id, at: START, tenant, body: EventBody::Call(call) }
}

impl Cluster {
    fn set_webhooks(&mut self, webhooks: Vec<WebhookFilter>) {
        let version = self.state.configs.keys().last().map_or(1, |version| version + 1);
        let set = SetConfig { webhooks, ..config::command(config::version(version)) };
        assert_matches!(self.run(&Command::SetConfig(Box::new(set))), Reply::At(_));
        self.actions.clear();
    }

    /// Returns a cluster whose webhook `crm` has the events 0 to `count - 1` pending.
    fn with_pending(count: u64) -> Self {
        let mut cluster = Self::new();
        cluster.set_webhooks(vec![filter("crm", None, &EventType::ALL)]);
        for index in 0..count {
            cluster.enqueue(&event(index, None, CallEventKind::Held), START, None);
        }
        cluster
    }

    fn enqueue(&mut self, event: &Event, at: Millis, program: Option<&Program>) {
        enqueue(&mut self.state, event, at, program, &mut self.actions).unwrap();
    }

    fn change_queue(&mut self, queue: QueueId, change: DeliveryChange, at: Millis) -> Reply {
        self.run(&Command::Delivery(Box::new(DeliveryCommand { queue, change, at })))
    }

    fn acknowledge(&mut self, numbers: &[u64]) -> Reply {
        let change = DeliveryChange::Acknowledge { numbers: numbers.to_vec(), error: None };
        self.change_queue(crm(), change, START)
    }

    fn delivery_queue(&self, id: &QueueId) -> Option<Queue> {
        self.state.keyed(&id.key()).unwrap()
    }

    /// Returns the records of a list, and checks its extent.
    fn deliveries(&self, id: &QueueId, list: List) -> Vec<Delivery> {
        let mut all = self.state.scan_keyed::<Delivery>(&id.key_of(list, 0), usize::MAX).unwrap();
        all.retain(|(key, delivery)| *key == id.key_of(list, delivery.number));
        let queue = self.delivery_queue(id).unwrap_or_else(|| Queue::new(id.clone(), 0));
        let extent = if list == List::Dead { queue.dead } else { queue.pending };
        let first = all
            .first()
            .map_or((extent.next, None), |(_, delivery)| (delivery.number, Some(delivery.since)));
        assert_eq!((extent.len as usize, (extent.first, extent.oldest)), (all.len(), first));
        all.into_iter().map(|(_, delivery)| delivery).collect()
    }

    fn delivered_events(&self, id: &QueueId, list: List) -> Vec<u64> {
        self.deliveries(id, list).iter().map(|delivery| delivery.event.id.index).collect()
    }
}

#[test]
fn without_a_destination_nothing_is_wanted_or_written() {
    let mut cluster = Cluster::new();
    let before = cluster.state.clone();
    assert!(!wants(&mut cluster.state, Some(&"acme".into()), None).unwrap());
    cluster.enqueue(&event(1, Some("acme"), CallEventKind::Held), START, None);
    assert_eq!((&cluster.state, &cluster.actions[..]), (&before, &[][..]));
}

#[test]
fn each_destination_gets_only_its_tenant_and_its_types() {
    use CallEventKind::{Answered, Completed, Held};
    let mut cluster = Cluster::new();
    cluster.set_webhooks(vec![
        filter("crm", None, &[EventType::Call(Completed)]),
        filter("acme", Some("acme"), &EventType::ALL),
    ]);
    let program = program(&[Completed, Answered]);
    for (index, kind) in [(1, Answered), (2, Held), (3, Completed)] {
        cluster.enqueue(&event(index, Some("acme"), kind), START, Some(&program));
    }
    cluster.enqueue(&event(4, Some("globex"), Completed), START, None);
    cluster.enqueue(&event(5, None, Held), START, None);
    let [webhook, callbacks] = [QueueId::Webhook, QueueId::Callbacks].map(|id| id("acme".into()));
    assert_eq!(cluster.delivered_events(&crm(), List::Pending), [3, 4]);
    assert_eq!(cluster.delivered_events(&webhook, List::Pending), [1, 2, 3]);
    let sent = cluster.deliveries(&callbacks, List::Pending).into_iter();
    let sent: Vec<_> = sent
        .map(|delivery| (delivery.event.id.index, delivery.callback.unwrap().sequence))
        .collect();
    assert_eq!(sent, [(1, 0), (3, 1)]);
    let announced = [webhook, callbacks, crm()].map(Action::DeliveryQueued);
    assert_eq!(cluster.actions, announced, "a queue is announced once for simultaneous events");
}

#[test]
fn acknowledgements_may_come_in_any_order_and_twice() {
    let mut cluster = Cluster::with_pending(5);
    assert_eq!(cluster.acknowledge(&[1, 2, 2, 9]), Reply::Count(2));
    assert_eq!(cluster.delivered_events(&crm(), List::Pending), [0, 3, 4]);
    assert_eq!(cluster.acknowledge(&[0, 1]), Reply::Count(1));
    assert_eq!(cluster.delivered_events(&crm(), List::Pending), [3, 4]);
    assert_matches!(cluster.acknowledge(&[3; MAX_PER_COMMAND + 1]), Reply::Rejected(_));
}

#[test]
fn dead_letters_are_replayed_in_order_or_deleted() {
    let mut cluster = Cluster::with_pending(4);
    let day = START + RETRY_FOR;
    let mut change = |change, at| cluster.change_queue(crm(), change, at);
    assert_eq!(change(DeliveryChange::Expire, Millis(day.0 - 1)), Reply::Count(0));
    assert_eq!(change(DeliveryChange::Expire, day), Reply::Count(4));
    assert_eq!(change(DeliveryChange::Delete { first: 1, last: 1 }, day), Reply::Count(1));
    assert_eq!(change(DeliveryChange::Replay { first: 0, last: 2 }, day), Reply::Count(2));
    assert_eq!(change(DeliveryChange::Expire, day), Reply::Count(0), "a replay gets another day");
    assert_eq!(cluster.acknowledge(&[0, 1, 2, 3]), Reply::Count(0), "the old numbers are void");
    assert_eq!(cluster.delivered_events(&crm(), List::Pending), [0, 2]);
    assert_eq!(cluster.delivered_events(&crm(), List::Dead), [3]);
}

#[test]
fn the_queue_of_a_removed_webhook_ends_and_its_numbers_are_not_used_again() {
    let mut cluster = Cluster::with_pending(2);
    let mut at = START;
    cluster.set_webhooks(Vec::new());
    for wait in [RETRY_FOR, KEEP_DEAD_LETTERS] {
        at = at + wait;
        assert_eq!(cluster.change_queue(crm(), DeliveryChange::Expire, at), Reply::Count(2));
    }
    assert_eq!(
        cluster.delivery_queue(&crm()).map(|queue| (queue.lost, queue.lost_at)),
        Some((2, Some(at)))
    );
    cluster.change_queue(crm(), DeliveryChange::Expire, at + KEEP_EMPTY_QUEUE);
    assert_eq!(cluster.delivery_queue(&crm()), None);
    assert_eq!(cluster.state.scan_keyed::<Delivery>(&[], 1).unwrap(), []);
    cluster.set_webhooks(vec![filter("crm", None, &EventType::ALL)]);
    cluster.enqueue(&event(7, None, CallEventKind::Held), at, None);
    assert_eq!(cluster.acknowledge(&[0, 1]), Reply::Count(0));
}

#[test]
fn a_full_queue_gives_up_its_oldest_events_and_counts_what_it_loses() {
    let mut cluster = Cluster::new();
    let id = QueueId::Callbacks("acme".into());
    let program = program(&[CallEventKind::Held]);
    let capacity = u64::from(id.capacity());
    for index in 0..2 * capacity + 3 {
        cluster.enqueue(&event(index, Some("acme"), CallEventKind::Held), START, Some(&program));
    }
    let dead = cluster.deliveries(&id, List::Dead);
    assert!(
        dead.iter().map(|delivery| delivery.event.id.index).eq(3..capacity + 3)
            && dead[0].has_overflowed
    );
    let pending = cluster.delivered_events(&id, List::Pending);
    assert!(pending.into_iter().eq(capacity + 3..2 * capacity + 3));
    assert_eq!(cluster.delivery_queue(&id).unwrap().lost, 3);
    let replay = DeliveryChange::Replay { first: 0, last: u64::MAX };
    assert_eq!(cluster.change_queue(id, replay, START), Reply::Count(0), "there is no capacity");
}

#[test]
fn a_tenant_that_holds_its_share_of_a_webhook_displaces_only_its_own_events() {
    let add = |cluster: &mut Cluster, index: u64, tenant: &str| {
        cluster.enqueue(&event(index, Some(tenant), CallEventKind::Held), START, None);
    };
    let index_at = |cluster: &Cluster, list: List, number: u64| {
        let delivery = cluster.state.keyed::<Delivery>(&crm().key_of(list, number)).unwrap();
        delivery.map(|delivery| delivery.event.id.index)
    };
    let share = |tenant: &str| crm().key_of_share(List::Pending, Some(&tenant.into())).unwrap();
    let mut cluster = Cluster::with_pending(0);
    add(&mut cluster, 0, "other");
    add(&mut cluster, 1, "acme");
    let mut queue = cluster.delivery_queue(&crm()).unwrap();
    queue.pending.len += 90_000;
    cluster.state.put_keyed(&crm().key(), &queue).unwrap();
    cluster.state.put_keyed(&share("acme"), &TenantShare(90_001)).unwrap();

    add(&mut cluster, 2, "acme");
    add(&mut cluster, 3, "other");
    let pending = [0, 1, 2].map(|number| index_at(&cluster, List::Pending, number));
    assert_eq!(pending, [Some(0), Some(1), Some(3)]);
    cluster.acknowledge(&[0]);
    add(&mut cluster, 4, "acme");
    assert_eq!(index_at(&cluster, List::Pending, 3), Some(4));
    assert_eq!(cluster.delivered_events(&crm(), List::Dead), [2, 1]);
    cluster.acknowledge(&[2]);
    assert_eq!(cluster.state.keyed::<TenantShare>(&share("other")).unwrap(), None);
}
