//! What a tenant's token may see and ask. Everything that is not listed here is hidden or rejected.
//!
//! Never list a field that can contain a carrier's name, address, Call-ID, tag or text, a number as
//! sent to a carrier, a route, a cost or margin, or anything of another tenant. Words are separated
//! by white space.

use holdline_api as api;

/// The visible fields of each schema in the OpenAPI document. `Type.field` lists the keys of a
/// free-form object, where `*` stands for all.
pub(super) const SHOWN: &[(&str, &str)] = &[
    ("PageView", "items next"),
    // Calls
    (
        "CallView",
        "id state slot owner tenant trunk_in trunk_out from to started_at answered_at ended_at status
         direction calling_party called_party held application metadata duration_s price currency",
    ),
    ("CallView.metadata", "*"),
    (
        "CallDetailView",
        "step epoch owners relocation stir caller early_status cancel_reason answer_deadline
         end_deadline end media script caller_party callee_party last_transfer",
    ),
    ("LegView", "trunk call_id peer local relocation dialog media"),
    ("LegMediaView", "relay latched codec srtp quality"),
    ("MediaQualityView", "packets loss_percent jitter_ms round_trip_ms mos"),
    ("DialogView", "local remote local_cseq remote_cseq remote_target route_set"),
    ("CallEndView", "at hangup_by status end_reason cause verdict cdr expires_at"),
    ("OwnerView", "node epoch since reason"),
    ("StirView", "result signed signed_origid"),
    // Events
    ("EventView", "id type timestamp tenant data"),
    (
        "EventDataView",
        "call_id status direction from to metadata side party duration_s price currency sip_status cause
         end_reason aor contact reason",
    ),
    ("EventDataView.metadata", "*"),
    // CDRs
    ("CdrPageView", "items next lost"),
    (
        "CdrView",
        "id call tenant trunk_in trunk_out from to caller_call_id caller_address started_at
         admitted_at answered_at ended_at duration_ms disposition status cause hangup_by owners
         takeovers relocation kind diverted_by q850_cause emergency stir_result stir_signed
         record_type caller callee received_caller received_callee pop pdd_ms ack_missing
         answered_after_cancel rating billed_seconds price overrun currency sell_deck sell_deck_version
         sell_prefix sell_rate sell_connect_fee sell_minimum_s sell_increment_s user media
         direction application metadata end_reason end_estimated",
    ),
    ("CdrView.metadata", "*"),
    ("CdrMediaView", "caller callee"),
    ("LostCdrsView", "from to detected_at accepted"),
    ("SummaryView", "from to incomplete totals rows"),
    (
        "SummaryRowView",
        "day from to tenant trunk_in trunk destination prefix user calls answered rejected attempts
         asr_percent pdd_avg_ms duration_ms billed_seconds unpriced ack_missing currency price",
    ),
    // Status callbacks
    ("WebhookView", "type name url tenant events state error pending lag_s dead_letters lost"),
    ("DeadLetterView", "id since reason url event"),
    ("DeadLettersChangedView", "count remaining"),
    // Money
    (
        "BalanceView",
        "tenant currency balance topped_up charged overrun spent_today reserved reserving_calls
         available prepaid credit_limit daily_limit low_balance limit_reached",
    ),
    ("TopUpView", "number at key amount balance"),
    // Traces
    ("TracesView", "items next since gaps"),
    (
        "TracedCallView",
        "id started_at tenant trunk from to call_id status end_reason caller_address",
    ),
    ("TraceView", "call participants rows gaps verdict"),
    ("TraceRowView", "at offset_ms kind from to text status retransmission flow message"),
    ("Participant", "role name address"),
    ("TraceVerdict", "failed blame text"),
    // Statistics
    ("StatsView", "from to incomplete total rows omitted rejections"),
    ("StatsRowView", "subject stats active_calls current_cps series"),
    ("StatsSubjectView", "name trunk trunk_in tenant destination pop"),
    ("RejectedCallsView", "tenant trunk_in reason status count"),
    ("StatsPointView", "at stats"),
    (
        "CallStatsView",
        "attempts pending answered rejected asr_percent ner_percent seer_percent isa_percent sdc
         acd_ms duration_ms minutes pdd_p50_ms pdd_p95_ms pdd_p99_ms cps_peak calls_peak statuses
         stir_results mos loss_percent",
    ),
    ("StatusCountView", "status count"),
    ("StirCountView", "result count"),
    ("StatsComparisonView", "from incomplete evaluated anomalies"),
    ("AnomalyView", "subject metric since status summary before after"),
    // The tenant's own trunks
    (
        "TrunkView",
        "name tenant address resolves_to lookup_error state down_until disabled disabled_since
         probed prober
         reachability latency_ms calls registrations",
    ),
    ("TrunkServerView", "server transport addresses priority weight"),
    ("TrunkRegistrationView", "aor pop state local expires_at next_attempt_at failure"),
    ("TrunkDetailView", "config"),
    (
        "TrunkDetailView.config",
        "name tenant address transport proxy sources auth tech_prefix called_number probe register
         cps channels media srtp srtp_keying dtmf codecs",
    ),
    // The tenant itself
    (
        "TenantView",
        "name state suspension suspended_users cps channels calls balance trunks domains config",
    ),
    (
        "TenantView.config",
        "name cps channels sell_deck currency unpriced prepaid credit_limit daily_limit low_balance
         api_requests_per_second api_burst",
    ),
    ("TenantDetailView", "user_count users number_count numbers"),
    ("AuthTokenView", "account_sid auth_token webhook_secret"),
    ("TenantTrunkView", "name cps channels calls"),
    ("SuspensionView", "tenant user since hang_up"),
    // Users and numbers
    ("UserView", "aor tenant max_bindings changed_at"),
    ("RegistrationView", "aor bindings"),
    (
        "BindingView",
        "key contact q_thousandths path instance reg_id push_provider transport peer local
         registered_at granted_s expires_at",
    ),
    ("SubscriptionView", "id tenant subscriber resource event lamp peer expires_at"),
    ("NumberView", "number count tenant target"),
    ("NumbersChangedView", "added changed removed unchanged effects"),
    // Access
    ("IdentityView", "name role tenant expires_at"),
    ("TokenView", "expired created_at created_by certificate secret"),
    (
        "AuditEntryView",
        "seq at kind actor tenant role source node action status count details request previous hash",
    ),
];

/// The fields and query parameters whose value is a trunk. It must be one of the tenant's own.
pub(super) const TRUNKS: &str = "trunk trunk_in trunk_out";

/// The other parameters of a GET.
pub(super) const PARAMETERS: &str = "
    consistency limit cursor after reverse format since from to step
    tenant state status failed rejected q number caller callee call call_id destination pop
    user target kind actor type follow";

/// The values of `by`.
pub(super) const GROUPS: &str = "tenant trunk_in destination prefix user pop day hour minute";

/// The endpoints that may send a restricted token something other than JSON, and the OpenAPI
/// document. Their handlers apply the view, or send nothing that it would hide.
pub(super) const STREAMS: &[&str] = &[
    api::list_cdrs::PATH,
    api::export_cdrs::PATH,
    api::stream_events::PATH,
    api::download_trace::PATH,
    api::export_numbers::PATH,
    api::export_deck::PATH,
    api::metrics::PATH,
    api::openapi::PATH,
];

pub(super) fn has(words: &str, word: &str) -> bool {
    words.split_ascii_whitespace().any(|it| it == word)
}
