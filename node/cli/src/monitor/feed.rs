//! Polls the cluster for the monitor. It stays with one node while that node responds and has a
//! quorum, then moves to the next.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use holdline_api as api;
use holdline_api::{
    Client, ClientError, ClusterHealthView, NodeAddress, StatsParams, StatsView, TrunkView,
};

use crate::contexts::ClusterContext;
use crate::error::CliError;
use crate::target::ClusterTarget;

/// The most recent data received.
#[derive(Clone, Debug)]
pub(crate) struct MonitorState {
    pub(super) health: ClusterHealthView,
    pub(super) trunks: Vec<TrunkView>,
    pub(super) stats: Result<StatsView, String>,
    /// CPS at each poll in tenths, newest first. `None` marks a failed poll.
    pub(super) rates: VecDeque<Option<u64>>,
    /// The error of the last poll, if no node responded.
    pub(super) error: Option<String>,
    /// When the last poll ended.
    pub(crate) polled_at: Instant,
}

impl MonitorState {
    /// Returns the age of the data if the next poll is overdue. Each silent node delays it by seconds.
    pub(super) fn overdue(&self) -> Option<Duration> {
        Some(self.polled_at.elapsed()).filter(|age| *age > TIMEOUT)
    }
}

pub(crate) struct MonitorFeed {
    target: ClusterTarget,
    context: ClusterContext,
    /// The given URLs and those learned from the member list. The first one is polled.
    urls: VecDeque<String>,
    /// The client for the first URL, and the number of polls that it has served.
    current: Option<(Client, u64)>,
    state: MonitorState,
}

#[expect(clippy::disallowed_methods, reason = "a CLI command has no node clock")]
impl MonitorFeed {
    /// Connects to the cluster. This runs before the terminal is taken over, so errors are printed
    /// normally.
    pub(crate) fn connect(target: &ClusterTarget) -> Result<Self, CliError> {
        // The monitor is needed most when the cluster has no quorum.
        let mut target = target.clone();
        target.stale = true;
        let context = ClusterContext::of(&target)?;
        let client = target.client_for(context.clone())?.with_timeout(TIMEOUT);
        let state = MonitorState {
            health: client.fetch(api::cluster_health())?,
            trunks: Vec::new(),
            stats: Err("not fetched yet".to_owned()),
            rates: VecDeque::new(),
            error: None,
            polled_at: Instant::now(),
        };
        Ok(Self {
            urls: client.per_node().map(|(url, _)| url).collect(),
            target,
            context,
            current: None,
            state,
        })
    }

    /// Polls once, trying each node at most once.
    pub(crate) fn poll(&mut self) -> MonitorState {
        for _ in 0..self.urls.len() {
            self.state.error = self.poll_first().err().map(|error| error.to_string());
            if self.current.is_none() {
                self.urls.rotate_left(1);
            }
            if self.state.error.is_none() {
                break;
            }
        }
        let stats = self.state.stats.as_ref().ok().filter(|_| self.state.error.is_none());
        let rate =
            stats.and_then(|stats| stats.total.current_cps).map(|cps| (cps * 10.0).round() as u64);
        self.state.rates.push_front(rate);
        self.state.rates.truncate(MAX_RATES);
        self.state.polled_at = Instant::now();
        self.state.clone()
    }

    fn poll_first(&mut self) -> Result<(), CliError> {
        let url = self.urls.front().cloned().unwrap_or_default();
        let (client, polls) = match self.current.take() {
            Some(current) => current,
            // Create a new client, because a local node has a new token after a restart.
            None => {
                let mut context = self.context.clone();
                context.urls = vec![url.clone()];
                (self.target.client_for(context)?.with_timeout(TIMEOUT), 0)
            }
        };
        let stats = self.poll_stats(&client);
        // Computing health scans every call, so it is polled less often under load. After an error
        // it is polled at once, to find out whether the node is down.
        if stats.is_err() || polls.is_multiple_of(1 + self.state.health.calls as u64 / 10_000) {
            self.state.health = client.fetch(api::cluster_health())?;
            self.learn_members(&url);
        }
        self.state.stats = stats.map_err(|error| error.to_string());
        self.current = self.state.health.has_quorum().then_some((client, polls + 1));
        Ok(())
    }

    fn poll_stats(&mut self, client: &Client) -> Result<StatsView, ClientError> {
        self.state.trunks = client.fetch(api::list_trunks(&api::TrunkQuery::of_document()))?.items;
        client.fetch(api::show_stats(&StatsParams {
            by: Some("trunk".to_owned()),
            since: Some("5m".to_owned()),
            limit: Some(1_000),
            ..Default::default()
        }))
    }

    /// Adds the members' admin URLs. Over plain HTTP this is done only if the polled URL is one of
    /// them. Otherwise the connection may be a tunnel, the addresses may belong to unrelated hosts,
    /// and the token must not be sent to them.
    fn learn_members(&mut self, current: &str) {
        let scheme = current.split_once("://").map_or("https", |(scheme, _)| scheme);
        let members = self.state.health.members.iter().filter_map(|node| {
            let rpc: NodeAddress = node.rpc.as_ref()?.parse().ok()?;
            Some(format!("{scheme}://{}", rpc.of_service(node.admin?)))
        });
        let mut members: Vec<_> = members.collect();
        if scheme == "https" || members.iter().any(|url| url == current) {
            members.retain(|url| !self.urls.contains(url));
            self.urls.extend(members);
            self.urls.truncate(MAX_URLS);
        }
    }
}

/// Time after which the next node is tried.
const TIMEOUT: Duration = Duration::from_secs(3);

const MAX_RATES: usize = 500;
const MAX_URLS: usize = 64;
