//! Reads calls from the output of `holdline cdr export`, in CSV or JSON Lines. CDRs cover only
//! calls that were admitted, and the source address and PoP are not replayed.

use std::collections::HashSet;
use std::io::{BufRead, Read as _};
use std::net::{IpAddr, Ipv4Addr};

use holdline_api::{CSV_HEADER, CdrId, time};
use holdline_model::Name;
use holdline_model::limit::Operation;
use holdline_routing::Routing;
use holdline_table::{Schema, Table, TableError};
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
    #[error("the file is larger than 1 GiB; export it as JSON Lines, or export a shorter period")]
    TooLarge,
    #[error(transparent)]
    Table(#[from] TableError),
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
pub(crate) fn read(mut file: impl BufRead) -> Result<RecordedCalls, CdrsError> {
    let mut names = NameTable::default();
    let mut offers = Vec::new();
    let mut add = |line: usize, row: Result<CdrRow, String>| {
        if offers.len() >= MAX_RECORDS {
            return Err(CdrsError::TooMany { max: MAX_RECORDS });
        }
        offers.push(
            row.and_then(|row| offer(&row, &mut names))
                .map_err(|why| CdrsError::Line { line, why })?,
        );
        Ok(())
    };
    if file.fill_buf()?.trim_ascii_start().first().is_none_or(|first| *first == b'{') {
        for (line, text) in (1..).zip(file.lines()) {
            let text = text?;
            if !text.trim().is_empty() {
                add(line, serde_json::from_str(&text).map_err(|error| error.to_string()))?;
            }
        }
    } else {
        let mut bytes = Vec::new();
        if file.take(MAX_TABLE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_TABLE_BYTES {
            return Err(CdrsError::TooLarge);
        }
        read_table(&bytes, add)?;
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

/// Reads CSV or XLSX. A resumed export has no header.
fn read_table(
    file: &[u8],
    mut add: impl FnMut(usize, Result<CdrRow, String>) -> Result<(), CdrsError>,
) -> Result<(), CdrsError> {
    let standard = || CSV_HEADER.trim_end().split(',');
    let is_heading = |key: &str| standard().any(|known| known == key);
    let is_record = |cell: &str| cell.parse::<CdrId>().is_ok();
    let table = Table::open(
        file,
        &Schema {
            key: "tenant",
            is_heading: &is_heading,
            is_record: &is_record,
            max_rows: MAX_RECORDS,
        },
    )?;
    let mut columns = Vec::new();
    for name in ["tenant", "trunk_in", "trunk_out", "from", "to", "started_at", "ended_at"] {
        let usual =
            standard().position(|known| known == name).filter(|_| table.header_line().is_none());
        columns.push(table.column(name)?.or(usual).ok_or(TableError::NoColumn(name))?);
    }
    let mut records = table.records(&(0..table.keys().len()).collect::<Vec<_>>());
    while let Some(row) = records.next_row()? {
        let [tenant, trunk_in, trunk_out, from, to, started_at, ended_at] =
            std::array::from_fn(|at| {
                // The export prefixes an apostrophe to cells that a spreadsheet would treat as formulas.
                row.verbatim(columns[at]).trim_prefix('\'').to_owned()
            });
        add(
            row.line as usize,
            Ok(CdrRow {
                tenant,
                trunk_in,
                trunk_out: Some(trunk_out),
                from,
                to,
                started_at,
                ended_at,
            }),
        )?;
    }
    Ok(())
}

const MAX_TABLE_BYTES: u64 = 1 << 30;

/// Maximum number of CDRs in a simulation. They take about 1.5 GiB of memory.
const MAX_RECORDS: usize = 5_000_000;
