//! `[[barring]]`: barred prefixes and block lists.

use std::collections::BTreeSet;

use holdline_routing::{Barring, RuleError, parse_time};
use serde::Deserialize;
use toml::{Spanned, Value};

use super::TrunkConfig;
use super::conditions::{RawConditions, RawList, number_set, numbers};
use super::error::ConfigFault;
use super::locate::ConfigChecker;
use super::rules::checked;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawBarring {
    name: Spanned<String>,
    prefixes: RawList,
    callees: RawList,
    except: RawList,
    tenants: RawList,
    from_trunks: RawList,
    pops: RawList,
    callers: RawList,
    times: RawList,
    time_zone: Option<Spanned<String>>,
    status: Option<Spanned<u16>>,
    reason: Option<Spanned<String>>,
    /// With or without quotes.
    until: Option<Spanned<Value>>,
}

pub(super) fn build_all(
    check: &mut ConfigChecker<'_>,
    raw: Vec<Spanned<RawBarring>>,
    trunks: &[TrunkConfig],
) -> Vec<Barring> {
    if let Some((last, count)) = raw.iter().zip(1..).last() {
        check.range("barring", &Spanned::new(last.span(), count), 0..MAX_BARRINGS + 1);
    }
    let mut names = BTreeSet::new();
    let barrings = raw.into_iter().map(Spanned::into_inner).map(|raw| {
        if !names.insert(raw.name.get_ref().clone()) {
            let fault = ConfigFault::Duplicate { value: raw.name.get_ref().clone() };
            check.fault("barring.name", raw.name.span(), fault);
        }
        raw.build(check, trunks)
    });
    barrings.collect()
}

impl RawBarring {
    fn build(self, check: &mut ConfigChecker<'_>, trunks: &[TrunkConfig]) -> Barring {
        check.name("barring.name", &self.name);
        if self.prefixes.is_none() && self.callees.is_none() && self.callers.is_none() {
            let fault = RuleError::Keys(
                r#"write prefixes, callees or callers; callees = ["*"] bars every number"#,
            );
            check.fault("barring", self.name.span(), fault.into());
        }
        let Self { tenants, from_trunks, pops, callers, times, time_zone, .. } = self;
        let when = RawConditions { tenants, from_trunks, pops, callers, times, time_zone };
        let when = when.build(check, "barring", trunks);
        let mut callees = numbers(check, "barring.callees", self.callees);
        if let Some(prefixes) = numbers(check, "barring.prefixes", self.prefixes) {
            let starred = prefixes.iter().map(|it| {
                format!("{}*", it.strip_suffix('*').filter(|it| !it.is_empty()).unwrap_or(it))
            });
            callees.get_or_insert_default().extend(starred);
        }
        let time = |at: Value| match at {
            Value::String(text) => parse_time(&text),
            Value::Datetime(at) => parse_time(&at.to_string()),
            other => parse_time(&other.to_string()),
        };
        Barring {
            name: self.name.into_inner().into(),
            callees: callees.map(FromIterator::from_iter),
            except: number_set(check, "barring.except", self.except).unwrap_or_default(),
            when,
            status: self
                .status
                .and_then(|raw| checked(check, "barring.status", raw, status))
                .unwrap_or(DEFAULT_STATUS),
            reason: self.reason.and_then(|raw| checked(check, "barring.reason", raw, reason)),
            until: self.until.and_then(|raw| checked(check, "barring.until", raw, time)),
        }
    }
}

/// Those that ask for no header field, and make no caller think that we are out of order.
fn status(status: u16) -> Result<u16, RuleError> {
    match status {
        402..=404 | 410 | 433 | 480 | 486 | 603 | 604 | 607 | 608 => Ok(status),
        _ => Err(RuleError::invalid(
            &status.to_string(),
            "a status that bars",
            "write 403 or 603; or 402, 404, 410, 433, 480, 486, 604, 607, 608",
        )),
    }
}

fn reason(text: String) -> Result<String, RuleError> {
    if text.len() > MAX_REASON_BYTES || text.contains(char::is_control) {
        return Err(RuleError::invalid(
            &text.escape_debug().to_string(),
            "a reason",
            "write one line of at most 200 bytes",
        ));
    }
    Ok(text)
}

const DEFAULT_STATUS: u16 = 403;
const MAX_REASON_BYTES: usize = 200;

/// Each is asked for each call; its lists may be long.
const MAX_BARRINGS: u64 = 1_024;
