//! CDRs as CSV (RFC 4180).

use serde_json::Value;

use super::CdrView;

/// The header line. It names every field of [`CdrView`].
pub const CSV_HEADER: &str = "\
    id,call,tenant,trunk_in,trunk_out,from,to,caller_call_id,callee_call_id,started_at,\
    admitted_at,answered_at,ended_at,duration_ms,disposition,status,cause,hangup_by,owners,\
    takeovers,relocation,stir_result,stir_signed,kind,diverted_by,q850_cause,sent_caller,\
    sent_callee,caller_address,callee_address,config_version,route,emergency,stir_failure,\
    stir_origid,record_type,caller,callee,received_caller,received_callee,user,pop,pdd_ms,\
    ack_missing,answered_after_cancel,rating,billed_seconds,price,overrun,currency,sell_deck,\
    sell_deck_version,sell_prefix,sell_rate,sell_connect_fee,sell_minimum_s,sell_increment_s,cost,\
    cost_seconds,cost_deck,cost_deck_version,cost_prefix,cost_rate,cost_connect_fee,\
    cost_minimum_s,cost_increment_s,cost_exchange_rate,direction,application,metadata,media,\
    attempts,end_reason,end_estimated,silent_ms,cost_from,cost_until\n";

impl CdrView {
    /// Returns the CDR as one CSV line, without a line ending, with the columns of [`CSV_HEADER`].
    /// Absent values are empty, `owners` is written as `1>3`, `metadata`, `media` and `attempts` as
    /// JSON, and line breaks in values become spaces.
    #[must_use]
    pub fn csv(&self) -> String {
        let fields = serde_json::to_value(self).unwrap_or_default();
        let cells = CSV_HEADER.trim_end().split(',').map(|name| match &fields[name] {
            _ if name == "owners" => self.owner_nodes(),
            Value::Null => String::new(),
            Value::String(text) => csv_field(text),
            other => csv_field(&other.to_string()),
        });
        cells.collect::<Vec<_>>().join(",")
    }
}

/// Returns a value as a CSV field that a spreadsheet does not evaluate as a formula.
#[must_use]
pub fn csv_field(value: &str) -> String {
    let value = value.replace(['\r', '\n'], " ");
    // Prevents formula injection in spreadsheets: the caller controls some of these values.
    // An E.164 number or a negative amount is harmless, also as a user's name, and stays as it is.
    let (number, domain) = value.split_once('@').unwrap_or((&value, ""));
    let is_number = number.bytes().skip(1).all(|byte| byte.is_ascii_digit() || byte == b'.')
        && domain.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    let is_signed = value.starts_with(['+', '-']);
    let value = match value.starts_with(['=', '@', '\t']) || (is_signed && !is_number) {
        true => format!("'{value}"),
        false => value,
    };
    if value.contains([',', '"']) { format!("\"{}\"", value.replace('"', "\"\"")) } else { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_line_breaks_and_formulas_are_escaped() {
        for (value, expected) in [
            ("Smith, \"Bob\"", "\"Smith, \"\"Bob\"\"\""),
            ("two\r\nlines", "two  lines"),
            ("=HYPERLINK(1)", "'=HYPERLINK(1)"),
            ("+4930123", "+4930123"),
            ("+4930@acme.example", "+4930@acme.example"),
            ("+1@SUM(1)", "'+1@SUM(1)"),
            ("+1+cmd", "'+1+cmd"),
            ("plain", "plain"),
        ] {
            assert_eq!(csv_field(value), expected);
        }
    }
}
