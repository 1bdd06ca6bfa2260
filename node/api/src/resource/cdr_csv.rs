//! CDRs as CSV (RFC 4180).

use super::CdrView;

/// The header line.
pub const CSV_HEADER: &str = "id,call,tenant,trunk_in,trunk_out,from,to,caller_call_id,\
                              callee_call_id,started_at,admitted_at,answered_at,ended_at,duration_ms,\
                              disposition,status,cause,hangup_by,owners,takeovers,relocation,\
                              stir_result,stir_signed,kind,\
                              diverted_by,q850_cause,sent_caller,sent_callee,caller_address,\
                              callee_address\n";

impl CdrView {
    /// Returns the CDR as one CSV line, without a line ending, with the columns of [`CSV_HEADER`].
    /// Absent values are empty, `owners` is written as `1>3`, and line breaks in values become
    /// spaces.
    #[must_use]
    pub fn csv(&self) -> String {
        let owners: Vec<_> = self.owners.iter().map(|owner| owner.node.to_string()).collect();
        let columns = [
            &self.id,
            &self.call,
            &self.tenant,
            &self.trunk_in,
            self.trunk_out.as_deref().unwrap_or_default(),
            &self.from,
            &self.to,
            &self.caller_call_id,
            &self.callee_call_id,
            &self.started_at,
            &self.admitted_at,
            self.answered_at.as_deref().unwrap_or_default(),
            &self.ended_at,
            &self.duration_ms.to_string(),
            &self.disposition,
            &self.status.to_string(),
            &self.cause,
            &self.hangup_by,
            &owners.join(">"),
            &self.takeovers.to_string(),
            &self.relocation,
            self.stir_result.as_deref().unwrap_or_default(),
            self.stir_signed.as_deref().unwrap_or_default(),
            &self.kind,
            self.diverted_by.as_deref().unwrap_or_default(),
            &self.q850_cause.map(|cause| cause.to_string()).unwrap_or_default(),
            self.sent_caller.as_deref().unwrap_or_default(),
            self.sent_callee.as_deref().unwrap_or_default(),
            self.caller_address.as_deref().unwrap_or_default(),
            self.callee_address.as_deref().unwrap_or_default(),
        ];
        columns.map(csv_field).join(",")
    }
}

/// Returns a value as a CSV field that a spreadsheet does not evaluate as a formula.
#[must_use]
pub fn csv_field(value: &str) -> String {
    let value = value.replace(['\r', '\n'], " ");
    // Prevents formula injection in spreadsheets: the caller controls some of these values.
    let value = match value.starts_with(['=', '+', '-', '@', '\t']) {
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
            ("plain", "plain"),
        ] {
            assert_eq!(csv_field(value), expected);
        }
    }
}
