//! The `menus` workload: callers send digits by INFO to an application, which gathers them in pairs
//! during a prompt. It hangs up when it gets less than a pair.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::routing::{get, post};
use holdline_cluster_tests::audio::sweep_file;
use holdline_cluster_tests::ua::{CallerPlan, InDialog, Order, PlannedRequest, UaMethod, When};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::Ingress;
use crate::fact::{FetchFact, MenuFact};
use crate::history::Recorder;
use crate::world::{Agents, World};

/// The prefix that is routed to the application.
const PREFIX: &str = "78";
/// The interval between two calls.
const APART: Duration = Duration::from_secs(1);
/// The 3 follows the 2 at once, so it tends to arrive between two `Gather`s.
const KEYS: [PlannedRequest; 6] = [
    key(700, '1'),
    key(1_400, '2'),
    key(1_410, '3'),
    key(2_500, '4'),
    key(3_200, '5'),
    key(3_900, '#'),
];

const fn key(after_ms: u64, digit: char) -> PlannedRequest {
    PlannedRequest {
        after_ms,
        method: UaMethod::Info,
        has_offer: false,
        digit: Some(digit),
        cancel: When::OnTrigger,
        headers: &[],
    }
}

/// The workload, with the application, which runs until it is dropped.
#[derive(Debug)]
pub struct Menus {
    agents: Arc<Agents>,
    recorder: Recorder,
    _server: JoinSet<()>,
}

impl Menus {
    /// Starts the application, and routes calls to it.
    ///
    /// # Errors
    /// Fails if the server cannot listen, or the cluster rejects the configuration.
    pub async fn start(world: &World) -> anyhow::Result<Self> {
        let ip = world.cluster.site().callee().ip();
        let at = SocketAddr::new(ip, 8081);
        let listener = TcpListener::bind(at).await?;
        let router = axum::Router::new()
            .route("/menu", post(respond))
            .route("/prompt.wav", get(|| async { sweep_file() }))
            .with_state(world.recorder.clone());
        let mut server = JoinSet::new();
        server.spawn(async move {
            if let Err(error) = axum::serve(listener, router).await {
                eprintln!("jepsen: the application's server failed: {error}");
            }
        });
        let text = format!(
            r#"
[[application]]
name = "menu"
tenant = "caller"
url = "http://{at}/menu"

[[route]]
prefix = "{PREFIX}"
application = "menu"
"#
        );
        world.configure_applications(&text).await?;
        let agents = Arc::clone(&world.agents);
        Ok(Self { agents, recorder: world.recorder.clone(), _server: server })
    }

    /// Returns a task that calls each address in turn until it is dropped.
    pub fn traffic(&self, sip: Vec<Ingress>) -> impl Future<Output = ()> + use<> {
        let agents = Arc::clone(&self.agents);
        let recorder = self.recorder.clone();
        async move {
            let mut ticks = tokio::time::interval(APART);
            for (sequence, via) in sip.into_iter().cycle().enumerate() {
                ticks.tick().await;
                let number = format!("{PREFIX}{sequence:06}");
                let keys = KEYS.iter().filter_map(|request| request.digit).collect();
                recorder.fact("caller", "menu", &MenuFact { number: number.clone(), keys });
                let in_dialog = Some(InDialog { requests: &KEYS, ..InDialog::ACCEPTS });
                let plan = CallerPlan { in_dialog, ..CallerPlan::hold(number, via.address) };
                // The background calls report an agent that has stopped.
                let _stopped = agents.caller.order(vec![Order::Place(plan)]).await;
            }
        }
    }
}

async fn respond(State(recorder): State<Recorder>, headers: HeaderMap, body: String) -> String {
    let id = headers.get("webhook-id").and_then(|header| header.to_str().ok());
    let id = id.unwrap_or_default().to_owned();
    let request: Value = serde_json::from_str(&body).unwrap_or_default();
    recorder.fact("application", "fetch", &FetchFact { id, path: "menu".into(), body });
    // Some owners fail meanwhile, so that their successors repeat the request.
    tokio::time::sleep(Duration::from_millis(200)).await;
    if request["digits"].as_str().is_some_and(|digits| digits.len() != 2) {
        // A paused node passes on old copies of an INFO, which would get 481 once the call has ended.
        return json!([{"verb": "pause", "length_s": 10}, {"verb": "hangup"}]).to_string();
    }
    json!([{
        "verb": "gather",
        "prompts": [{"verb": "play", "url": "/prompt.wav"}],
        "num_digits": 2,
        "timeout_s": 20,
        "action_on_empty_result": true,
    }])
    .to_string()
}
