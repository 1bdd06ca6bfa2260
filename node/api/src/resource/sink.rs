//! Sinks, to which the cluster pushes CDRs, and consumers, which pull them.

use holdline_model::{CdrFilter, InvalidPattern, NumberPattern};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::YesQuery;
use crate::endpoint::declare;
use crate::time::Timestamp;

declare! {
    list_sinks() -> SinksView: GET "/v1/sinks", ANY, AllTenants, Never;
    get_sink(name: &str) -> SinkView: GET "/v1/sinks/{name}", ANY, AllTenants, Never;
    seek_sink(name: &str) ?SeekQuery -> SinkView:
        POST "/v1/sinks/{name}/seek", ADMIN, AllTenants, Change;
    list_cdr_consumers() -> CdrConsumersView: GET "/v1/cdrs/consumers", ANY, AllTenants, Never;
    get_cdr_consumer(name: &str) -> CdrConsumerView:
        GET "/v1/cdrs/consumers/{name}", ANY, AllTenants, Never;
    create_cdr_consumer(name: &str) +CdrConsumerBody -> CdrConsumerView:
        PUT "/v1/cdrs/consumers/{name}", BILLING, AllTenants, Change;
    // A consumer commits its cursor every second. Audited as changes, these entries would evict
    // all others.
    commit_cdr_consumer(name: &str) ?CommitQuery -> ():
        POST "/v1/cdrs/consumers/{name}/commit", BILLING, AllTenants, Read;
    remove_cdr_consumer(name: &str) ?YesQuery -> ():
        DELETE "/v1/cdrs/consumers/{name}", BILLING, AllTenants, Change;
}

/// The configured sinks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SinksView {
    /// The sinks, in the order of the configuration.
    pub items: Vec<SinkView>,
}

/// A destination to which the cluster pushes CDRs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SinkView {
    /// The sink's name.
    pub name: String,
    /// `postgres`, `s3`, `https` or `kafka`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The address of the destination, without credentials.
    pub destination: String,
    /// The state of the delivery.
    pub state: SinkState,
    /// Why the last attempt failed; `null` unless `state` is `failing`.
    pub error: Option<String>,
    /// The node that delivers, which is the leader; `null` if there is none.
    pub node: Option<u64>,
    /// Every CDR up to this id has been delivered, or does not pass the filter.
    pub cursor: String,
    /// When the cursor last moved.
    pub committed_at: Timestamp,
    /// The number of CDRs after the cursor, before filtering. Counting stops at 1,000. It is `null`,
    /// like `lag_s`, while this node is still fetching these CDRs.
    pub pending: Option<u64>,
    /// How long ago the call of the first pending CDR ended, in seconds; 0 if none is pending.
    pub lag_s: Option<u64>,
    /// Set if CDRs before this id were purged before the sink had them. A seek clears it.
    pub missed_before: Option<String>,
    /// The CDRs that the sink gets.
    pub filter: CdrFilterView,
}

/// The state of a sink. It is `starting` until a new leader or configuration has made an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SinkState {
    Starting,
    Ok,
    Lagging,
    Failing,
}

impl SinkState {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ok => "ok",
            Self::Lagging => "lagging",
            Self::Failing => "failing",
        }
    }
}

/// Selects CDRs. A CDR must pass every list that is not empty. A request may omit any field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CdrFilterView {
    /// Only the CDRs of these tenants.
    #[schema(required = true)]
    pub tenants: Vec<String>,
    /// No CDRs of these tenants.
    #[schema(required = true)]
    pub exclude_tenants: Vec<String>,
    /// Only calls that came from or went to one of these trunks.
    #[schema(required = true)]
    pub trunks: Vec<String>,
    /// Only calls from these numbers; a trailing * matches a prefix.
    #[schema(required = true)]
    pub callers: Vec<String>,
    /// Only calls to these numbers; a trailing * matches a prefix.
    #[schema(required = true)]
    pub callees: Vec<String>,
    /// Only calls that were answered.
    #[schema(required = true)]
    pub answered_only: bool,
}

impl From<&CdrFilter> for CdrFilterView {
    fn from(filter: &CdrFilter) -> Self {
        let [tenants, exclude_tenants, trunks] =
            [&filter.tenants, &filter.exclude_tenants, &filter.trunks]
                .map(|names| names.iter().map(ToString::to_string).collect::<Vec<_>>());
        let text =
            |it: &NumberPattern| it.text().to_owned() + if it.is_prefix() { "*" } else { "" };
        let [callers, callees] =
            [&filter.callers, &filter.callees].map(|all| all.iter().map(text).collect::<Vec<_>>());
        let answered_only = filter.answered_only;
        Self { tenants, exclude_tenants, trunks, callers, callees, answered_only }
    }
}

impl CdrFilterView {
    /// Converts the filter.
    ///
    /// # Errors
    /// A caller or callee is neither a number nor a prefix.
    pub fn parse(&self) -> Result<CdrFilter, InvalidPattern> {
        let names = |all: &[String]| all.iter().map(|it| it.as_str().into()).collect();
        let numbers = |all: &[String]| all.iter().map(|it| it.parse()).collect::<Result<_, _>>();
        Ok(CdrFilter {
            tenants: names(&self.tenants),
            exclude_tenants: names(&self.exclude_tenants),
            trunks: names(&self.trunks),
            callers: numbers(&self.callers)?,
            callees: numbers(&self.callees)?,
            answered_only: self.answered_only,
        })
    }

    /// Returns one line for display, such as `tenants=acme,globex answered_only`.
    #[must_use]
    pub fn summary(&self) -> String {
        let lists = [
            ("tenants", &self.tenants),
            ("exclude_tenants", &self.exclude_tenants),
            ("trunks", &self.trunks),
            ("callers", &self.callers),
            ("callees", &self.callees),
        ];
        let set = lists.iter().filter(|(_, values)| !values.is_empty());
        let mut parts: Vec<_> =
            set.map(|(key, values)| format!("{key}={}", values.join(","))).collect();
        parts.extend(self.answered_only.then(|| "answered_only".to_owned()));
        if parts.is_empty() { "all CDRs".to_owned() } else { parts.join(" ") }
    }
}

/// The consumers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrConsumersView {
    /// The consumers, oldest first.
    pub items: Vec<CdrConsumerView>,
}

/// A named cursor and filter of a client that pulls CDRs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrConsumerView {
    /// The consumer's name.
    pub name: String,
    /// Every CDR up to this id has been processed, or does not pass the filter.
    pub cursor: String,
    /// When the cursor was committed.
    pub committed_at: Timestamp,
    /// The id of the newest CDR, if it is known. After an export that began later and ran to its
    /// end, the client may commit this id, so that CDRs which do not pass the filter can be purged.
    pub newest: Option<String>,
    /// How long ago the call of the first CDR after the cursor ended, in seconds; `null` while this
    /// node is still fetching that CDR.
    pub lag_s: Option<u64>,
    /// Whether the cursor comes from a backup, so that the client may have seen later CDRs already.
    pub restored: bool,
    /// The CDRs that the consumer gets.
    pub filter: CdrFilterView,
}

/// A new consumer.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CdrConsumerBody {
    /// Where the consumer starts: `oldest` (the default), `now`, or after the CDR with this id.
    #[schema(example = "oldest")]
    pub start: Option<String>,
    /// The CDRs that the consumer gets. It cannot be changed later.
    pub filter: CdrFilterView,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CommitQuery {
    /// The cursor that the client has read. The commit is rejected if the cursor is elsewhere
    #[param(example = "1.0")]
    pub from: String,
    /// The id of the last CDR that the client has processed
    #[param(example = "1.1")]
    pub to: String,
    /// A random number for this run of the client, with which a repeat of its own commit succeeds
    pub run: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SeekQuery {
    /// Where the sink continues: `oldest`, `now`, or after the CDR with this id
    #[param(example = "oldest")]
    pub to: String,
    /// Confirm that CDRs are skipped or sent again
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}
