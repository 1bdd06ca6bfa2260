//! Reads calls from the output of `holdline cdr export`, in CSV or JSON Lines. CDRs cover only
//! calls that were admitted, and the source address and PoP are not replayed.

use std::collections::HashSet;
use std::io::BufRead;
use std::net::{IpAddr, Ipv4Addr};

use holdline_api::{CSV_HEADER, time};
use holdline_model::Name;
use holdline_model::limit::Operation;
use holdline_routing::Routing;
use serde::Deserialize;

use super::OfferedRequest;

/// The calls in a file, ordered by start time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedCalls {
    /// Start of the first call, in Unix milliseconds.
    pub(crate) began_ms: u64,
    /// Time from the start of the first call to the start of the last, in milliseconds.
    pub(crate) span_ms: u64,
    pub(crate) offers: Vec<OfferedRequest>,
}

/// An invalid CDR file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CdrsError {
    #[error("line {line}: {why}")]
    Line {
        /// Line number, starting at 1.
        line: usize,
        why: String,
    },
    #[error("the file has no CDRs; create it with holdline cdr export")]
    Empty,
    #[error("the file has more than {max} CDRs; export a shorter period with --from and --to")]
    TooMany { max: usize },
    #[error("cannot read the file: {0}")]
    Read(#[from] std::io::Error),
}

/// The CDR fields that the simulation uses.
#[derive(Debug, Deserialize)]
struct CdrRow {
    tenant: String,
    trunk_in: String,
    trunk_out: Option<String>,
    from: String,
    to: String,
    started_at: String,
    ended_at: String,
}

/// Parses a CDR export.
pub(crate) fn read(lines: impl BufRead) -> Result<RecordedCalls, CdrsError> {
    let mut names = NameTable::default();
    let mut columns: Option<CdrColumns> = None;
    let mut offers = Vec::new();
    for (at, line) in lines.lines().enumerate() {
        let invalid = |why| CdrsError::Line { line: at + 1, why };
        let line = line?;
        if line.trim().is_empty() {
            continue;
        }
        let row = if line.starts_with('{') {
            serde_json::from_str(&line).map_err(|error| invalid(error.to_string()))?
        } else {
            let cells = cells(&line).ok_or_else(|| invalid("unterminated quote".to_owned()))?;
            if cells.first().is_some_and(|first| first == "id") {
                columns = Some(CdrColumns::new(&cells).map_err(invalid)?);
                continue;
            }
            let columns = columns.get_or_insert_with(CdrColumns::standard);
            columns.row(&cells).map_err(invalid)?
        };
        if offers.len() >= MAX_RECORDS {
            return Err(CdrsError::TooMany { max: MAX_RECORDS });
        }
        offers.push(offer(&row, &mut names).map_err(invalid)?);
    }
    offers.sort_by_key(|offer: &OfferedRequest| offer.at_ms);
    let (Some(first), Some(last)) = (offers.first(), offers.last()) else {
        return Err(CdrsError::Empty);
    };
    let began_ms = first.at_ms;
    let ended_ms = last.at_ms;
    for offer in &mut offers {
        offer.at_ms -= began_ms;
    }
    Ok(RecordedCalls { began_ms, span_ms: ended_ms - began_ms + 1, offers })
}

fn offer(row: &CdrRow, names: &mut NameTable) -> Result<OfferedRequest, String> {
    let at = |key: &str, text: &str| {
        let at = time::parse(text).map(|at| at.0);
        at.ok_or_else(|| format!("{key} is \"{text}\", which is not an RFC 3339 time"))
    };
    let at_ms = at("started_at", &row.started_at)?;
    Ok(OfferedRequest {
        at_ms,
        operation: Operation::Invite,
        pop: Name::default(),
        tenant: names.of(&row.tenant),
        trunk: names.of(&row.trunk_in),
        trunk_out: row
            .trunk_out
            .as_deref()
            .filter(|name| !name.is_empty())
            .map(|name| names.of(name)),
        source: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        caller: Routing::number(&row.from).into(),
        called: Routing::number(&row.to).into(),
        hold_ms: at("ended_at", &row.ended_at)?.saturating_sub(at_ms),
    })
}

/// Interns names, to save memory on large files.
#[derive(Default)]
struct NameTable(HashSet<Name>);

impl NameTable {
    fn of(&mut self, text: &str) -> Name {
        let name = Name::from(text);
        if let Some(known) = self.0.get(&name) {
            return known.clone();
        }
        self.0.insert(name.clone());
        name
    }
}

/// The column names of a CSV file, in order.
struct CdrColumns(Vec<String>);

impl CdrColumns {
    fn standard() -> Self {
        Self(CSV_HEADER.trim_end().split(',').map(str::to_owned).collect())
    }

    fn new(header: &[String]) -> Result<Self, String> {
        let columns = Self(header.to_vec());
        for needed in ["tenant", "trunk_in", "trunk_out", "from", "to", "started_at", "ended_at"] {
            if !columns.0.iter().any(|column| column == needed) {
                return Err(format!("the column {needed} is missing"));
            }
        }
        Ok(columns)
    }

    fn row(&self, cells: &[String]) -> Result<CdrRow, String> {
        if cells.len() != self.0.len() {
            return Err(format!("{} columns, expected {}", cells.len(), self.0.len()));
        }
        let cell = |name: &str| {
            let at = self.0.iter().position(|column| column == name);
            let text = at.and_then(|at| cells.get(at)).map(String::as_str).unwrap_or_default();
            // The export prefixes an apostrophe to cells that a spreadsheet would treat as
            // formulas.
            let unescaped =
                text.strip_prefix('\'').filter(|rest| rest.starts_with(FORMULA_PREFIXES));
            unescaped.unwrap_or(text).to_owned()
        };
        Ok(CdrRow {
            tenant: cell("tenant"),
            trunk_in: cell("trunk_in"),
            trunk_out: Some(cell("trunk_out")),
            from: cell("from"),
            to: cell("to"),
            started_at: cell("started_at"),
            ended_at: cell("ended_at"),
        })
    }
}

/// Splits a CSV line into cells (RFC 4180). Returns `None` if a quote is unterminated.
fn cells(line: &str) -> Option<Vec<String>> {
    let mut cells = Vec::new();
    let mut rest = line.trim_end_matches('\r');
    loop {
        let mut cell = String::new();
        if let Some(mut quoted) = rest.strip_prefix('"') {
            loop {
                let (part, after) = quoted.split_once('"')?;
                cell.push_str(part);
                match after.strip_prefix('"') {
                    Some(more) => {
                        cell.push('"');
                        quoted = more;
                    }
                    None => {
                        rest = after;
                        break;
                    }
                }
            }
        }
        let end = rest.find(',').unwrap_or(rest.len());
        let (part, after) = rest.split_at(end);
        cell.push_str(part);
        cells.push(cell);
        match after.strip_prefix(',') {
            Some(after) => rest = after,
            None => return Some(cells),
        }
    }
}

const FORMULA_PREFIXES: [char; 5] = ['=', '+', '-', '@', '\t'];

/// Maximum number of CDRs in a simulation. They take about 1.5 GiB of memory.
const MAX_RECORDS: usize = 5_000_000;
