//! `[[barring]]`: barred destinations and blocked callers.

use holdline_routing::{Barring, NumberSet};

use super::rules;
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

const MAX_REASON_BYTES: usize = 200;

/// `origins` are the names that `from_trunks` accepts.
pub(super) fn read(table: &Table<'_>, origins: &[&str]) -> Option<Barring> {
    keys! { table:
        /// The barring's name, as it appears in CDRs.
        name: ty::name(), required();
        /// Bar called numbers that start with one of these prefixes. `+882` also bars numbers that
        /// are dialed as `00882…` or `882…`.
        prefixes: ty::list(ty::text("string", rules::parse_number));
        /// Bar these called numbers. `["*"]` bars every number.
        callees: rules::number_patterns();
        /// Called numbers that are not barred.
        except: rules::number_patterns(), or_default();
    }
    let when = rules::read_conditions(table, origins);
    keys! { table:
        /// The response code: 402, 403, 404, 410, 433, 480, 486, 603, 604, 607 or 608.
        status: ty::int(400..=699), or(403);
        /// The reason to record in the CDR. The caller does not see it.
        reason: ty::text("string", parse_reason);
        /// The time at which the barring expires.
        until: ty::timestamp();
    }
    table.unique("name", name.as_ref());
    if !["prefixes", "callees", "callers"].iter().any(|key| table.has(key)) {
        let fix = r#"set prefixes, callees or callers; callees = ["*"] bars every number"#;
        table.error("", invalid("the barring names no numbers", fix));
    }
    // Other codes require additional headers or suggest that the switch has failed.
    if !matches!(status, 402..=404 | 410 | 433 | 480 | 486 | 603 | 604 | 607 | 608) {
        let fix = "use 403 or 603, or one of 402, 404, 410, 433, 480, 486, 604, 607, 608";
        table.error("status", invalid(format!("{status} is not a status for barring"), fix));
    }
    let mut callees = callees;
    if let Some(prefixes) = prefixes {
        callees.get_or_insert_default().extend(prefixes.iter().map(|prefix| {
            // A trailing `*` is a redundant wildcard, but a lone `*` is the dialed character.
            let stem = prefix.strip_suffix('*').filter(|stem| !stem.is_empty());
            format!("{}*", stem.unwrap_or(prefix))
        }));
    }
    let callees = callees.map(NumberSet::from_iter);
    let except = NumberSet::from_iter(except);
    Some(Barring { name: name?, callees, except, when, status, reason, until })
}

fn parse_reason(text: &str) -> Result<String, InvalidValue> {
    if text.len() > MAX_REASON_BYTES || text.contains(char::is_control) {
        return Err(is_not(text, "a valid reason", "use one line of at most 200 bytes"));
    }
    Ok(text.to_owned())
}
