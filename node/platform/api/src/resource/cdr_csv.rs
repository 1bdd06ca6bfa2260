//! CDRs and tables as CSV (RFC 4180).

use std::borrow::Cow;

use serde::Serialize;

use super::CdrView;
use crate::table::{Cell, Grid};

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

/// The header line of a statement.
pub const STATEMENT_HEADER: &str =
    "id,started_at,caller,callee,kind,duration_s,billed_seconds,rate,connect_fee,price,currency\n";

/// Appends the named fields of a view, or other values, as one line without its end.
macro_rules! cells {
    ($line:ident, $view:ident: $($field:ident $(= $value:expr)?),* $(,)?) => {{
        $(append($line, &cells!(@one $view.$field $(, $value)?));)*
        $line.pop();
    }};
    (@one $view:ident.$field:ident) => { &$view.$field };
    (@one $view:ident.$field:ident, $value:expr) => { $value };
}

impl CdrView {
    /// Returns the CDR as one CSV line, without a line ending, with the columns of [`CSV_HEADER`].
    /// Absent values are empty, `owners` is written as `1>3`, `metadata`, `media` and `attempts` as
    /// JSON, and line breaks in values become spaces.
    #[must_use]
    pub fn csv(&self) -> String {
        let mut line = Vec::new();
        self.write_csv(&mut line);
        String::from_utf8_lossy_owned(line)
    }

    /// Appends what [`Self::csv`] returns.
    pub fn write_csv(&self, line: &mut Vec<u8>) {
        cells!(line, self:
            id = self.id.to_string(), call = self.call.to_string(), tenant, trunk_in, trunk_out, from, to,
            caller_call_id, callee_call_id, started_at, admitted_at, answered_at, ended_at,
            duration_ms, disposition, status, cause, hangup_by, owners = self.owner_nodes(), takeovers,
            relocation, stir_result, stir_signed, kind, diverted_by, q850_cause, sent_caller,
            sent_callee, caller_address, callee_address, config_version, route, emergency,
            stir_failure, stir_origid, record_type, caller, callee, received_caller, received_callee,
            user, pop, pdd_ms, ack_missing, answered_after_cancel, rating, billed_seconds, price,
            overrun, currency, sell_deck, sell_deck_version, sell_prefix, sell_rate, sell_connect_fee,
            sell_minimum_s, sell_increment_s, cost, cost_seconds, cost_deck, cost_deck_version,
            cost_prefix, cost_rate, cost_connect_fee, cost_minimum_s, cost_increment_s,
            cost_exchange_rate, direction, application, metadata, media, attempts, end_reason,
            end_estimated, silent_ms, cost_from, cost_until
        );
    }

    /// Appends a line with the columns of [`STATEMENT_HEADER`].
    pub fn write_statement(&self, line: &mut Vec<u8>) {
        cells!(line, self:
            id = self.id.to_string(), started_at, caller, callee, kind, duration_s = self.duration_ms.div_ceil(1_000),
            billed_seconds, sell_rate, sell_connect_fee, price, currency
        );
    }
}

/// Appends a value as it is in JSON, but without the quotes of a string, and a comma.
fn append(line: &mut Vec<u8>, value: &impl Serialize) {
    let start = line.len();
    // Writing to memory cannot fail, and these values have string keys.
    let _ = serde_json::to_writer(&mut *line, value);
    let is_plain = |text: &[u8]| {
        !text.iter().any(|byte| b",\\".contains(byte))
            && text.first().is_none_or(u8::is_ascii_alphanumeric)
    };
    match &line[start..] {
        b"null" => line.truncate(start),
        [b'"', text @ .., b'"'] if is_plain(text) => {
            line.pop();
            line.remove(start);
        }
        json @ [b'"' | b'[' | b'{', ..] => {
            let text = (json[0] == b'"')
                .then(|| serde_json::from_slice::<Cow<'_, str>>(json).ok())
                .flatten();
            let field = csv_field(&text.unwrap_or_else(|| String::from_utf8_lossy(json)));
            line.truncate(start);
            line.extend_from_slice(field.as_bytes());
        }
        _ => {}
    }
    line.push(b',');
}

impl Grid {
    /// Returns the table as CSV with a header line. Its numbers are exact, and have no units.
    #[must_use]
    pub fn csv(&self) -> String {
        let cell = |cell: &Cell| match cell {
            Cell::Empty => String::new(),
            Cell::Count(count) => count.to_string(),
            Cell::Decimal(number) | Cell::Percent(number) => format!("{number:.2}"),
            Cell::Duration(duration) => format!("{:.3}", duration.as_secs_f64()),
            Cell::Time(at) => at.to_string(),
            Cell::Money(amount, _) => amount.to_string(),
            Cell::Text(text) | Cell::Number(text) | Cell::State(_, text) => csv_field(text),
        };
        let header = self
            .columns
            .iter()
            .map(|name| name.to_lowercase().replace(' ', "_"))
            .collect::<Vec<_>>();
        let rows = self.rows.iter().map(|row| row.iter().map(cell).collect());
        [header].into_iter().chain(rows).map(|row| row.join(",") + "\n").collect()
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
