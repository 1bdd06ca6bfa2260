//! A property test over random sequences of admin requests: without explicit confirmation, no CDR
//! younger than the original retention disappears.
//!
//! The handlers, the plan, the timed rollback and the state machine are the real ones. The test
//! plays the leader's loop. Set `PROPTEST_CASES` for a longer run.

use holdline_api::time;
use holdline_model::access::AccessRole::{Billing, Operator};
use holdline_model::{CdrCommand, CdrId, Command, Millis};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use super::plan::{advance, with_query};
use super::roles::{request, send_as};
use super::*;
use crate::ClusterApi as _;
use crate::cluster_api::CdrApi as _;
use crate::fake::{self, START};

const DAY_MS: u64 = 86_400_000;
const TRUNK: &str = "[[trunk]]\nname = 'a'\naddress = '192.0.2.7'\n";

#[derive(Clone, Debug)]
enum Step {
    /// `METHOD PATH [BODY]`, in which `ACTIVE` stands for the active version.
    Send {
        line: String,
        token: &'static str,
    },
    /// Applies the active document with this `[retention]` section instead of its own.
    Edit {
        retention: String,
        query: &'static str,
    },
    Wait {
        ms: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let period =
        || select(vec!["60s", "1h", "1m", "30", "1d", "30d", "90d", "400d", "2years", "forever"]);
    let section = || {
        let set = period().prop_map(|period| format!("[retention]\ncdrs = '{period}'\n"));
        prop_oneof![3 => set, 1 => Just(String::new())]
    };
    // Neither half of a confirmation counts without the other.
    let query = || {
        select(vec![
            "",
            "version=ACTIVE",
            "yes=true",
            "confirm_within_s=1",
            "confirm_within_s=86400",
        ])
    };
    let change = prop_oneof![
        period().prop_map(|it| format!("PUT /v1/cdrs/retention {}", json!({ "cdrs": it }))),
        section()
            .prop_map(|it| format!("PUT /v1/config {}", json!({"text": TRUNK.to_owned() + &it}))),
        (1..6).prop_map(|it| format!("PUT /v1/config {}", json!({ "rollback_to": it }))),
        (1..3).prop_map(|it| format!(r#"PUT /v1/routes/{it} {{"trunks": ["a"]}}"#)),
        Just("PUT /v1/cdrs/retention {}".to_owned()),
    ];
    let line = prop_oneof![
        8 => (change, query()).prop_map(|(line, query)| with_query(&line, query)),
        2 => Just("POST /v1/config/confirm?version=ACTIVE".to_owned()),
        2 => (0..500_u64, any::<bool>()).prop_map(|(days, force)| {
            let before = time::format(Millis(START.0 - days * DAY_MS));
            format!("POST /v1/cdrs/purge?before={before}&force={force}")
        }),
        1 => (4_650..4_711).prop_map(|it| format!("PUT /v1/cdrs/sinks/billing?cursor={it}.0")),
        1 => Just("DELETE /v1/cdrs/sinks/billing".to_owned()),
        1 => Just("POST /v1/cdrs/retention/resume".to_owned()),
    ];
    let token = select(vec![TOKEN, TOKEN, TOKEN, "hlt_operator", "hlt_billing"]);
    prop_oneof![
        6 => (line, token).prop_map(|(line, token)| Step::Send { line, token }),
        1 => (section(), query()).prop_map(|(retention, query)| Step::Edit { retention, query }),
        2 => select(vec![2_000, 2 * DAY_MS, 20 * DAY_MS]).prop_map(|ms| Step::Wait { ms }),
    ]
}

/// Returns a cluster with this retention, and a CDR for every tenth day of the last 500.
async fn cluster(keep_days: u64) -> Arc<Fake> {
    let cdrs = (0..50).map(|n| {
        let (mut cdr, id) = (fake::cdr(0), CdrId { index: 4_650 + n, position: 0 });
        (cdr.id, cdr.ended_at) = (id, Millis(START.0 - (49 - n) * 10 * DAY_MS));
        (id, cdr)
    });
    let fake = Fake { cdrs: cdrs.collect(), ..Fake::default() }.shared();
    fake.access.grant("operator", Operator, None);
    fake.access.grant("billing", Billing, None);
    let text = format!("{TRUNK}[retention]\ncdrs = '{keep_days}d'\n");
    assert_eq!(put(&fake, "/v1/config", &json!({ "text": text }).to_string()).await.status, 200);
    fake
}

/// Runs a step, and then the leader's periodic tasks.
async fn run(fake: &Arc<Fake>, step: &Step) {
    let active = fake.configs.lock().last().cloned().unwrap();
    let send = async |line: &str, token: &str| {
        let line = line.replace("ACTIVE", &active.version.to_string());
        let response = send_as(fake, token, request(&line)).await;
        assert!(response.status != 400 && !response.status.is_server_error(), "{}", response.body);
    };
    match step {
        Step::Send { line, token } => send(line, token).await,
        Step::Edit { retention, query } => {
            let mut keys: toml::Table = active.text.parse().unwrap();
            keys.remove("retention");
            let text = toml::to_string(&keys).unwrap() + retention;
            send(&format!("PUT /v1/config?{query} {}", json!({ "text": text })), TOKEN).await;
        }
        Step::Wait { ms } => advance(fake, *ms),
    }
    // Stricter than the leader, which does not purge while a version is unconfirmed.
    fake.commit(&Command::Cdr(CdrCommand::Shorten { at: fake.now() })).unwrap();
    let cutoff = fake.retention.lock().cutoff(fake.now());
    if let Some(cutoff) = cutoff {
        fake.purge_cdrs(cutoff, false).await.unwrap();
    }
}

/// Returns the number of purged CDRs that are younger than `days`.
fn lost(fake: &Fake, days: u64) -> usize {
    let purged = fake.cdrs.range(..fake.retention.lock().floor);
    purged.filter(|(_, cdr)| fake.now().since(cdr.ended_at) <= days * DAY_MS).count()
}

proptest! {
    #[test]
    fn without_confirmation_no_cdr_within_the_original_retention_disappears(
        keep_days in select(vec![30_u64, 90, 400]),
        steps in prop::collection::vec(step(), 1..16),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let fake = cluster(keep_days).await;
            for step in steps.iter().chain([&Step::Wait { ms: 2 * DAY_MS }]) {
                run(&fake, step).await;
                assert_eq!(lost(&fake, keep_days), 0, "after {step:?}");
            }
        });
    }
}

/// Shows that the property can fail.
#[tokio::test]
async fn with_confirmation_the_same_requests_delete_cdrs() {
    for line in [
        r#"PUT /v1/cdrs/retention?yes=true&version=ACTIVE {"cdrs": "30d"}"#,
        "POST /v1/cdrs/purge?before=2026-11-01&yes=true",
    ] {
        let fake = cluster(400).await;
        run(&fake, &Step::Send { line: line.to_owned(), token: TOKEN }).await;
        run(&fake, &Step::Wait { ms: 2 * DAY_MS }).await;
        assert!(lost(&fake, 400) > 30, "{line}");
    }
}
