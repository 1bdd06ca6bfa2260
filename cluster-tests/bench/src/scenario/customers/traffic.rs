//! Calls between a carrier and the PBXs of customers. Half are outbound, and half inbound.
//!
//! SIPp sends from one address, so each PBX is a user agent of the harness.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use holdline_cluster_tests::ua::{Agent, CallerPlan, Ledger, Order, Over, UaRole};
use tokio::time::{Instant, sleep_until};

use super::population::Customer;
use crate::probe::{ProbeResult, start_agent};
use crate::rig::Load;

/// Time allowed for the last calls to end, after their duration.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// The user agents for one run.
pub(super) struct Traffic {
    carrier: Agent,
    pbxs: BTreeMap<Customer, Agent>,
    /// The serial numbers of the calls, from which their customers follow.
    calls: Range<u32>,
    tenants: u32,
}

impl Traffic {
    /// Starts the user agents. The runs of one cluster must not share a serial number, because it
    /// remembers the Call-IDs of finished calls.
    pub(super) async fn new(carrier: SocketAddr, tenants: u32, calls: Range<u32>) -> Result<Self> {
        let seed = |agent: u32| (u64::from(calls.start) << 32) | u64::from(agent);
        let carrier = start_agent(&Over::Udp, carrier, seed(u32::MAX)).await?;
        let mut pbxs = BTreeMap::new();
        for customer in calls.clone().map(|call| Customer::pick(call, tenants)) {
            if let Entry::Vacant(place) = pbxs.entry(customer) {
                place.insert(start_agent(&Over::Udp, customer.pbx(), seed(customer.0)).await?);
            }
        }
        Ok(Self { carrier, pbxs, calls, tenants })
    }

    /// Returns the number of customers that take part.
    pub(super) fn customers(&self) -> usize {
        self.pbxs.len()
    }

    /// Places the calls at the rate of `load`, and waits until they have ended.
    pub(super) async fn run(&self, to: SocketAddr, load: Load) -> Result<ProbeResult> {
        let start = Instant::now();
        for call in self.calls.clone() {
            sleep_until(start + Duration::from_secs(1) * (call - self.calls.start) / load.cps)
                .await;
            let customer = Customer::pick(call, self.tenants);
            let own = customer.number(call / 2);
            // The route for the prefix 1 leads to the carrier.
            let (agent, from, number) = match call % 2 {
                0 => (&self.pbxs[&customer], own, format!("1555{call:07}")),
                _ => (&self.carrier, format!("+1555{call:07}"), own),
            };
            let plan = CallerPlan { caller_id: Some(from), ..CallerPlan::hold(number, to) };
            agent.order(vec![Order::Place(plan.hang_up_after_ms(load.hold_ms.into()))]).await?;
        }
        let deadline = Instant::now() + Duration::from_millis(load.hold_ms.into()) + END_TIMEOUT;
        let mut result = ProbeResult::default();
        for agent in self.pbxs.values().chain([&self.carrier]) {
            let ended = |ledger: &Ledger| ledger.entries().iter().all(|call| call.over);
            let left = deadline.saturating_duration_since(Instant::now());
            // An unfinished call remains in the ledger, where it counts as a failure.
            let _ = agent.wait(left, "all calls have ended", ended).await;
            let ledger = agent.ledger();
            for call in ledger.entries().iter().filter(|call| call.role == UaRole::Caller) {
                let failed = result.failed;
                result.add(call, true);
                if failed == 0 && result.failed == 1 {
                    let from = agent.local();
                    eprintln!(
                        "the call from {from} to {} got {:?}",
                        call.number,
                        call.final_status()
                    );
                }
            }
        }
        result.calls = self.calls.len() as u64;
        Ok(result)
    }
}
