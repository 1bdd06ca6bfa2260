//! The export and erasure of the data about a phone number.

use holdline_model::access::AccessRole::{Admin, Operator};
use holdline_model::delivery::{Delivery, List, QueueId};
use holdline_model::event::{Event, EventBody, EventId, RegisteredContact};
use holdline_model::{Aor, Cdr, CdrDetails, State as _};

use super::*;

const NUMBER: &str = "+4930123456";

/// Runs all steps of an export or erasure, and returns the responses.
pub(super) async fn steps(cluster: &TestCluster, path: &str, number: &str) -> Vec<Value> {
    let mut pages = Vec::new();
    let mut cursor = Value::Null;
    loop {
        let body = json!({"number": number, "cursor": cursor});
        let response = run(cluster, &format!("POST /v1/privacy/{path} {body}")).await;
        assert_eq!(response.status, 200, "{}", response.body);
        cursor = response.json()["next"].clone();
        pages.push(response.json());
        if cursor.is_null() {
            return pages;
        }
    }
}

pub(super) fn count(pages: &[Value], field: &str) -> u64 {
    let of =
        |value: &Value| value.as_u64().unwrap_or_else(|| value.as_array().unwrap().len() as u64);
    pages.iter().map(|page| of(&page[field])).sum()
}

/// Returns five CDRs with the number in different fields and notations, and two without it.
fn cdrs() -> Vec<Cdr> {
    let mut cdrs: Vec<_> = (0..7).map(records::cdr).collect();
    cdrs[0].from = "sip:+49-30-123456@office.example".to_owned();
    cdrs[1].to = "tel:+4930123456".to_owned();
    cdrs[1].details.sent_callee = Some("77014930123456".to_owned());
    cdrs[2].details.diverted_by = Some("sip:030123456@pbx".to_owned());
    cdrs[3].caller_call_id = "004930123456-1@pbx".to_owned();
    cdrs[4].cause.text = "redirected to +4930123456".into();
    cdrs[5].to = "tel:+49301234567".to_owned();
    // The same national number in another country.
    cdrs[6].to = "tel:+4430123456".to_owned();
    cdrs[6].details =
        CdrDetails { sent_callee: Some("030123456".to_owned()), ..CdrDetails::default() };
    for cdr in &mut cdrs {
        cdr.rating.price = "0.25".parse().ok();
    }
    cdrs
}

#[tokio::test]
async fn an_erasure_removes_the_number_from_every_field_and_keeps_the_rest() {
    let cluster = Setup { cdrs: cdrs(), ..Setup::default() }.start();
    let interim = Cdr { id: records::cdr(7).id, ..cdrs().remove(1) };
    cluster.tamper(|tables| tables.put_interim(&interim).unwrap());
    let found = steps(&cluster, "export", "0049 30 123456").await;
    assert_eq!([count(&found, "cdrs"), count(&found, "interim_records")], [5, 1]);

    let before = get(&cluster, "/v1/cdrs").await.json();
    let line = format!(r#"POST /v1/privacy/erase {{"number": "{NUMBER}"}}"#);
    let question = run(&cluster, &line).await.problem();
    assert!(question.needs_confirmation() && question.detail.contains("5 CDRs"), "{question}");
    for (name, role, tenant) in [("ops", Operator, None), ("boss", Admin, Some("acme"))] {
        let confirmed = request(&line.replace("erase", "erase?yes=true"));
        assert_eq!(
            send_as(&cluster, &cluster.grant(name, role, tenant), confirmed).await.status,
            403
        );
    }
    assert_eq!(get(&cluster, "/v1/cdrs").await.json(), before);

    let erased = steps(&cluster, "erase?yes=true", NUMBER).await;
    assert_eq!([count(&erased, "cdrs"), count(&erased, "interim_records")], [5, 1]);
    let after = get(&cluster, "/v1/cdrs").await.json();
    for n in 0..7 {
        let before = &before["items"][n];
        let after = &after["items"][n];
        assert!(
            if n < 5 { !after.to_string().contains("123456") } else { before == after },
            "{after}"
        );
        for field in ["id", "tenant", "duration_ms", "price", "ended_at", "trunk_out"] {
            assert_eq!(before[field], after[field], "{field}");
        }
    }
    assert_eq!(after["items"][1]["from"], before["items"][1]["from"], "the other party stays");
    let found = steps(&cluster, "export", NUMBER).await;
    assert_eq!([count(&found, "cdrs"), count(&found, "interim_records")], [0, 0]);
    let log = json!(audit_entries(&cluster, "").await).to_string();
    assert!(log.contains("erased a number from 5 CDRs") && !log.contains("123456"), "{log}");
}

#[tokio::test]
async fn an_erasure_covers_traces_and_ended_calls_and_reports_active_calls() {
    let cluster = TestCluster::of(2);
    let ended = cluster.call("4930123456", 486);
    let other = cluster.call("4930123457", 486);
    let active = cluster.call("4930777777", 200);
    let found = steps(&cluster, "export", NUMBER).await;
    assert_eq!([count(&found, "cdrs"), count(&found, "traces")], [1, 1]);
    let erased = steps(&cluster, "erase?yes=true", NUMBER).await;
    assert!(count(&erased, "traces") > 0 && count(&erased, "warnings") == 0, "{erased:?}");
    for path in
        [&format!("/v1/calls/{ended}"), "/v1/calls?state=finished", "/v1/traces", "/v1/cdrs"]
    {
        let response = get(&cluster, path).await;
        assert!(response.status == 200 && !response.body.contains("30123456"), "{}", response.body);
    }
    assert_eq!(get(&cluster, &format!("/v1/traces/{ended}")).await.status, 404);
    assert_eq!(get(&cluster, &format!("/v1/traces/{other}")).await.status, 200);
    let erased = steps(&cluster, "erase?yes=true", "+4930777777").await;
    assert_eq!(erased[0]["active_calls"], json!([active.to_string()]));
}

#[tokio::test]
async fn an_erasure_of_many_records_continues_with_its_cursor() {
    let cdrs = (0..1_300).map(|n| Cdr { to: format!("tel:{NUMBER}"), ..records::cdr(n) });
    let cluster = Setup { cdrs: cdrs.collect(), ..Setup::default() }.start();
    let erased = steps(&cluster, "erase?yes=true", NUMBER).await;
    assert!(erased.len() > 1 && count(&erased, "cdrs") == 1_300, "{erased:?}");
    assert_eq!(count(&steps(&cluster, "export", NUMBER).await, "cdrs"), 0);
}

#[tokio::test]
async fn an_erasure_of_many_dead_letters_continues_with_its_cursor() {
    let cluster = TestCluster::of(1);
    let aor = Aor::new(NUMBER, "acme.test").unwrap();
    let contact = format!("sip:{NUMBER}@h");
    let body = EventBody::RegistrationAdded(RegisteredContact { aor, contact });
    let event = Event { id: EventId::default(), at: START, tenant: None, body };
    let letter = Delivery { number: 0, since: START, has_overflowed: false, callback: None, event };
    cluster.tamper(|tables| {
        for number in 0..600 {
            let key = QueueId::Webhook("crm".into()).key_of(List::Dead, number);
            tables.put_keyed(&key, &Delivery { number, ..letter.clone() }).unwrap();
        }
    });
    assert_eq!(count(&steps(&cluster, "export", NUMBER).await, "events"), 600);
    let erased = steps(&cluster, "erase?yes=true", NUMBER).await;
    assert!(erased.len() > 1 && count(&erased, "events") == 600, "{erased:?}");
    assert_eq!(count(&steps(&cluster, "export", NUMBER).await, "events"), 0);
}
