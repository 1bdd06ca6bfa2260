//! The idempotency key of an admission.

use std::assert_matches;

use holdline_model::access::IdempotencyRecord;
use holdline_model::program::RequestKey;
use holdline_model::{CallChange, CallId, Rejection, Reply, SlotId, State as _};

use super::{CALL, Cluster, admit, call_command};

const SECOND: CallId = CallId { slot: SlotId(1), nonce: 2 };

fn key(tenant: &str, request: &str) -> RequestKey {
    RequestKey::new(&tenant.into(), Some(b"k"), [0; 16], request.as_bytes())
}

fn place(cluster: &mut Cluster, call: CallId, epoch: u64, at: u64, key: RequestKey) -> Reply {
    let mut change = admit();
    if let CallChange::Admit(admit) = &mut change {
        admit.call_id = call.to_string();
        admit.key = Some(Box::new(key));
    }
    cluster.run(&call_command(call, epoch, 1, at, change))
}

#[test]
fn a_key_places_one_call_for_a_day() {
    let cluster = &mut Cluster::new();
    for _copy in 0..2 {
        assert_eq!(place(cluster, CALL, 1, 2_000, key("acme", "a")), Reply::Done);
    }
    for (request, is_same_request) in [("a", true), ("b", false)] {
        let duplicate = Reply::Rejected(Rejection::Duplicate { call: CALL, is_same_request });
        assert_eq!(place(cluster, SECOND, 1, 3_000, key("acme", request)), duplicate);
        assert_eq!(cluster.state.call(SECOND).unwrap(), None);
    }
    let next_day = 2_000 + IdempotencyRecord::KEEP_MS;
    assert_eq!(place(cluster, SECOND, 1, next_day, key("acme", "b")), Reply::Done);
}

#[test]
fn a_key_is_scoped_to_its_tenant() {
    let cluster = &mut Cluster::new();
    assert_eq!(place(cluster, CALL, 1, 2_000, key("acme", "a")), Reply::Done);
    assert_eq!(place(cluster, SECOND, 1, 2_000, key("other", "a")), Reply::Done);
}

#[test]
fn a_rejected_admission_leaves_its_key_free() {
    let cluster = &mut Cluster::new();
    let fenced = place(cluster, CALL, 0, 2_000, key("acme", "a"));
    assert_matches!(fenced, Reply::Rejected(Rejection::StaleEpoch { .. }));
    assert_eq!(place(cluster, SECOND, 1, 2_000, key("acme", "a")), Reply::Done);
}
