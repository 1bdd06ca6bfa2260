//! The JSON types of the API. The CLI and the console deserialize the same types.
//!
//! Times are RFC 3339 in UTC with milliseconds, a duration has its unit in its name, and absent
//! values are `null`.

mod alarm;
mod audit;
mod call;
mod cdr;
mod cdr_csv;
mod certificate;
mod cluster;
mod deck;
pub(crate) mod enums;
mod limits;
mod page;
mod protection;
mod rerouted;
mod slot;
mod stats;
pub mod time;
mod trace;
mod trunk;
mod user;

pub use super::handler::*;
pub use alarm::{AcknowledgementView, AlarmReceiverView, AlarmView, AlarmsView, SilenceView};
pub use audit::{AuditChainView, AuditEntryView, AuditLogView};
pub use call::{CallDetailView, CallEndView, CallView, DialogView, LegView, TargetView, number_of};
pub use cdr::{AttemptView, CdrView, RESTORED_HEADER};
pub use cdr_csv::CSV_HEADER;
pub use certificate::CertificateView;
pub use cluster::{ClusterHealthView, NodeView};
pub use deck::{DeckFileView, DeckRateView, DeckView, RatedCall};
pub use limits::{
    LimitClassView, LimitConcurrentView, LimitCountView, LimitPerKeyView, LimitValueView,
    LimitsView,
};
pub use page::PageView;
pub use protection::{BanView, OverloadView, ProtectionView, TokenLeaseView, TopItemView, TopView};
pub use rerouted::{CallMoveView, ReroutedView};
pub use slot::{OwnerView, SlotView};
pub use stats::{
    AnomalyView, CallStatsView, StatsComparisonView, StatsPointView, StatsRowView,
    StatsSubjectView, StatsView, StatusCountView,
};
pub use trace::{
    Blame, Participant, ParticipantRole, RowKind, TraceRowView, TraceVerdict, TraceView,
    TracedCallView, TracesView,
};
pub use trunk::{TrunkChangedView, TrunkServerView, TrunkView};
pub use user::{BindingView, RegistrationView, UserView};
