//! OpenAPI string enums for fields that are serialized as plain strings. The values come from the
//! underlying types.

use holdline_guard::{BanReason, SourceLimitCause, TopDimension};
use holdline_model::access::{AccessRole, AuditKind};
use holdline_model::alarm::Severity;
use holdline_model::program::{CallStatus, Origin};
use holdline_model::{
    CancelCause, Disposition, HangupBy, NodeRole, Phase, Relocation, StirResult, TransferReason,
    Transport,
};
use holdline_routing::Reachability;
use holdline_twiml::twilio::direction;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{ObjectBuilder, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

macro_rules! enums {
    ($($name:ident = $enums:expr;)+) => {$(
        #[derive(Debug)]
        pub struct $name;

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                ObjectBuilder::new().schema_type(Type::String).enum_values(Some($enums)).into()
            }
        }

        impl ToSchema for $name {}
    )+};
}

enums! {
    AlarmSeverity = [Severity::Warning, Severity::Critical].map(Severity::as_str);
    AuditEntryKind = AuditKind::ALL.map(AuditKind::as_str);
    StirOutcome = StirResult::ALL.map(StirResult::as_str);
    TokenRole = AccessRole::ALL.map(AccessRole::as_str);
    BanCause = [
        BanReason::Operator,
        BanReason::RateLimit(SourceLimitCause::Packets),
        BanReason::RateLimit(SourceLimitCause::Transactions),
        BanReason::RateLimit(SourceLimitCause::AuthFailures),
        BanReason::RateLimit(SourceLimitCause::Exempt),
        BanReason::RateLimit(SourceLimitCause::Untracked),
    ].map(|reason| reason.to_string());
    BanExtent = ["new", "all"];
    CallPhase = [Phase::Inviting, Phase::Answered, Phase::Confirmed, Phase::Finished]
        .map(phase);
    CallStatusName = CallStatus::ALL.map(CallStatus::as_str);
    CallDirection = [Origin::Inbound, Origin::Api].map(direction);
    CdrDisposition = [
        Disposition::Answered,
        Disposition::NoAnswer,
        Disposition::Busy,
        Disposition::Failed,
        Disposition::Canceled,
    ].map(Disposition::as_str);
    CdrRating = ["rated", "free", "unpriced", "no_deck"];
    RecordType = ["cdr", "interim"];
    CdrKind = ["call", "transfer", "forward", "dial"];
    CancelReason = [CancelCause::Caller, CancelCause::NoAnswer, CancelCause::Admin, CancelCause::Replaced, CancelCause::AddressLost, CancelCause::Redirected].map(cancel_reason);
    EndReason = holdline_model::EndReason::ALL.iter().map(|reason| reason.as_str());
    HangupSide = [
        HangupBy::Caller,
        HangupBy::Callee,
        HangupBy::Admin,
        HangupBy::Timer,
        HangupBy::Switch,
    ].map(HangupBy::as_str);
    MemberKind = ["voter", "learner", "expected", "removed"];
    MemberRole = [NodeRole::Full, NodeRole::Witness].map(NodeRole::as_str);
    OwnerReason = [
        TransferReason::Formed,
        TransferReason::Failure,
        TransferReason::Drain,
        TransferReason::Failback,
        TransferReason::Restart,
    ].map(TransferReason::as_str);
    RelocationState = Relocation::ALL.map(Relocation::as_str);
    SipTransport = Transport::ALL.map(Transport::param);
    TopDimensionName = TopDimension::ALL.map(TopDimension::as_str);
    TrunkReachability = [Reachability::Reachable, Reachability::Suspect, Reachability::Unreachable]
        .map(Reachability::as_str);
    TrunkDirection = ["both", "inbound", "outbound"];
    TrunkRegistrationState = ["registered", "registering", "failed"];
    TrunkState = ["up", "recovering", "down", "disabled", "unusable"];
}

/// Returns the API's name for a phase.
pub(crate) const fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Inviting => "inviting",
        Phase::Answered => "answered",
        Phase::Confirmed => "confirmed",
        Phase::Finished => "finished",
    }
}

pub(crate) const fn cancel_reason(cause: CancelCause) -> &'static str {
    match cause {
        CancelCause::Caller => "caller",
        CancelCause::NoAnswer => "no_answer",
        CancelCause::Admin => "admin",
        CancelCause::Replaced => "replaced",
        CancelCause::AddressLost => "address_lost",
        CancelCause::Redirected => "redirected",
    }
}
