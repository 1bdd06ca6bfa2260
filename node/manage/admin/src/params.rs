//! Parsers for the parameters that several resources share. They reject with problems.

use holdline_api::kind::BadRequest;
pub(super) use holdline_api::parameter::{parse, shortened};
use holdline_api::{Problem, time};
use holdline_model::{Calendar, Millis, NumberPattern};
use holdline_runtime::{Replica, ReplicaError};

/// Parses a time: RFC 3339, a date, or Unix milliseconds.
pub(super) fn time(name: &str, text: &str) -> Result<Millis, Problem> {
    time::parse(text).ok_or_else(|| {
        BadRequest::problem(
            format!("{name} \"{}\" is not a time", shortened(text)),
            format!("use the form {name}=2026-11-23T00:00:00Z, {name}=2026-11-23 or {name}=1795392000000"),
        )
    })
}

/// Returns the calendar in which dates select CDRs.
pub(super) fn billing_days(replica: &Replica) -> Result<Calendar, Problem> {
    let calendar = replica.state.limits(|table| table.settings().customers.calendar.clone());
    Ok(calendar.map_err(ReplicaError::from)?)
}

/// Like [`time()`], but a date stands for its midnight in `calendar`.
pub(super) fn time_in(calendar: &Calendar, name: &str, text: &str) -> Result<Millis, Problem> {
    time(name, text).map(|at| if time::is_date(text) { calendar.utc(at) } else { at })
}

/// Parses a phone number, or a prefix followed by `*`.
pub(super) fn number(name: &str, text: Option<&str>) -> Result<Option<NumberPattern>, Problem> {
    text.map(|text| parse(name, text, "%2B4930* (encode + as %2B)")).transpose()
}

/// Parses a duration such as `30m` or `1h30m` into milliseconds.
pub(super) fn duration_ms(name: &str, text: &str) -> Result<u64, Problem> {
    time::seconds(text).map(|seconds| seconds.saturating_mul(1_000)).ok_or_else(|| {
        let detail = format!("invalid duration \"{}\" in {name}", shortened(text));
        BadRequest::problem(detail, "use a number with a unit, such as 30m, 36h or 90d")
    })
}

/// Parses a time range, given either as `since` (a duration back from `now`) or as `from` and `to`.
pub(super) fn time_range(
    calendar: &Calendar,
    now: Millis,
    since: Option<&str>,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(Option<Millis>, Option<Millis>), Problem> {
    let Some(since) = since else { return period_in(calendar, from, to) };
    if from.is_some() || to.is_some() {
        let detail = "since cannot be combined with from or to";
        return Err(BadRequest::problem(detail, "use either since, or from and to"));
    }
    Ok((Some(Millis(now.0.saturating_sub(duration_ms("since", since)?))), None))
}

/// Parses `from` (inclusive) and `to` (exclusive). Dates are in UTC.
pub(super) fn period(
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(Option<Millis>, Option<Millis>), Problem> {
    period_in(&Calendar::default(), from, to)
}

/// Parses `from` (inclusive) and `to` (exclusive). Dates are in `calendar`.
pub(super) fn period_in(
    calendar: &Calendar,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(Option<Millis>, Option<Millis>), Problem> {
    let from = from.map(|text| time_in(calendar, "from", text)).transpose()?;
    let to = to.map(|text| time_in(calendar, "to", text)).transpose()?;
    match (from, to) {
        (Some(from), Some(to)) if from >= to => Err(BadRequest::problem(
            format!("from ({from}) is not before to ({to})"),
            "swap them; to is exclusive",
        )),
        period => Ok(period),
    }
}

/// Validates the page size, and applies the default.
pub(super) fn limit(limit: Option<usize>) -> Result<usize, Problem> {
    match limit {
        None => Ok(DEFAULT_PAGE),
        Some(limit) if (1..=MAX_PAGE).contains(&limit) => Ok(limit),
        Some(limit) => Err(BadRequest::problem(
            format!("limit {limit} is out of range"),
            format!("use 1 to {MAX_PAGE}, and continue with cursor"),
        )),
    }
}

/// Validates the `duration_s` of a ban or a silence, applies the default, and returns milliseconds.
pub(super) fn lifetime_ms(duration_s: Option<u64>) -> Result<u64, Problem> {
    let duration_s = duration_s.unwrap_or(DEFAULT_LIFETIME_S);
    if !(1..=MAX_LIFETIME_S).contains(&duration_s) {
        let detail = format!("duration_s {duration_s} is out of range");
        return Err(BadRequest::problem(detail, format!("use 1 to {MAX_LIFETIME_S} seconds")));
    }
    Ok(duration_s * 1_000)
}

const DEFAULT_LIFETIME_S: u64 = 3_600;
const MAX_LIFETIME_S: u64 = 366 * 86_400;

const DEFAULT_PAGE: usize = 100;

/// The maximum page size.
pub(super) const MAX_PAGE: usize = 1000;
