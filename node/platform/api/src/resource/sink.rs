//! Sinks, to which the cluster pushes CDRs, and consumers, which pull them. A sink is added, changed
//! and removed through [`super::SINKS`].

use holdline_derive::{View, endpoints};
use holdline_model::{CdrFilter, CdrId, InvalidPattern, Name, NodeId, NumberPattern};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::YesQuery;
use crate::operation::{RequestBody, Segment, SegmentForm, status};
use crate::table::{Cell, ToCell};
use crate::time::Timestamp;
use crate::{as_text, schema};

endpoints! {
    handler: SinkApi,
    tag: "cdrs",

    /// List the sinks with their state and lag
    fn list_sinks() -> SinksView {
        route: GET "/v1/sinks",
        roles: ANY,
        audit: Never,
        responses: [status(200, "The sinks")],
    }

    /// Show a sink's state and lag
    fn get_sink(#[path(SINK_NAME)] name: String) -> SinkView {
        route: GET "/v1/sinks/{name}",
        roles: ANY,
        audit: Never,
        responses: [status(200, "The sink")],
        problems: [NotFound],
        command: "sink show",
    }

    /// Move a sink's cursor, to skip CDRs or to send them again
    fn seek_sink(#[path(SINK_NAME)] name: String, query: SeekQuery) -> SinkView {
        route: POST "/v1/sinks/{name}/seek",
        roles: ADMIN,
        audit: Change,
        responses: [status(200, "The sink")],
        problems: [NotFound, CdrsHeld, ConfirmationRequired],
    }

    /// Send a sink's quarantined CDRs again
    ///
    /// Each is sent once, in the background. One that is rejected again stays in the quarantine.
    fn replay_quarantine(#[path(SINK_NAME)] name: String) -> SinkView {
        route: POST "/v1/sinks/{name}/quarantine/replay",
        roles: ADMIN,
        audit: Change,
        responses: [status(200, "The sink")],
        problems: [NotFound],
    }

    /// Empty a sink's quarantine, so that its CDRs are never delivered and can be purged
    fn discard_quarantine(#[path(SINK_NAME)] name: String, query: YesQuery) -> SinkView {
        route: DELETE "/v1/sinks/{name}/quarantine",
        roles: ADMIN,
        audit: Change,
        responses: [status(200, "The sink")],
        problems: [NotFound, ConfirmationRequired],
    }

    /// List the CDR consumers
    fn list_cdr_consumers() -> CdrConsumersView {
        route: GET "/v1/cdrs/consumers",
        roles: ANY,
        audit: Never,
        responses: [status(200, "The consumers")],
    }

    /// Show a CDR consumer's cursor and filter
    fn get_cdr_consumer(#[path(CONSUMER_NAME)] name: String) -> CdrConsumerView {
        route: GET "/v1/cdrs/consumers/{name}",
        roles: ANY,
        audit: Never,
        responses: [status(200, "The consumer")],
        problems: [NotFound],
    }

    /// Create a CDR consumer
    ///
    /// CDRs are not purged until the consumer has committed them.
    fn create_cdr_consumer(#[path(NEW_CONSUMER)] name: String, body: CdrConsumerBody) -> CdrConsumerView {
        route: PUT "/v1/cdrs/consumers/{name}",
        roles: BILLING,
        audit: Change,
        body: RequestBody::json(r#"{"start": "oldest"}"#, CdrConsumerBody::NEXT_STEP)
            .detail(|error| format!("invalid consumer: {error}"))
            .optional(),
        responses: [status(200, "The consumer")],
        problems: [AlreadyExists, CdrsHeld],
    }

    /// Move a CDR consumer's cursor forward, if it is where the client read it
    fn commit_cdr_consumer(#[path(CONSUMER_NAME)] name: String, query: CommitQuery) {
        route: POST "/v1/cdrs/consumers/{name}/commit",
        roles: BILLING,
        // A consumer commits its cursor every second. Audited as changes, these entries would evict
        // all others.
        audit: Read,
        responses: [status(204, "Done")],
        problems: [NotFound, CdrsHeld],
    }

    /// Remove a CDR consumer, so that it no longer delays purging
    fn remove_cdr_consumer(#[path(CONSUMER_NAME)] name: String, query: YesQuery) {
        route: DELETE "/v1/cdrs/consumers/{name}",
        roles: BILLING,
        audit: Change,
        responses: [status(204, "Done")],
        problems: [NotFound, ConfirmationRequired],
    }
}

const SINK_NAME: Segment =
    Segment { description: "The sink's name", example: "billing", form: SegmentForm::Name };

const CONSUMER_NAME: Segment = Segment { description: "The consumer's name", ..SINK_NAME };

const NEW_CONSUMER: Segment = Segment { example: "erp", ..CONSUMER_NAME };

/// The configured sinks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SinksView {
    /// The sinks, in the order of the configuration.
    pub items: Vec<SinkView>,
}

/// A destination to which the cluster pushes CDRs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct SinkView {
    #[view(column = "Sink")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    #[view(column = "Type")]
    #[serde(rename = "type")]
    pub kind: SinkType,
    #[view(column = "State")]
    pub state: SinkState,
    /// How long ago the call of the first pending CDR ended, in seconds; 0 if none is pending.
    #[view(column = "Lag")]
    pub lag_s: Option<u64>,
    /// The number of CDRs after the cursor, before filtering. Counting stops at 1,000. It is `null`,
    /// like `lag_s`, while this node is still fetching these CDRs.
    #[view(column = "Pending", cell = Self::backlog)]
    pub pending: Option<u64>,
    /// Every CDR up to this id has been delivered or quarantined, or does not pass the filter.
    #[view(column = "Cursor")]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CdrId)]
    pub cursor: CdrId,
    /// When the cursor last moved.
    #[view(detail = "Committed")]
    pub committed_at: Timestamp,
    /// The address of the destination, without credentials.
    #[view(column = "Destination")]
    pub destination: String,
    /// The CDRs that the sink gets.
    #[view(detail = "Filter")]
    pub filter: CdrFilterView,
    /// The node that delivers, which is the leader; `null` if there is none.
    #[view(detail = "Node")]
    #[schema(value_type = Option<u64>)]
    pub node: Option<NodeId>,
    /// Why the last attempt failed; `null` unless `state` is `failing`.
    #[view(detail = "Error")]
    pub error: Option<String>,
    /// Set if CDRs before this id were purged before the sink had them. A seek clears it.
    #[view(detail = "Missed", cell = Self::gap)]
    #[serde(with = "as_text::optional")]
    #[schema(value_type = Option<schema::CdrId>)]
    pub missed_before: Option<CdrId>,
    /// The ids of the CDRs that the destination has rejected, oldest first. Beyond 256, some items
    /// are ranges such as `4711.0 to 4790.2`, which also contain delivered CDRs.
    #[view(detail = "Quarantined")]
    pub quarantined: Vec<String>,
    /// The destination's error for the last CDR that it rejected; `null` if none is quarantined.
    #[view(detail = "Rejection")]
    pub rejection: Option<String>,
}

impl SinkView {
    /// Counting the pending CDRs reads them, so it stops here.
    pub const MAX_PENDING: usize = 1_000;

    /// Describes the last error and the missed and quarantined CDRs, which do not fit into a list.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        let quarantine = self.quarantined.first().zip(self.rejection.as_ref());
        let quarantine = quarantine.map(|(oldest, reason)| {
            format!("CDRs are quarantined, starting with {oldest}: {reason}")
        });
        self.error.clone().into_iter().chain(self.gap()).chain(quarantine)
    }

    fn gap(&self) -> Option<String> {
        self.missed_before.map(|id| format!("CDRs before {id} were purged before it had them all"))
    }

    fn backlog(&self) -> Cell {
        match self.pending {
            Some(count) if count >= Self::MAX_PENDING as u64 => Cell::Number(format!("{count}+")),
            count => count.to_cell(),
        }
    }
}

/// The kind of a sink's destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum SinkType {
    Postgres,
    S3,
    Https,
    Kafka,
}

/// The state of a sink. It is `starting` until a new leader or configuration has made an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum SinkState {
    Starting,
    #[view(tone = Good)]
    Ok,
    #[view(tone = Warn)]
    Lagging,
    #[view(tone = Bad)]
    Failing,
}

/// Selects CDRs. A CDR must pass every list that is not empty. A request may omit any field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CdrFilterView {
    /// Only the CDRs of these tenants.
    #[schema(required = true, value_type = Vec<schema::Name>)]
    pub tenants: Vec<Name>,
    /// No CDRs of these tenants.
    #[schema(required = true, value_type = Vec<schema::Name>)]
    pub exclude_tenants: Vec<Name>,
    /// Only calls that came from or went to one of these trunks.
    #[schema(required = true, value_type = Vec<schema::Name>)]
    pub trunks: Vec<Name>,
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
        let text = |pattern: &NumberPattern| {
            pattern.text().to_owned() + if pattern.is_prefix() { "*" } else { "" }
        };
        Self {
            tenants: filter.tenants.clone(),
            exclude_tenants: filter.exclude_tenants.clone(),
            trunks: filter.trunks.clone(),
            callers: filter.callers.iter().map(text).collect(),
            callees: filter.callees.iter().map(text).collect(),
            answered_only: filter.answered_only,
        }
    }
}

impl CdrFilterView {
    /// Converts the filter.
    ///
    /// # Errors
    /// A caller or callee is neither a number nor a prefix.
    pub fn parse(&self) -> Result<CdrFilter, InvalidPattern> {
        Ok(CdrFilter {
            tenants: self.tenants.clone(),
            exclude_tenants: self.exclude_tenants.clone(),
            trunks: self.trunks.clone(),
            callers: self.callers.iter().map(|text| text.parse()).collect::<Result<_, _>>()?,
            callees: self.callees.iter().map(|text| text.parse()).collect::<Result<_, _>>()?,
            answered_only: self.answered_only,
        })
    }

    /// Returns one line for display, such as `tenants=acme,globex answered_only`.
    #[must_use]
    pub fn summary(&self) -> String {
        let joined = |names: &[Name]| names.iter().map(Name::as_str).collect::<Vec<_>>().join(",");
        let lists = [
            ("tenants", joined(&self.tenants)),
            ("exclude_tenants", joined(&self.exclude_tenants)),
            ("trunks", joined(&self.trunks)),
            ("callers", self.callers.join(",")),
            ("callees", self.callees.join(",")),
        ];
        let set = lists.iter().filter(|(_, values)| !values.is_empty());
        let mut parts: Vec<_> = set.map(|(key, values)| format!("{key}={values}")).collect();
        parts.extend(self.answered_only.then(|| "answered_only".to_owned()));
        if parts.is_empty() { "all CDRs".to_owned() } else { parts.join(" ") }
    }
}

impl ToCell for CdrFilterView {
    fn to_cell(&self) -> Cell {
        Cell::Text(self.summary())
    }
}

/// The consumers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrConsumersView {
    /// The consumers, oldest first.
    pub items: Vec<CdrConsumerView>,
}

/// A named cursor and filter of a client that pulls CDRs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CdrConsumerView {
    #[view(column = "Consumer")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// Every CDR up to this id has been processed, or does not pass the filter.
    #[view(column = "Cursor")]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CdrId)]
    pub cursor: CdrId,
    #[view(column = "Committed")]
    pub committed_at: Timestamp,
    /// The id of the newest CDR, if it is known. After an export that began later and ran to its
    /// end, the client may commit this id, so that CDRs which do not pass the filter can be purged.
    #[serde(with = "as_text::optional")]
    #[schema(value_type = Option<schema::CdrId>)]
    pub newest: Option<CdrId>,
    /// How long ago the call of the first CDR after the cursor ended, in seconds; `null` while this
    /// node is still fetching that CDR.
    #[view(column = "Lag")]
    pub lag_s: Option<u64>,
    /// Whether the cursor comes from a backup, so that the client may have seen later CDRs already.
    pub restored: bool,
    /// The CDRs that the consumer gets.
    #[view(column = "Filter")]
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

impl CdrConsumerBody {
    /// The next step of the problem for an invalid body.
    pub const NEXT_STEP: &str =
        r#"send JSON such as {"start": "oldest", "filter": {"tenants": ["acme"]}}"#;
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
