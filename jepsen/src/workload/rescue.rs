//! The `rescue` workload: calls to a group of two servers, of which one is killed in each round.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster_tests::ua::{
    Agent, CalleeScript, CallerPlan, Entry, InDialog, Kind, Order, Trigger, UaMethod,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Ingress;
use crate::fact::RescueFact;
use crate::history::Recorder;
use crate::world::{Agents, World};

/// The prefix that is routed to the group.
const PREFIX: &str = "76";
const PORTS: [u16; 2] = [5_092, 5_094];
const CALLS_PER_ROUND: usize = 12;
const TALK: Duration = Duration::from_secs(2);
/// How long a setup, a rescue or a hang-up may take during a fault.
const LIMIT: Duration = Duration::from_secs(40);

/// The servers, and the caller.
#[derive(Debug)]
pub struct Farm {
    servers: Vec<Agent>,
    agents: Arc<Agents>,
    recorder: Recorder,
}

impl Farm {
    /// Starts the servers, and routes calls to them.
    ///
    /// # Errors
    /// Fails if a server cannot listen, or the cluster rejects the configuration.
    pub async fn start(world: &World) -> anyhow::Result<Self> {
        let ip = world.cluster.site().callee().ip();
        let [first, second] = PORTS.map(|port| SocketAddr::new(ip, port));
        let servers = vec![serve(first, 0).await?, serve(second, 1).await?];
        let text = format!(
            r#"
[[trunk]]
name = "server-1"
tenant = "caller"
address = "{first}"

[[trunk]]
name = "server-2"
tenant = "caller"
address = "{second}"

[[trunk_group]]
name = "farm"
policy = "round_robin"
members = [{{ trunk = "server-1" }}, {{ trunk = "server-2" }}]
rescue = true

[[route]]
prefix = "{PREFIX}"
group = "farm"
"#
        );
        world.configure_applications(&text).await?;
        Ok(Self { servers, agents: Arc::clone(&world.agents), recorder: world.recorder.clone() })
    }

    /// Runs rounds until `last` is true.
    ///
    /// # Errors
    /// Fails if an agent has stopped, or cannot be started again.
    pub async fn run(
        mut self,
        sip: Vec<Ingress>,
        last: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        for round in (2..).take_while(|_| !*last.borrow()) {
            let calls = sip.iter().cycle().take(CALLS_PER_ROUND).enumerate();
            let plans = calls.map(|(index, via)| CallerPlan {
                in_dialog: Some(InDialog::ACCEPTS),
                ..CallerPlan::hold(format!("{PREFIX}{round:04}{index:02}"), via.address)
            });
            self.round(plans.collect(), round).await?;
        }
        Ok(())
    }

    async fn round(&mut self, plans: Vec<CallerPlan>, seed: u64) -> anyhow::Result<()> {
        let caller = &self.agents.caller;
        let numbers: Vec<String> = plans.iter().map(|plan| plan.number.clone()).collect();
        caller.order(plans.into_iter().map(Order::Place).collect()).await?;
        until_all(&numbers, |number| count(caller, number, |it| it.final_status().is_some()) > 0)
            .await;
        sleep(TALK).await;

        let calls_at = |server: &Agent| -> Vec<String> {
            let is_up = |agent, number| count(agent, number, Entry::up) > 0;
            numbers.iter().filter(|it| is_up(server, it) && is_up(caller, it)).cloned().collect()
        };
        self.servers.sort_by_key(|server| calls_at(server).len());
        let (Some(victim), Some(survivor)) = (self.servers.pop(), self.servers.first()) else {
            anyhow::bail!("the farm has no two servers");
        };
        let (address, orphans) = (victim.local(), calls_at(&victim));
        drop(victim);
        until_all(&orphans, |number| count(survivor, number, Entry::up) > 0).await;
        sleep(TALK).await;
        let has_bye = |call: &Entry| call.received(Kind::Request(UaMethod::Bye)).is_some();
        let fact = |number: &String| RescueFact {
            number: number.clone(),
            connected: count(survivor, number, Entry::up),
            is_hung_up: count(caller, number, has_bye) > 0,
            left_open: 0,
        };
        let facts: Vec<RescueFact> = orphans.iter().map(fact).collect();

        let hang_up = |number: &String| Order::Trigger(number.clone(), Trigger::HangUp);
        caller.order(numbers.iter().map(hang_up).collect()).await?;
        let open = |number: &str| count(survivor, number, Entry::up);
        until_all(&numbers, |number| open(number) + count(caller, number, Entry::up) == 0).await;
        for fact in facts {
            self.recorder.fact(
                "caller",
                "rescue",
                &RescueFact { left_open: open(&fact.number), ..fact },
            );
        }
        self.servers.push(serve(address, seed).await?);
        Ok(())
    }
}

async fn serve(address: SocketAddr, seed: u64) -> anyhow::Result<Agent> {
    let server = Agent::start(address, seed)?;
    let script =
        CalleeScript { in_dialog: Some(InDialog::ACCEPTS), ..CalleeScript::answer_after_ms(0) };
    server.order(vec![Order::Script(String::new(), script)]).await?;
    Ok(server)
}

fn count(agent: &Agent, number: &str, matches: impl Fn(&Entry) -> bool) -> usize {
    agent.ledger().calls(number).filter(|call| matches(call)).count()
}

/// Returns after [`LIMIT`] at the latest. The checker reports what is then missing.
async fn until_all(numbers: &[String], holds: impl Fn(&str) -> bool) {
    let deadline = Instant::now() + LIMIT;
    while Instant::now() < deadline && !numbers.iter().all(|number| holds(number)) {
        sleep(Duration::from_millis(50)).await;
    }
}
