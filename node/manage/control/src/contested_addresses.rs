//! The addresses that a customer's host name shares with a trunk of another tenant, or with a carrier.
//!
//! Whoever had an address first keeps it. Each node sees that order in its own lookups. The leader commits
//! it, so that a restart does not change it, and raises an alert for both sides.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdline_model::alarm::Finding;
use holdline_model::holders::AddressHolders;
use holdline_model::{Command, Format};
use holdline_routing::{Names as _, Trunk};
use holdline_runtime::Replica;
use holdline_runtime::names::KnownNames;
use parking_lot::Mutex;

use crate::health::rules::AlarmKind::AddressContested;
use crate::services::Services;

const ROUND: Duration = Duration::from_secs(1);

/// The number of addresses that the leader examines in a round.
const PAGE: usize = 1_000;

/// Runs on every node. `findings` has the alerts while the node leads.
pub(crate) async fn run(replica: Replica, services: Services, findings: Arc<Mutex<Vec<Finding>>>) {
    let names = KnownNames(services.locator.clone());
    let mut after: Option<IpAddr> = None;
    let mut contested: Vec<IpAddr> = Vec::new();
    loop {
        let Ok(stored) = replica.singleton::<AddressHolders>().await else {
            tokio::time::sleep(ROUND).await;
            continue;
        };
        services.locator.set_holders(&stored.0);
        let leads = replica.raft.leadership().borrow().is_me;
        if leads && services.names_looked_up.load(Ordering::Relaxed) {
            let page = services.locator.addresses_after(after, PAGE);
            after = page.last().copied().filter(|_| page.len() == PAGE);
            contested.extend(page.into_iter().chain(stored.0.keys().copied()));
            contested.sort_unstable();
            contested.dedup();
            let holders = review(&services, &names, &stored, &mut contested, &findings);
            if holders != stored && replica.state.format() >= Format::V2 {
                // The next round proposes it again.
                let _or_failed =
                    replica.committed(&Command::AddressHolders(Box::new(holders))).await;
            }
        } else {
            findings.lock().clear();
        }
        tokio::time::sleep(ROUND).await;
    }
}

/// Reduces `addresses` to the contested ones, replaces the findings, and returns what is to be stored.
fn review(
    services: &Services,
    names: &KnownNames,
    stored: &AddressHolders,
    addresses: &mut Vec<IpAddr>,
    findings: &Mutex<Vec<Finding>>,
) -> AddressHolders {
    let routing = Arc::clone(&services.config.borrow().routing);
    let mut holders = AddressHolders::default();
    let mut found = Vec::new();
    addresses.retain(|address| {
        let contest = routing.contest(*address, names);
        let Some((losers, holder)) = contest.filter(|_| holders.0.len() < AddressHolders::MAX)
        else {
            // A name server that fails must not cost a host its address.
            let held = stored.0.get(address).filter(|host| services.locator.is_failing(host));
            holders.0.extend(held.map(|host| (*address, host.clone())));
            return false;
        };
        let by_name = holder.host_name().filter(|host| names.hosts_at(*address).contains(host));
        let kept = stored.0.get(address).filter(|host| services.locator.is_failing(host));
        let host = kept.cloned().or_else(|| by_name.map(|host| host.host.to_string()));
        holders.0.extend(host.map(|host| (*address, host)));
        found.extend(losers.iter().flat_map(|loser| alerts(*address, loser, holder)));
        true
    });
    *findings.lock() = found;
    holders
}

/// Returns the alerts for both sides. Neither learns who the other is.
fn alerts(address: IpAddr, loser: &Trunk, holder: &Trunk) -> Vec<Finding> {
    let next_step = format!(
        "trunk \"{}\" keeps the address: correct the DNS record of trunk \"{}\", or give both trunks `sources` and tell them apart by `tech_prefix` or a password",
        holder.name, loser.name
    );
    let lost = format!(
        "the host name of trunk \"{}\" has the address {address}, which is another party's, so its calls from there are not accepted",
        loser.name
    );
    let kept = format!(
        "another party's host name has the address {address} of trunk \"{}\", which keeps it",
        holder.name
    );
    let sides = [(loser, lost), (holder, kept)].into_iter();
    let owned = sides.filter_map(|(trunk, cause)| {
        let tenant = trunk.role.owner(&trunk.tenant)?;
        Some(AddressContested.finding(&trunk.name, &cause, &next_step).of_tenant(Some(tenant)))
    });
    owned.collect()
}
