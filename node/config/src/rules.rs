//! Number rules, caller IDs, header rules and hosts: `inbound` and `outbound` of a trunk, `rules` of a route.

use std::time::Duration;

use holdline_call::is_editable;
use holdline_routing::{
    Country, HeaderAction, Hosts, NumberEdit, NumberFormat, NumberRule, Replacement, RuleError,
    RuleStage, Rules, is_dialable,
};
use holdline_sip::message::Uri;
use serde::Deserialize;
use toml::Spanned;

use super::conditions::{RawList, number_set};
use super::locate::ConfigChecker;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRules {
    #[serde(default)]
    callee: Vec<Spanned<RawNumberRule>>,
    #[serde(default)]
    caller: Vec<Spanned<RawNumberRule>>,
    caller_ids: RawList,
    default_caller_id: Option<Spanned<String>>,
    #[serde(default)]
    headers: Vec<Spanned<RawHeaderRule>>,
    host: Option<Spanned<String>>,
    from_host: Option<Spanned<String>>,
    to_host: Option<Spanned<String>>,
    pai_host: Option<Spanned<String>>,
    max_duration_s: Option<Spanned<u64>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawNumberRule {
    #[serde(default)]
    prefix: String,
    strip: Option<u8>,
    prepend: Option<String>,
    pattern: Option<String>,
    replace: Option<String>,
    format: Option<RawNumberFormat>,
    country: Option<u64>,
    national_prefix: Option<String>,
    international_prefix: Option<String>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RawNumberFormat {
    E164,
    Digits,
    International,
    National,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawHeaderRule {
    set: Option<String>,
    value: Option<String>,
    remove: Option<String>,
    copy: Option<String>,
    to: Option<String>,
}

impl RawRules {
    /// `table`: what faults call it.
    pub(super) fn build(
        self,
        check: &mut ConfigChecker<'_>,
        table: &str,
        stage: RuleStage,
    ) -> Rules {
        let key = |key: &str| format!("{table}.{key}");
        let mut host = |name, raw: Option<Spanned<String>>| checked(check, &key(name), raw?, host);
        let all = host("host", self.host);
        let hosts = Hosts {
            from: host("from_host", self.from_host).or_else(|| all.clone()),
            to: host("to_host", self.to_host).or_else(|| all.clone()),
            asserted: host("pai_host", self.pai_host).or(all),
        };
        let default_caller_id = self.default_caller_id.and_then(|raw| {
            checked(check, &key("default_caller_id"), raw, |number| match self.caller_ids {
                Some(_) if !number.is_empty() => dialable(number),
                Some(_) | None => Err(RuleError::Keys(
                    "write a number, and in caller_ids those that it does not replace: [] for none",
                )),
            })
        });
        let max_duration = self.max_duration_s.map(|raw| {
            if stage == RuleStage::Outbound {
                let fault = RuleError::Keys(
                    "a call has one longest duration: write it in its route, or in `inbound`",
                );
                check.fault(key("max_duration_s"), raw.span(), fault.into());
            }
            Duration::from_secs(check.range(&key("max_duration_s"), &raw, 1..MAX_DURATION_S + 1))
        });
        Rules {
            callee: each(check, &key("callee"), self.callee, RawNumberRule::build),
            caller: each(check, &key("caller"), self.caller, RawNumberRule::build),
            caller_ids: number_set(check, &key("caller_ids"), self.caller_ids),
            default_caller_id,
            headers: each(check, &key("headers"), self.headers, RawHeaderRule::build),
            hosts,
            max_duration,
        }
    }
}

impl RawNumberRule {
    fn build(self) -> Result<NumberRule, RuleError> {
        let splices = self.strip.is_some() || self.prepend.is_some();
        let has_prefixes = self.national_prefix.is_some() || self.international_prefix.is_some();
        let edit = match (splices, self.pattern, self.replace, self.format, self.country) {
            (true, None, None, None, None) if !has_prefixes => NumberEdit::Splice {
                strip: self.strip.unwrap_or(0).into(),
                prepend: dialable(self.prepend.unwrap_or_default())?,
            },
            (false, Some(pattern), Some(with), None, None) if !has_prefixes => {
                NumberEdit::Replace(Replacement::new(&pattern, &with)?)
            }
            (false, None, None, Some(format), Some(code)) => {
                let format = match format {
                    RawNumberFormat::E164 => NumberFormat::E164,
                    RawNumberFormat::Digits => NumberFormat::Digits,
                    RawNumberFormat::International => NumberFormat::International,
                    RawNumberFormat::National => NumberFormat::National,
                };
                NumberEdit::Format(
                    format,
                    country(code, self.national_prefix, self.international_prefix)?,
                )
            }
            _ => {
                return Err(RuleError::Keys(
                    "a number rule has strip or prepend or both; or pattern and replace; or format and country",
                ));
            }
        };
        Ok(NumberRule { prefix: dialable(self.prefix)?, edit })
    }
}

impl RawHeaderRule {
    fn build(self) -> Result<HeaderAction, RuleError> {
        match (self.set, self.value, self.remove, self.copy, self.to) {
            (Some(name), Some(value), None, None, None) => {
                Ok(HeaderAction::Set { name: field(&name)?, value: field_value(value)? })
            }
            (None, None, Some(name), None, None) => {
                field(name.strip_suffix('*').unwrap_or(&name))?;
                Ok(HeaderAction::Remove(name))
            }
            (None, None, None, Some(from), Some(to)) => {
                let is_identity = ["From", "To"].iter().any(|name| from.eq_ignore_ascii_case(name));
                Ok(HeaderAction::Copy {
                    from: if is_identity { from } else { field(&from)? },
                    to: field(&to)?,
                })
            }
            _ => Err(RuleError::Keys("a header rule has set and value; or remove; or copy and to")),
        }
    }
}

/// What a value is read as; if it is refused, that is reported.
pub(super) fn checked<R, T>(
    check: &mut ConfigChecker<'_>,
    key: &str,
    raw: Spanned<R>,
    read: impl FnOnce(R) -> Result<T, RuleError>,
) -> Option<T> {
    let span = raw.span();
    read(raw.into_inner()).map_err(|error| check.fault(key, span, error.into())).ok()
}

/// The same of a list that is walked for each call.
pub(super) fn each<R, T>(
    check: &mut ConfigChecker<'_>,
    key: &str,
    raw: Vec<Spanned<R>>,
    read: impl Fn(R) -> Result<T, RuleError>,
) -> Vec<T> {
    if let Some((last, count)) = raw.iter().zip(1..).last() {
        check.range(key, &Spanned::new(last.span(), count), 0..MAX_RULES + 1);
    }
    raw.into_iter().filter_map(|raw| checked(check, key, raw, &read)).collect()
}

pub(super) fn dialable(text: String) -> Result<String, RuleError> {
    match is_dialable(&text) {
        true => Ok(text),
        false => Err(RuleError::invalid(
            &text,
            "a number",
            "write digits, letters and + * #, without spaces or separators",
        )),
    }
}

fn country(
    code: u64,
    national: Option<String>,
    international: Option<String>,
) -> Result<Country, RuleError> {
    if !(1..1_000).contains(&code) {
        return Err(RuleError::invalid(
            &code.to_string(),
            "a country's calling code",
            "write 1 to 999, such as 49",
        ));
    }
    if international.as_ref().is_some_and(String::is_empty) {
        return Err(RuleError::invalid(
            "",
            "an international prefix",
            "write \"00\", \"011\" or \"+\"",
        ));
    }
    let Country { code, national_prefix, international_prefix } = Country::new(code);
    let national_prefix = dialable(national.unwrap_or(national_prefix))?;
    let international_prefix = dialable(international.unwrap_or(international_prefix))?;
    Ok(Country { code, national_prefix, international_prefix })
}

fn host(text: String) -> Result<String, RuleError> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "-.:[]".contains(c));
    match is_plain && text.len() <= MAX_VALUE_BYTES && Uri::parse(&format!("sip:{text}")).is_ok() {
        true => Ok(text),
        false => Err(RuleError::invalid(
            &text,
            "a host",
            "write a domain or an address, with a port if you like",
        )),
    }
}

fn field(name: &str) -> Result<String, RuleError> {
    if !super::locate::is_name(name) {
        return Err(RuleError::invalid(
            name,
            "a header field's name",
            "write letters, digits and hyphens, without a colon",
        ));
    }
    if !is_editable(name) {
        let next_step = "calls depend on it; From and To are changed by caller, callee and host";
        return Err(RuleError::invalid(name, "a header field that rules may touch", next_step));
    }
    Ok(name.to_owned())
}

fn field_value(value: String) -> Result<String, RuleError> {
    let is_known =
        |rest: &str| ["caller}", "callee}", "tenant}"].iter().any(|name| rest.starts_with(name));
    if value.len() > MAX_VALUE_BYTES
        || value.contains(char::is_control)
        || !value.split('{').skip(1).all(is_known)
    {
        let next_step =
            "write one line of at most 256 bytes; {caller}, {callee} and {tenant} are filled in";
        return Err(RuleError::invalid(
            &value.escape_debug().to_string(),
            "a header field's value",
            next_step,
        ));
    }
    Ok(value)
}

const MAX_RULES: u64 = 32;
const MAX_VALUE_BYTES: usize = 256;
const MAX_DURATION_S: u64 = 7 * 86_400;

#[cfg(test)]
mod tests;
