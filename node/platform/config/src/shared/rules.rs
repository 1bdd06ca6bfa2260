//! Number and header manipulation rules, and the conditions of routes and barrings.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use holdline_leg::header_policy::is_editable;
use holdline_model::StirResult;
use holdline_routing::{
    Conditions, Country, DialPlan, HeaderAction, Hosts, NumberEdit, NumberFormat, NumberRule,
    NumberSet, Replacement, RuleError, RuleStage, Rules, Schedule, TimeWindow, is_dialable,
};
use holdline_sip::message::Uri;

use crate::error::{InvalidValue, invalid, is_not, nearest};
use crate::reader::{Table, Type, keys, ty};

/// Each list of rules is evaluated for every call.
const MAX_RULES: usize = 32;
const MAX_VALUE_BYTES: usize = 256;

/// The number of compiled patterns that are kept. When it is reached, all are forgotten.
const MAX_COMPILED: usize = 256;

const FORMATS: [(&str, NumberFormat); 4] = [
    ("e164", NumberFormat::E164),
    ("digits", NumberFormat::Digits),
    ("international", NumberFormat::International),
    ("national", NumberFormat::National),
];

pub(super) fn ty(stage: RuleStage) -> impl Type<Output = Rules> {
    ty::table(move |table| read(table, stage))
}

fn read(table: &Table<'_>, stage: RuleStage) -> Option<Rules> {
    keys! { table:
        /// A rule for the called number in the Request-URI and To. Rules are applied in order. Each
        /// has either `strip` and/or `prepend`, or `pattern` and `replace`, or `format` and `country`.
        callee: ty::tables(read_number_rule).length(0..=MAX_RULES), or_default();
        /// A rule for the calling number in From, P-Asserted-Identity, P-Preferred-Identity and
        /// Remote-Party-ID.
        caller: ty::tables(read_number_rule).length(0..=MAX_RULES), or_default();
        /// The allowed caller IDs. `"owned"` stands for the tenant's numbers in the number table and
        /// on routes to its trunks, and `"*"` for all. Any other is replaced by `default_caller_id`.
        /// Without that key, the call is rejected with 403 or, in outbound rules, the trunk is skipped.
        caller_ids: number_patterns(), defaults_to("`[\"owned\"]` for calls from a customer's trunk or with `default_caller_id`, else all");
        /// The number that replaces a caller ID that is not in `caller_ids`.
        default_caller_id: ty::text("string", parse_caller_id);
        /// A header rule. Rules are applied in order. Each has either `set` and `value`, or `copy` and
        /// `to`, for the initial INVITE, or `remove`, for every message of the call. Headers that calls depend on, such as Via
        /// and Contact, cannot be changed.
        headers: ty::tables(read_header_rule).length(0..=MAX_RULES), or_default();
        /// Replaces the host part of From, To and the asserted identities.
        host: ty::text("string", parse_host);
        /// Replaces the host part of From.
        from_host: ty::text("string", parse_host), defaults_to("`host`");
        /// Replaces the host part of To.
        to_host: ty::text("string", parse_host), defaults_to("`host`");
        /// Replaces the host part of the asserted identities.
        pai_host: ty::text("string", parse_host), defaults_to("`host`");
        /// Adds `user=phone` to the Request-URI, From, To and the asserted identities where they hold
        /// a number. IMS carriers require it.
        user_phone: ty::boolean(), or(false);
        /// The maximum call duration, measured from the answer. The shortest limit that applies to
        /// a call wins. Not allowed in outbound rules.
        max_duration_s: ty::seconds(1..=7 * 86_400);
    }
    if stage == RuleStage::Outbound && table.has("max_duration_s") {
        let problem = "the maximum duration cannot depend on the outbound trunk";
        table.error(
            "max_duration_s",
            invalid(problem, "set it in the route's rules or in `inbound`"),
        );
    }
    let hosts = Hosts {
        from: from_host.or_else(|| host.clone()),
        to: to_host.or_else(|| host.clone()),
        asserted: pai_host.or(host),
    };
    let owned = || default_caller_id.as_ref().map(|_| vec![Rules::OWNED.to_owned()]);
    let caller_ids = caller_ids.or_else(owned).map(NumberSet::from_iter);
    Some(Rules {
        callee,
        caller,
        caller_ids,
        default_caller_id,
        country: None,
        allows_premium: false,
        headers,
        hosts,
        user_phone,
        max_duration: max_duration_s,
    })
}

fn read_number_rule(table: &Table<'_>) -> Option<NumberRule> {
    keys! { table:
        /// Apply the rule only to numbers that start with this prefix.
        prefix: ty::text("string", parse_number), or_default();
        /// The number of leading characters to remove.
        strip: ty::int(0..=255);
        /// The characters to add in front, after `strip`.
        prepend: ty::text("string", parse_number);
        /// A regular expression that must match the whole number. Backreferences and look-around
        /// are not supported.
        pattern: ty::string::<String>();
        /// The replacement for `pattern`. `$1` to `$9` insert its groups.
        replace: ty::string::<String>();
        /// Converts the number to `e164` (+4930…), `digits` (4930…), `international` (004930…) or
        /// `national` (030…) format.
        format: ty::choice(FORMATS);
        /// The calling code of the country whose dial plan `format` uses, such as 49.
        country: ty::int(1..=999);
        /// The country's national prefix. Use `""` if it has none.
        national_prefix: ty::text("string", parse_number), defaults_to("that of the country");
        /// The country's international prefix.
        international_prefix: ty::text("string", parse_international_prefix), defaults_to("that of the country");
    }
    if !table.is_valid() {
        return None;
    }
    let splices = strip.is_some() || prepend.is_some();
    let has_prefixes = national_prefix.is_some() || international_prefix.is_some();
    let edit = match (splices, pattern, replace, format, country) {
        (true, None, None, None, None) if !has_prefixes => Ok(NumberEdit::Splice {
            strip: strip.unwrap_or(0),
            prepend: prepend.unwrap_or_default(),
        }),
        (false, Some(pattern), Some(replace), None, None) if !has_prefixes => {
            compile(pattern, replace).map(NumberEdit::Replace).map_err(InvalidValue::from)
        }
        (false, None, None, Some(format), Some(code)) => {
            let mut country = Country::new(code);
            country.national_prefix = national_prefix.map_or(country.national_prefix, Into::into);
            country.international_prefix =
                international_prefix.map_or(country.international_prefix, Into::into);
            Ok(NumberEdit::Format(format, country))
        }
        _ => Err(invalid(
            "these keys do not form a number rule",
            "use strip and/or prepend, or pattern and replace, or format and country",
        )),
    };
    Some(NumberRule { prefix, edit: table.check("", edit)? })
}

/// Every row of a profile has its patterns, and compiling one costs more than reading the whole row.
fn compile(pattern: String, replace: String) -> Result<Replacement, RuleError> {
    static COMPILED: Mutex<BTreeMap<(String, String), Replacement>> = Mutex::new(BTreeMap::new());
    let key = (pattern, replace);
    let mut compiled = COMPILED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = compiled.get(&key) {
        return Ok(known.clone());
    }
    let replacement = Replacement::new(&key.0, &key.1)?;
    if compiled.len() >= MAX_COMPILED {
        compiled.clear();
    }
    compiled.insert(key, replacement.clone());
    Ok(replacement)
}

fn read_header_rule(table: &Table<'_>) -> Option<HeaderAction> {
    keys! { table:
        /// The name of a header to set to `value`.
        set: ty::text("string", parse_header);
        /// The value for `set`. `{caller}`, `{callee}` and `{tenant}` are substituted.
        value: ty::text("string", parse_header_value);
        /// The name of a header to remove. A trailing `*` removes all headers with that prefix.
        remove: ty::text("string", parse_header_pattern);
        /// The name of a header to copy to `to`. It may also be From or To.
        copy: ty::text("string", parse_source_header);
        /// The name of the header that receives the copy.
        to: ty::text("string", parse_header);
    }
    match (set, value, remove, copy, to) {
        _ if !table.is_valid() => None,
        (Some(name), Some(value), None, None, None) => Some(HeaderAction::Set { name, value }),
        (None, None, Some(name), None, None) => Some(HeaderAction::Remove(name)),
        (None, None, None, Some(from), Some(to)) => Some(HeaderAction::Copy { from, to }),
        _ => {
            let fix = "use set and value, or remove, or copy and to";
            table.check("", Err(invalid("these keys do not form a header rule", fix)))
        }
    }
}

/// Reads the keys that restrict a route or barring to some calls. `origins` are the names that
/// `from_trunks` accepts.
pub(super) fn read_conditions(table: &Table<'_>, origins: &[&str]) -> Conditions {
    // An empty list of names would match every call, which is never what removing the last entry
    // is meant to do.
    keys! { table:
        /// Condition: the call belongs to one of these tenants.
        tenants: ty::list(ty::name()).non_empty(), or_default();
        /// Condition: the call comes from one of these trunks. `users` stands for registered users.
        from_trunks: ty::list(ty::reference("trunk", origins)).non_empty(), or_default();
        /// Condition: the call arrives at a node in one of these PoPs.
        pops: ty::list(ty::name()).non_empty(), or_default();
        /// Condition: the calling number matches one of these patterns.
        callers: number_patterns();
        /// Condition: STIR/SHAKEN verification had one of these results. A call that was not
        /// verified counts as `unsigned`.
        stir_results: ty::list(ty::choice(StirResult::ALL.map(|result| (result.as_str(), result)))).non_empty(), or_default();
        /// Condition: the call arrives in one of these weekly windows, such as
        /// `"mon-fri 20:00-06:00"` or `"sat,sun"`. The end time is exclusive.
        times: ty::list(ty::text("string", |text| Ok(text.parse::<TimeWindow>()?))).length(0..=MAX_RULES);
        /// The IANA time zone for `times`, such as `Europe/Berlin`.
        time_zone: ty::string(), or("UTC".to_owned());
    }
    table.requires("time_zone", "times");
    let times = times.and_then(|windows| {
        let schedule = Schedule::new(windows, &time_zone);
        if schedule.is_none() {
            table.error("time_zone", unknown_zone(time_zone));
        }
        schedule
    });
    Conditions {
        tenants,
        trunks: from_trunks,
        pops,
        callers: callers.map(NumberSet::from_iter),
        times,
        stir: stir_results,
    }
}

/// The ISO 3166 code of a country.
pub(super) fn country() -> impl Type<Output = &'static DialPlan> {
    ty::text("country code", |text| {
        let fix = "use the two letters of ISO 3166, such as \"DE\", \"GB\" or \"US\"";
        DialPlan::of_region(text).ok_or_else(|| is_not(text, "a country", fix))
    })
}

pub(super) fn number_patterns() -> impl Type<Output = Vec<String>> {
    ty::list(ty::text("number pattern", parse_number))
}

pub(super) fn parse_number(text: &str) -> Result<String, InvalidValue> {
    let fix = "use digits, letters and + * #, without spaces or separators";
    accept(text, is_dialable(text), "a phone number", fix)
}

fn parse_caller_id(text: &str) -> Result<String, InvalidValue> {
    accept(text, !text.is_empty(), "a caller ID", "specify a number")?;
    parse_number(text)
}

fn parse_international_prefix(text: &str) -> Result<String, InvalidValue> {
    accept(text, !text.is_empty(), "an international prefix", "use \"00\", \"011\" or \"+\"")?;
    parse_number(text)
}

fn parse_host(text: &str) -> Result<String, InvalidValue> {
    let is_host = text.chars().all(|c| c.is_ascii_alphanumeric() || "-.:[]".contains(c))
        && text.len() <= MAX_VALUE_BYTES
        && Uri::parse(&format!("sip:{text}")).is_ok();
    accept(text, is_host, "a host", "use a domain or an IP address, with an optional port")
}

fn parse_header(name: &str) -> Result<String, InvalidValue> {
    let fix = "use letters, digits and hyphens, without a colon";
    accept(name, ty::parse_name(name).is_ok(), "a header name", fix)?;
    let fix = "calls depend on it; to change From or To, use caller, callee or host";
    accept(name, is_editable(name), "a header that rules may change", fix)
}

fn parse_header_pattern(name: &str) -> Result<String, InvalidValue> {
    parse_header(name.trim_suffix('*')).map(|_| name.to_owned())
}

fn parse_source_header(name: &str) -> Result<String, InvalidValue> {
    let is_identity = ["From", "To"].iter().any(|header| name.eq_ignore_ascii_case(header));
    if is_identity { Ok(name.to_owned()) } else { parse_header(name) }
}

fn parse_header_value(value: &str) -> Result<String, InvalidValue> {
    let is_placeholder =
        |rest: &str| ["caller}", "callee}", "tenant}"].iter().any(|name| rest.starts_with(name));
    let is_valid = value.len() <= MAX_VALUE_BYTES
        && !value.contains(char::is_control)
        && value.split('{').skip(1).all(is_placeholder);
    let fix =
        "use one line of at most 256 bytes; the placeholders are {caller}, {callee} and {tenant}";
    accept(value, is_valid, "a header value", fix)
}

fn accept(text: &str, is_valid: bool, expected: &str, fix: &str) -> Result<String, InvalidValue> {
    if is_valid { Ok(text.to_owned()) } else { Err(is_not(text, expected, fix)) }
}

/// Returns the error for an unknown time zone, with the one that was probably meant.
pub(super) fn unknown_zone(name: String) -> RuleError {
    let zones = Schedule::zones();
    let intended = nearest(&name, zones.iter().map(String::as_str)).map(str::to_owned);
    RuleError::TimeZone(name, intended)
}
