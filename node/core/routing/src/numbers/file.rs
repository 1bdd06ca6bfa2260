//! Reads a file of numbers.

use holdline_model::number::{MAX_ENTRIES, NumberRange, NumberTarget};
use holdline_table::{PREVIEW_ROWS, Schema, Table, TableError, is_among, is_scientific};

use super::{NumberCause, NumberError, Row, invalid, shortened};

/// The rows of a valid file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NumberFile {
    /// In the order of their numbers, each with its line and its index into `assignments`.
    rows: Vec<(NumberRange, u32, u32)>,
    /// Tenants with their targets. Neighboring rows share them.
    assignments: Vec<(Box<str>, Box<str>)>,
    /// How the file was read, and its first rows.
    pub understood: Vec<String>,
}

const NUMBER: &str = "number numbers did ddi phone_number telephone_number e164 e_164 msisdn rufnummer nummer phone range_start first_number";
const END: &str = "range_end last_number number_end";
const TENANT: &str = "tenant customer kunde";
const TARGET: &str = "target targets destination route_to route ziel";

impl NumberFile {
    /// `country` is the cluster's country code, or empty. A number without `+` must start with it.
    ///
    /// # Errors
    /// The first error that is found.
    pub fn read(file: &[u8], country: &str) -> Result<Self, NumberError> {
        let whole = |cause: TableError| NumberError { line: None, cause: cause.into() };
        let is_heading =
            |key: &str| [NUMBER, END, TENANT, TARGET].iter().any(|all| is_among(key, all));
        let is_record = |cell: &str| {
            let is_numeric = |c: char| c.is_ascii_digit() || "+.Xx -()/".contains(c);
            cell.chars().all(is_numeric)
                && cell.bytes().filter(u8::is_ascii_digit).count() > 3
                && (cell.starts_with(['+', '0']) || !cell.contains(['-', '.', '/']))
        };
        let schema = Schema {
            key: NUMBER,
            is_heading: &is_heading,
            is_record: &is_record,
            max_rows: MAX_ENTRIES,
        };
        let table = Table::open(file, &schema).map_err(whole)?;
        let has_header = table.header_line().is_some();
        let column = |headings, usual| {
            Ok(table.column(headings).map_err(whole)?.or((!has_header).then_some(usual)))
        };
        let number = column(NUMBER, 0)?.unwrap_or(0);
        let tenant = column(TENANT, 1)?;
        let target = column(TARGET, 2)?.ok_or_else(|| whole(TableError::NoColumn("target")))?;
        let end = table.column(END).map_err(whole)?;
        let mut records =
            table.records(&[number, target, tenant.unwrap_or(number), end.unwrap_or(number)]);
        let mut read = Self::default();
        while let Some(row) = records.next_row().map_err(whole)? {
            let error = |cause| NumberError { line: Some(row.line as usize), cause };
            if !has_header
                && (row.record.len() < 3 || row.cells().skip(3).any(|cell| !cell.is_empty()))
            {
                return Err(error(NumberCause::Columns));
            }
            let last = end.map(|index| row.cell(index)).filter(|cell| !cell.is_empty());
            let ends =
                row.cell(number).split("..").chain(last).map(|end| international(end, country));
            let range = ends.collect::<Result<Vec<_>, _>>().map_err(error)?.join("..");
            let range: NumberRange =
                range.parse().map_err(|cause| error(invalid(row.cell(number), cause)))?;
            let tenant = tenant.map_or("", |index| row.cell(index));
            let targets = row.cell(target);
            let is_number =
                targets.bytes().all(|byte| byte.is_ascii_digit()) || is_scientific(targets);
            let forward = (is_number && !targets.is_empty())
                .then(|| international(targets, country))
                .transpose()
                .map_err(error)?;
            let targets = forward.as_deref().unwrap_or(targets);
            if read.assignments.last().is_none_or(|last| (&*last.0, &*last.1) != (tenant, targets))
            {
                NumberTarget::parse_list(targets)
                    .map_err(|cause| error(invalid(targets, cause)))?;
                read.assignments.push((tenant.into(), targets.into()));
            }
            if read.rows.len() == MAX_ENTRIES {
                return Err(error(NumberCause::Full));
            }
            if read.rows.len() < PREVIEW_ROWS {
                let owner =
                    (!tenant.is_empty()).then(|| format!(" of tenant {}", shortened(tenant)));
                read.understood.push(format!(
                    "line {}: {range}{} goes to {targets}",
                    row.line,
                    owner.unwrap_or_default()
                ));
            }
            read.rows.push((
                range,
                row.line,
                u32::try_from(read.assignments.len() - 1).unwrap_or(0),
            ));
        }
        read.understood.splice(..0, records.into_notes());
        read.sorted()
    }

    fn sorted(mut self) -> Result<Self, NumberError> {
        self.rows.sort_unstable();
        for (a, b) in self.rows.iter().zip(self.rows.iter().skip(1)) {
            if let Some(both) = a.0.intersection(b.0) {
                let cause = NumberCause::Duplicate(both, a.1.min(b.1) as usize);
                return Err(NumberError { line: Some(a.1.max(b.1) as usize), cause });
            }
        }
        if self.rows.is_empty() {
            Err(NumberError { line: None, cause: NumberCause::Empty })
        } else {
            Ok(self)
        }
    }

    pub(super) fn rows(&self) -> Vec<Row<'_>> {
        let rows = self.rows.iter().filter_map(|&(range, line, index)| {
            let (tenant, targets) = self.assignments.get(index as usize)?;
            Some(Row {
                line: Some(line as usize),
                range,
                tenant,
                targets: NumberTarget::parse_list(targets).ok()?,
            })
        });
        rows.collect()
    }
}

/// Returns a number without its punctuation, and with the `+` that a spreadsheet drops.
fn international(cell: &str, country: &str) -> Result<String, NumberCause> {
    if is_scientific(cell) {
        return Err(NumberCause::Scientific(shortened(cell)));
    }
    // A single hyphen may also mark a range.
    let is_gap = |c: char| {
        c.is_whitespace() || "()/".contains(c) || (c == '-' && cell.matches('-').count() > 1)
    };
    let mut number = cell.replace("(0)", "");
    number.retain(|c| !is_gap(c));
    match number.strip_prefix("00") {
        Some(digits) => Ok(format!("+{digits}")),
        None if !number.starts_with(|first| matches!(first, '1'..='9')) => Ok(number),
        None if number.starts_with(country) => Ok(format!("+{number}")),
        None => Err(NumberCause::NoCountry(shortened(cell), country.to_owned())),
    }
}
