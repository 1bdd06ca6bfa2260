//! Splits an import file into rows, in time and memory that are linear in its size.
//!
//! A TOML file is cut at its top-level headers, and each table is parsed alone. The syntax tree of a
//! whole file would take 25 times its size.

use std::collections::HashMap;
use std::path::PathBuf;

use holdline_model::Name;
use holdline_model::tenant::{MAX_ROW_BYTES, MAX_TENANTS};
use holdline_table::{Sheet, TableError, is_workbook};
use toml::de::DeTable;

use crate::error::{ConfigError, InvalidValue, LocatedError, invalid, see_reference};
use crate::reader::{MAX_ERRORS, ty};
use crate::shared::profile::{tables, text};
use crate::shared::row::OWNED_SECTIONS;

/// The file name that error messages use for an import.
const IMPORT: &str = "import";

/// The text of one row of an import. It is not validated yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedRow {
    pub tenant: Name,
    pub text: String,
    /// The line of the file that defines the tenant, starting at 1.
    pub line: usize,
    /// The line of the file for each line of `text`.
    lines: Vec<usize>,
    is_csv: bool,
}

impl ImportedRow {
    /// Gives an error about `text` the lines of the file.
    #[must_use]
    pub fn locate(&self, error: ConfigError) -> ConfigError {
        let mut errors = match error {
            ConfigError::Invalid(errors) => errors,
            other => return ConfigError::Conflict(format!("{IMPORT}:{}: {other}", self.line)),
        };
        for error in &mut errors {
            error.path = IMPORT.into();
            error.line = self.lines.get(error.line.saturating_sub(1)).copied().unwrap_or(self.line);
            if self.is_csv {
                error.column = 1;
            }
        }
        errors.sort_by_key(|error| error.line);
        ConfigError::Invalid(errors)
    }
}

/// The rows of an import, in the order of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedRows {
    pub rows: Vec<ImportedRow>,
    /// For a table, how it was read, and its first lines.
    pub understood: Vec<String>,
}

/// Reads either TOML with the tables of rows in any order, or a CSV or XLSX table whose header has the
/// dotted keys, such as `name,profile,trunk.name,trunk.address`.
///
/// # Errors
/// The file is malformed, has no tenant, or has too many. Each error names its line.
pub fn split(file: &[u8]) -> Result<ImportedRows, ConfigError> {
    let unreadable = |error: TableError| ConfigError::Conflict(format!("{IMPORT}: {error}"));
    let sheet =
        (!is_workbook(file)).then(|| Sheet::of_text(file)).transpose().map_err(unreadable)?;
    let toml = sheet.filter(|sheet| {
        let first = sheet
            .text
            .lines()
            .map(str::trim)
            .find(|line| !line.is_empty() && !line.starts_with('#'));
        first.is_none_or(|first| first.starts_with('[') || first.contains(" = "))
    });
    let mut import = Import { is_csv: toml.is_none(), ..Import::default() };
    match toml {
        Some(sheet) => {
            let tenants =
                sheet.text.lines().filter(|line| line.trim_start().starts_with("[[tenant]]"));
            (tenants.count() <= MAX_TENANTS).ok_or_else(too_many)?;
            import.read_toml(&sheet.text);
        }
        None => import.read_sheet(file).map_err(unreadable)?,
    }
    import.finish()
}

fn too_many() -> ConfigError {
    ConfigError::Conflict(format!(
        "{IMPORT}: the file has more than {MAX_TENANTS} tenants, which is the limit of a cluster"
    ))
}

#[derive(Default)]
pub(super) struct Import {
    is_csv: bool,
    pub(super) understood: Vec<String>,
    /// The `line` of a row is 0 until its tenant has been defined.
    rows: Vec<ImportedRow>,
    positions: HashMap<Name, usize>,
    errors: Vec<LocatedError>,
}

impl Import {
    /// Returns whether reading on would be in vain.
    pub(super) const fn is_over(&self) -> bool {
        self.errors.len() >= MAX_ERRORS || self.rows.len() > MAX_TENANTS
    }

    pub(super) fn row(&self, tenant: &Name) -> Option<&ImportedRow> {
        self.rows.get(*self.positions.get(tenant)?)
    }

    fn finish(mut self) -> Result<ImportedRows, ConfigError> {
        let rows = std::mem::take(&mut self.rows);
        (rows.len() <= MAX_TENANTS).ok_or_else(too_many)?;
        // A tenant may be missing only because its table is malformed.
        if self.errors.is_empty() {
            for row in rows.iter().filter(|row| row.line == 0) {
                let problem = format!("the file has no [[tenant]] named \"{}\"", row.tenant);
                let fix = "add it, with all its tables: an import replaces a tenant as a whole";
                self.error(row.lines.first().copied().unwrap_or(1), invalid(problem, fix));
            }
        }
        if !self.errors.is_empty() {
            return Err(ConfigError::Invalid(self.errors));
        }
        if rows.is_empty() {
            Err(ConfigError::Empty(IMPORT.into()))
        } else {
            Ok(ImportedRows { rows, understood: self.understood })
        }
    }

    pub(super) fn error(&mut self, line: usize, error: InvalidValue) {
        if self.errors.len() < MAX_ERRORS {
            let path = PathBuf::from(IMPORT);
            let key = String::new();
            self.errors.push(LocatedError { path, variable: None, line, column: 1, key, error });
        }
    }

    /// Appends a table to a tenant's row, and returns the row. `line` is the table's first.
    pub(super) fn append(
        &mut self,
        tenant: &Name,
        table: &str,
        line: usize,
    ) -> Option<&mut ImportedRow> {
        let position = *self.positions.entry(tenant.clone()).or_insert(self.rows.len());
        if position == self.rows.len() {
            self.rows.push(ImportedRow {
                tenant: tenant.clone(),
                text: String::new(),
                line: 0,
                lines: Vec::new(),
                is_csv: self.is_csv,
            });
        }
        let row = self.rows.get_mut(position)?;
        if !row.text.is_empty() {
            row.text.push('\n');
            row.lines.push(line);
        }
        for (index, text) in table.lines().enumerate() {
            row.text.push_str(text);
            row.text.push('\n');
            row.lines.push(if row.is_csv { line } else { line + index });
        }
        Some(row)
    }

    fn read_toml(&mut self, file: &str) {
        let mut open_string = None;
        // The comments after a table's last key belong to the next table, and are dropped.
        let mut table = 0..0;
        let mut first_line = 1;
        let mut offset = 0;
        for (index, line) in file.split_inclusive('\n').enumerate() {
            let code = line.trim_start();
            if open_string.is_none() && is_top_level_header(code) {
                self.read_table(file.get(table.clone()).unwrap_or_default(), first_line);
                table.start = offset;
                first_line = index + 1;
            }
            offset += line.len();
            if open_string.is_some() || !(code.is_empty() || code.starts_with('#')) {
                table.end = offset;
            }
            open_string = multiline_string_after(line, open_string);
        }
        self.read_table(file.get(table).unwrap_or_default(), first_line);
    }

    /// Reads one top-level table with its subtables, which starts at `line`.
    fn read_table(&mut self, table: &str, line: usize) {
        if table.is_empty() || self.is_over() {
            return;
        }
        // The syntax tree takes many times the size of its text.
        if table.len() > 2 * MAX_ROW_BYTES {
            let problem =
                format!("this table is larger than a row may be, which is {MAX_ROW_BYTES} bytes");
            return self.error(
                line,
                invalid(problem, "start each table with a [[header]], or shorten it"),
            );
        }
        let root = match DeTable::parse(table) {
            Ok(root) => root.into_inner(),
            Err(error) => {
                let before = table.get(..error.span().unwrap_or_default().start);
                let line = line + before.unwrap_or_default().matches('\n').count();
                return self
                    .error(line, see_reference(format!("invalid TOML: {}", error.message())));
            }
        };
        let (tenant, is_tenant) = match owner_of(table, &root) {
            Ok(owner) => owner,
            Err(error) => return self.error(line, error),
        };
        let Some(row) = self.append(&tenant, table, line).filter(|_| is_tenant) else { return };
        let first = std::mem::replace(&mut row.line, line);
        if first != 0 {
            let problem = format!("tenant \"{tenant}\" is already defined in line {first}");
            self.error(line, invalid(problem, "remove or rename one of them"));
        }
    }
}

/// Returns whether a line, without its indentation, is `[[section]]`.
fn is_top_level_header(code: &str) -> bool {
    let Some((name, _)) = code.strip_prefix("[[").and_then(|rest| rest.split_once("]]")) else {
        return false;
    };
    let name = name.trim();
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Returns the quotes of the multi-line string that is open after `line`, given the one before it.
fn multiline_string_after(line: &str, mut open: Option<&'static str>) -> Option<&'static str> {
    const QUOTES: [&str; 4] = ["\"\"\"", "'''", "\"", "'"];
    let mut rest = line.as_bytes();
    while let Some(&byte) = rest.first() {
        let current = open;
        let length = match current {
            None if byte == b'#' => break,
            None if byte == b'"' || byte == b'\'' => {
                open = QUOTES.into_iter().find(|quotes| rest.starts_with(quotes.as_bytes()));
                open.map_or(1, str::len)
            }
            Some(quotes) if byte == b'\\' && quotes.starts_with('"') => 2,
            Some(quotes) if rest.starts_with(quotes.as_bytes()) => {
                open = None;
                quotes.len()
            }
            None | Some(_) => 1,
        };
        rest = rest.get(length..).unwrap_or_default();
    }
    open.filter(|quotes| quotes.len() > 1)
}

/// Returns the tenant that a table belongs to, and whether it is the tenant's own table.
fn owner_of(table: &str, root: &DeTable<'_>) -> Result<(Name, bool), InvalidValue> {
    if !is_top_level_header(table.trim_start()) || root.len() != 1 {
        let problem = "some keys are not below the [[header]] of the table that they belong to";
        let fix = "write each table as [[tenant]] or [[trunk]], followed by its keys and subtables";
        return Err(invalid(problem, fix));
    }
    let mut sections = OWNED_SECTIONS.into_iter().chain([("tenant", "name")]);
    let found =
        sections.find_map(|(section, key)| Some((section, key, tables(root, section).first()?)));
    let Some((section, key, item)) = found else {
        let problem =
            "an import has only the tables tenant, trunk, domain, application, webhook and barring";
        return Err(invalid(problem, "put this table in the configuration document"));
    };
    let listed = item.get_ref().get(key).and_then(|list| list.get_ref().as_array());
    let only = listed.filter(|list| list.len() == 1).and_then(|list| list.first());
    let name = text(item, key).or_else(|| only?.get_ref().as_str()).ok_or_else(|| {
        invalid(format!("this {section} does not name one tenant"), format!("set its key {key:?}"))
    })?;
    Ok((ty::parse_name(name)?, section == "tenant"))
}
