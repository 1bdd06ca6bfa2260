//! Bans, top talkers and overload control.

use std::sync::Arc;
use std::time::Duration;

use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    BanExtent, BanQuery, BanView, OverloadView, PageView, Problem, ProtectionApi, ProtectionView,
    TopQuery, TopScope, TopView,
};
use holdline_cluster::gossip::NodeTexts;
use holdline_control::{ClusterApiError, Control};
use holdline_guard::{Ban, BanReason, BanScope, OverloadState, TopDimension};
use holdline_model::{Cidr, Command, Format};
use holdline_protect::ban_sync;
use holdline_protect::{BanEvent, Protection};
use holdline_runtime::{Replica, ReplicaError};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::dispatch::Context;
use crate::params;

const DEFAULT_TOP: usize = 20;
const MAX_TOP: usize = 100;
const COMMIT_WAIT: Duration = Duration::from_secs(1);

pub(super) struct NodeProtection {
    protection: Arc<Protection>,
    replica: Replica,
    /// Includes the top talkers of the other nodes.
    gossiped: watch::Receiver<Arc<NodeTexts>>,
}

impl ProtectionApi<Context> for NodeProtection {
    async fn list_bans(&self, _: &Context) -> Result<PageView<BanView>, Problem> {
        let bans = self.protection.bans.load();
        let items =
            bans.active(self.protection.clock.now()).map(|ban| self.ban_view(ban)).collect();
        Ok(PageView { items, next: None })
    }

    async fn add_ban(
        &self,
        Context { caller, .. }: &Context,
        cidr: String,
        query: BanQuery,
    ) -> Result<BanView, Problem> {
        let block = parse_cidr(&cidr)?;
        let lifetime_ms = params::lifetime_ms(query.duration_s)?;
        let scope = match query.scope {
            BanExtent::New => BanScope::New,
            BanExtent::All => BanScope::All,
        };
        let until = self.protection.clock.now().plus_ms(lifetime_ms);
        let (reply, outcome) = oneshot::channel();
        self.protection.submit(BanEvent::Add { block, until, scope, reply });
        let ban =
            outcome.await.map_err(|_| ReplicaError::Overloaded)?.map_err(ClusterApiError::Ban)?;
        self.commit(&ban).await;
        let view = self.ban_view(&ban);
        caller.changed("ban", &(), &view);
        Ok(view)
    }

    async fn remove_ban(&self, context: &Context, cidr: String) -> Result<(), Problem> {
        let block = parse_cidr(&cidr)?;
        let (reply, outcome) = oneshot::channel();
        self.protection.submit(BanEvent::Remove { block, reply });
        let lifted =
            outcome.await.map_err(|_| ReplicaError::Overloaded)?.map_err(ClusterApiError::Ban)?;
        self.commit(&lifted).await;
        context.caller.changed("ban.cidr", &block.to_string(), &());
        Ok(())
    }

    async fn top(&self, _: &Context, word: String, query: TopQuery) -> Result<TopView, Problem> {
        let Some(dimension) = TopDimension::from_word(&word) else {
            let detail = format!("unknown dimension \"{}\"", params::shortened(&word));
            return Err(NotFound::problem(detail, "use sources, tenants, callers or destinations"));
        };
        let limit = query.limit.unwrap_or(DEFAULT_TOP);
        if !(1..=MAX_TOP).contains(&limit) {
            let detail = format!("limit {limit} is out of range");
            return Err(BadRequest::problem(detail, format!("use 1 to {MAX_TOP}")));
        }
        let tops = &self.protection.tops;
        let now_ns = self.protection.clock.elapsed_ns();
        let list = match query.scope {
            TopScope::Node => tops.local(dimension, now_ns, limit),
            TopScope::Cluster => tops.merged(dimension, now_ns, limit, &self.gossiped.borrow()),
        };
        Ok(TopView::new(dimension, list))
    }

    async fn show_protection(&self, _: &Context) -> Result<ProtectionView, Problem> {
        let protection = &self.protection;
        let (sources, max_sources) = protection.sources();
        let calls = protection.gate.counts();
        let (overload, load) = protection.overload();
        let cps_limit = match overload {
            OverloadState::Open => None,
            OverloadState::Limited { per_second } => Some(per_second),
        };
        Ok(ProtectionView {
            node: protection.me.0,
            overload: OverloadView {
                limited: cps_limit.is_some(),
                cps_limit,
                queue_us: load.queue_ns / 1_000,
                lag_us: load.lag_ns / 1_000,
                commit_us: load.commit_ns / 1_000,
            },
            calls_admitted: calls.admitted,
            calls_rejected: calls.rejected,
            emergency_calls: calls.emergencies,
            sources,
            max_sources,
            bans: protection.bans.load().active(protection.clock.now()).count(),
            leases: protection.allowances.status().iter().map(Into::into).collect(),
        })
    }
}

impl NodeProtection {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            protection: Arc::clone(&control.services.protection),
            replica: control.replica.clone(),
            gossiped: control.gossiped.clone(),
        }
    }

    /// Commits a manual ban that is already in effect, so that a flood does not delay its own ban.
    /// Without a quorum, the next leader commits it.
    async fn commit(&self, ban: &Ban) {
        if ban.reason == BanReason::Operator && self.replica.state.format() >= Format::V2 {
            let command = Command::Ban(Box::new(ban_sync::stored(ban)));
            let _or_later = timeout(COMMIT_WAIT, self.replica.committed(&command)).await;
        }
    }

    /// Converts the times of a ban from the cluster clock to UTC.
    fn ban_view(&self, ban: &Ban) -> BanView {
        let offset = self.protection.clock.read().offset;
        BanView::from(&Ban { at: offset.to_utc(ban.at), until: offset.to_utc(ban.until), ..*ban })
    }
}

fn parse_cidr(text: &str) -> Result<Cidr, Problem> {
    params::parse("cidr", text, "192.0.2.0/24")
}
