//! `[sip]` of the cluster's configuration: timers (RFC 3261 section 17, RFC 4028) and options of calls.

use std::time::Duration;

use holdline_call::CallOptions;
use holdline_model::SessionTimer;
use holdline_sip::transaction::TimerConfig;
use serde::Deserialize;
use toml::Spanned;

use super::cluster;
use super::error::ConfigFault;
use super::locate::ConfigChecker;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCalls {
    t1_ms: Option<Spanned<u64>>,
    t2_ms: Option<Spanned<u64>>,
    t4_ms: Option<Spanned<u64>>,
    max_user_message_bytes: Option<Spanned<u64>>,
    no_answer_timeout_ms: Option<Spanned<u64>>,
    target_timeout_ms: Option<Spanned<u64>>,
    max_call_duration_ms: Option<Spanned<u64>>,
    failover_statuses: Option<Vec<u16>>,
    tcp_for_large_requests: Option<bool>,
    recovery_calls_per_second: Option<Spanned<u64>>,
    session_timer: Option<RawSessionTimer>,
}

/// How session timers are dealt with.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawSessionTimer {
    mode: RawMode,
    expires_s: Option<Spanned<u64>>,
    min_se_s: Option<Spanned<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RawMode {
    Relay,
    Insert,
    Off,
}

impl RawSessionTimer {
    fn build(&self, check: &mut ConfigChecker<'_>, calls: &mut CallOptions) {
        calls.session_timer = match self.mode {
            RawMode::Relay => SessionTimer::Pass,
            RawMode::Insert => SessionTimer::Insert,
            RawMode::Off => SessionTimer::Off,
        };
        let mut seconds = |key, raw: &Option<Spanned<u64>>, default: Duration| {
            let Some(raw) = raw else { return default };
            Duration::from_secs(check.range(key, raw, 90..86_401))
        };
        calls.min_se = seconds("sip.session_timer.min_se_s", &self.min_se_s, calls.min_se);
        let key = "sip.session_timer.expires_s";
        calls.session_expires = seconds(key, &self.expires_s, calls.session_expires);
    }
}

impl RawCalls {
    /// `span`: where the section begins.
    pub(super) fn build(
        &self,
        check: &mut ConfigChecker<'_>,
        span: std::ops::Range<usize>,
    ) -> CallOptions {
        let mut calls = CallOptions::default();
        calls.timers = self.timers(check, calls.timers);
        calls.large_over_tcp = self.tcp_for_large_requests.unwrap_or(calls.large_over_tcp);
        if let Some(raw) = &self.max_user_message_bytes {
            let most = u64::try_from(holdline_model::limits::MAX_MESSAGE_BYTES).unwrap_or(u64::MAX);
            let found = check.range("sip.max_user_message_bytes", raw, 1_300..most + 1);
            calls.max_user_message_bytes = usize::try_from(found).unwrap_or(usize::MAX);
        }
        if let Some(raw) = &self.recovery_calls_per_second {
            let found = check.range("sip.recovery_calls_per_second", raw, 1..MAX_RATE + 1);
            let found = u32::try_from(found).ok().and_then(std::num::NonZeroU32::new);
            calls.recovery_rate = found.unwrap_or(calls.recovery_rate);
        }
        let no_answer = self.no_answer_timeout_ms.as_ref();
        calls.answer_timeout =
            cluster::duration(check, "sip.no_answer_timeout_ms", no_answer, calls.answer_timeout);
        let timer_b = Duration::from_millis(calls.timers.transaction_timeout_ms());
        let default = calls.target_timeout.min(timer_b).min(calls.answer_timeout);
        let target = self.target_timeout_ms.as_ref();
        calls.target_timeout = cluster::duration(check, "sip.target_timeout_ms", target, default);
        match &self.max_call_duration_ms {
            Some(raw) if *raw.get_ref() == 0 => calls.max_call_duration = None,
            Some(raw) => {
                let ms = check.range("sip.max_call_duration_ms", raw, 1..MAX_DURATION_MS + 1);
                calls.max_call_duration = Some(Duration::from_millis(ms));
            }
            None => calls.max_call_duration = None,
        }
        if let Some(raw) = &self.session_timer {
            raw.build(check, &mut calls);
        }
        if let Some(statuses) = &self.failover_statuses {
            calls.failover_statuses.clone_from(statuses);
        }
        if let Err(contradiction) = calls.validate() {
            check.fault("sip", span, ConfigFault::CallOptions(contradiction));
        }
        calls
    }

    fn timers(&self, check: &mut ConfigChecker<'_>, default: TimerConfig) -> TimerConfig {
        let max = u64::from(TimerConfig::MAX_MS);
        let mut time = |key: &str, raw: &Option<Spanned<u64>>, default: u32| {
            let found = raw.as_ref().map(|raw| check.range(key, raw, 1..max + 1));
            found.and_then(|ms| u32::try_from(ms).ok()).unwrap_or(default)
        };
        let t1 = time("sip.t1_ms", &self.t1_ms, default.t1_ms());
        let t2 = time("sip.t2_ms", &self.t2_ms, default.t2_ms());
        let t4 = time("sip.t4_ms", &self.t4_ms, default.t4_ms());
        TimerConfig::new(t1, t2, t4).unwrap_or_else(|contradiction| {
            let at = self.t1_ms.as_ref().or(self.t2_ms.as_ref()).map(Spanned::span);
            check.fault("sip.t1_ms", at.unwrap_or_default(), ConfigFault::SipTimers(contradiction));
            default
        })
    }
}

const MAX_RATE: u64 = 1_000_000;

/// 30 days: a longer call is a forgotten one.
const MAX_DURATION_MS: u64 = 30 * 86_400_000;
