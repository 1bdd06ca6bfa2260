//! A property test over random sequences of admin requests: without explicit confirmation, no CDR
//! younger than the original retention disappears.
//!
//! Each case starts a node. The test runs the leader's purge after every step, instead of waiting
//! for it. Set `PROPTEST_CASES` for a longer run.

use std::assert_matches;

use holdline_control::PurgeBy;
use holdline_model::access::AccessRole::{Billing, Operator};
use holdline_model::{Cdr, CdrCommand, CdrRetention, Command};
use holdline_runtime::ReplicaError;
use proptest::prelude::*;
use proptest::sample::select;

use super::plan::{advance, with_query};
use super::*;

const TRUNK: &str = "[[trunk]]\nname = 'a'\naddress = '127.0.0.7'\n";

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
        period().prop_map(|period| format!("PUT /v1/cdrs/retention {}", json!({ "cdrs": period }))),
        section().prop_map(|section| format!(
            "PUT /v1/config {}",
            json!({"text": TRUNK.to_owned() + &section})
        )),
        (1..6).prop_map(|version| format!("PUT /v1/config {}", json!({ "rollback_to": version }))),
        (1..3).prop_map(|route| format!(r#"PUT /v1/routes/{route} {{"trunks": ["a"]}}"#)),
        Just("PUT /v1/cdrs/retention {}".to_owned()),
    ];
    let line = prop_oneof![
        8 => (change, query()).prop_map(|(line, query)| with_query(&line, query)),
        2 => Just("POST /v1/config/confirm?version=ACTIVE".to_owned()),
        2 => (0..500_u64, any::<bool>()).prop_map(|(days, force)| {
            let before = records::ago(days * DAY_MS).0;
            format!("POST /v1/cdrs/purge?before={before}&force={force}")
        }),
        1 => (0..60).prop_map(|position| format!("PUT /v1/cdrs/consumers/billing {{\"start\": \"1.{position}\"}}")),
        1 => Just("DELETE /v1/cdrs/consumers/billing".to_owned()),
        1 => Just("POST /v1/cdrs/retention/resume".to_owned()),
    ];
    let token = select(vec![TOKEN, TOKEN, TOKEN, "hlt_operator", "hlt_billing"]);
    prop_oneof![
        6 => (line, token).prop_map(|(line, token)| Step::Send { line, token }),
        1 => (section(), query()).prop_map(|(retention, query)| Step::Edit { retention, query }),
        2 => select(vec![2_000, 2 * DAY_MS, 20 * DAY_MS]).prop_map(|ms| Step::Wait { ms }),
    ]
}

/// A cluster with a CDR for every tenth day of the last 500.
struct Scene {
    cluster: TestCluster,
    cdrs: Vec<Cdr>,
    keep_days: u64,
}

impl Scene {
    fn new(keep_days: u64) -> Self {
        let age_ms = |n| u64::from(49 - n) * 10 * DAY_MS + 2 * MINUTE_MS;
        let cdrs = (0..50).map(|n| records::cdr_at(n, records::ago(age_ms(n)))).collect();
        let config = Some(format!("{TRUNK}[retention]\ncdrs = '{keep_days}d'\n"));
        let setup = Setup { nodes: 1, config, cdrs, retention: CdrRetention::default() };
        let cluster = setup.start();
        cluster.grant("operator", Operator, None);
        cluster.grant("billing", Billing, None);
        Self { cluster, cdrs: setup.cdrs, keep_days }
    }

    /// Runs a step, and then the leader's purge.
    async fn run(&self, step: &Step) {
        let cluster = &self.cluster;
        let (version, text) = self.cluster.config();
        let send = async |line: &str, token: &str| {
            let line = line.replace("ACTIVE", &version.to_string());
            let TestResponse { status, body, .. } = send_as(cluster, token, request(&line)).await;
            assert!(status != 400 && !status.is_server_error(), "{body}");
        };
        match step {
            Step::Send { line, token } => send(line, token).await,
            Step::Edit { retention, query } => {
                let mut keys: toml::Table = text.parse().unwrap();
                keys.remove("retention");
                let text = toml::to_string(&keys).unwrap() + retention;
                send(&format!("PUT /v1/config?{query} {}", json!({ "text": text })), TOKEN).await;
            }
            Step::Wait { ms } => advance(cluster, *ms),
        }
        // Stricter than the leader, which does not purge while a version is unconfirmed.
        let at = cluster.control.replica.clock.now();
        cluster.raft.propose(&Command::Cdr(CdrCommand::Shorten { at })).await.unwrap();
        if let Some(cutoff) = cluster.raft.state().cdr_retention().cutoff(at) {
            // A timed rollback may change the retention meanwhile, which voids the purge.
            let purged = cluster.control.purger.purge(cutoff, PurgeBy::Retention).await;
            assert_matches!(purged, Ok(_) | Err(ReplicaError::Rejected(_)));
        }
    }

    /// Returns the number of purged CDRs that are within the original retention.
    fn lost(&self) -> usize {
        let floor = self.cluster.raft.state().cdr_retention().floor;
        let now = self.cluster.control.replica.clock.now();
        let purged = self.cdrs.iter().filter(|cdr| cdr.id < floor);
        purged.filter(|cdr| now.since(cdr.ended_at) <= self.keep_days * DAY_MS).count()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn without_confirmation_no_cdr_within_the_original_retention_disappears(
        keep_days in select(vec![30_u64, 90, 400]),
        steps in prop::collection::vec(step(), 1..32),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let scene = Scene::new(keep_days);
        for step in steps.iter().chain([&Step::Wait { ms: 2 * DAY_MS }]) {
            runtime.block_on(scene.run(step));
            assert_eq!(scene.lost(), 0, "after {step:?}");
        }
    }
}

/// Shows that the property can fail.
#[tokio::test]
async fn with_confirmation_the_same_requests_delete_cdrs() {
    for line in [
        r#"PUT /v1/cdrs/retention?yes=true&version=ACTIVE {"cdrs": "30d"}"#.to_owned(),
        format!("POST /v1/cdrs/purge?before={}&yes=true", records::ago(22 * DAY_MS).0),
    ] {
        let scene = Scene::new(400);
        scene.run(&Step::Send { line: line.clone(), token: TOKEN }).await;
        scene.run(&Step::Wait { ms: 2 * DAY_MS }).await;
        assert!(scene.lost() > 30, "{line}");
    }
}
