//! Splits an import file into rows, in time and memory that are linear in its size.
//!
//! A TOML file is cut at its top-level headers, and each table is parsed alone. The syntax tree of a
//! whole file would take 25 times its size.

use std::collections::HashMap;
use std::path::PathBuf;

use holdline_model::Name;
use toml::Value;
use toml::de::DeTable;

use crate::edit::ConfigSection;
use crate::error::{ConfigError, InvalidValue, LocatedError, invalid, see_reference, suggest};
use crate::reader::{ConfigKey, MAX_ERRORS, ty};
use crate::shared::profile::{tables, text};
use crate::shared::row::OWNED_SECTIONS;

/// The file name that error messages use for an import.
const IMPORT: &str = "import";

/// The sections of a row, in the order in which a line of CSV is written.
const SECTIONS: [ConfigSection; 6] = [
    ConfigSection::Tenant,
    ConfigSection::Trunk,
    ConfigSection::Domain,
    ConfigSection::Application,
    ConfigSection::Webhook,
    ConfigSection::Barring,
];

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

/// Returns the rows of an import in the order of the file. It is either TOML with the tables of rows in
/// any order, or CSV whose header has the dotted keys, such as `name,profile,trunk.name,trunk.address`.
///
/// # Errors
/// The file is malformed or has no tenant. Each error names its line.
pub fn split(file: &str) -> Result<Vec<ImportedRow>, ConfigError> {
    let file = file.trim_prefix('\u{feff}');
    let first = file.trim_start().lines().next().unwrap_or_default();
    let is_toml = first.is_empty() || first.starts_with(['[', '#']) || first.contains('=');
    let mut import = Import { is_csv: !is_toml, ..Import::default() };
    if is_toml {
        import.read_toml(file);
    } else {
        let delimiter = b",;\t".iter().copied().find(|byte| first.as_bytes().contains(byte));
        import.read_csv(file, delimiter.unwrap_or(b','));
    }
    import.finish()
}

#[derive(Default)]
struct Import {
    is_csv: bool,
    /// The `line` of a row is 0 until its tenant has been defined.
    rows: Vec<ImportedRow>,
    positions: HashMap<Name, usize>,
    errors: Vec<LocatedError>,
}

/// A column of CSV.
struct Column {
    section: ConfigSection,
    /// The dotted key within the section.
    path: String,
    key: &'static ConfigKey,
}

impl Import {
    fn finish(mut self) -> Result<Vec<ImportedRow>, ConfigError> {
        let rows = std::mem::take(&mut self.rows);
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
        if rows.is_empty() { Err(ConfigError::Empty(IMPORT.into())) } else { Ok(rows) }
    }

    fn error(&mut self, line: usize, error: InvalidValue) {
        if self.errors.len() < MAX_ERRORS {
            let path = PathBuf::from(IMPORT);
            let key = String::new();
            self.errors.push(LocatedError { path, variable: None, line, column: 1, key, error });
        }
    }

    /// Appends a table to a tenant's row, and returns the row. `line` is the table's first.
    fn append(&mut self, tenant: &Name, table: &str, line: usize) -> Option<&mut ImportedRow> {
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
        if table.is_empty() {
            return;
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

    fn read_csv(&mut self, file: &str, delimiter: u8) {
        let mut builder = csv::ReaderBuilder::new();
        builder.delimiter(delimiter).has_headers(false).flexible(true).trim(csv::Trim::All);
        let mut reader = builder.from_reader(file.as_bytes());
        let mut columns = Vec::new();
        let mut line = 1;
        let mut counted = 0;
        for record in reader.records() {
            let record = match record {
                Ok(record) => record,
                Err(error) => return self.error(line, invalid(error, "correct the CSV")),
            };
            // The position of a record precedes the line breaks that the parser skips.
            let start = record.position().map_or(counted, |position| position.byte() as usize);
            let rest = file.get(start..).unwrap_or_default().trim_start_matches(['\r', '\n']);
            let start = file.len() - rest.len();
            line += file.get(counted..start).unwrap_or_default().matches('\n').count();
            counted = start;
            if record.iter().all(str::is_empty) {
                continue;
            }
            // The parser lets a quote that is not closed run over the following lines.
            let is_row = |text: &str| text.split(char::from(delimiter)).count() >= record.len();
            if record.iter().flat_map(|cell| cell.lines().skip(1)).any(is_row) {
                let problem =
                    "a quote is not closed, so the following lines became part of a value";
                return self.error(line, invalid(problem, "close or remove it"));
            }
            if columns.is_empty() {
                match read_header(&record) {
                    Ok(header) => columns = header,
                    Err(error) => return self.error(line, error),
                }
            } else if let Err(error) = self.read_record(&columns, &record, line) {
                self.error(line, error);
            }
        }
    }

    fn read_record(
        &mut self,
        columns: &[Column],
        record: &csv::StringRecord,
        line: usize,
    ) -> Result<(), InvalidValue> {
        if record.len() != columns.len() {
            let problem =
                format!("the line has {} fields, and the header {}", record.len(), columns.len());
            return Err(invalid(problem, "put a value that contains the separator in quotes"));
        }
        let cells = || columns.iter().zip(record.iter()).filter(|(_, cell)| !cell.is_empty());
        let name = cells().find(|(column, _)| column.is_tenant_name());
        let (_, name) = name.ok_or_else(|| invalid("the line has no name", "name its tenant"))?;
        let tenant = ty::parse_name(name)?;
        for section in SECTIONS {
            let own = || cells().filter(move |(column, _)| column.section == section);
            let mut keys: Vec<String> = own().map(|(column, cell)| column.assign(cell)).collect();
            if keys.is_empty() {
                continue;
            }
            let known = self.positions.get(&tenant).and_then(|position| self.rows.get(*position));
            if let Some(row) = known.filter(|_| section == ConfigSection::Tenant) {
                check_repeated(row, &keys)?;
                continue;
            }
            if let Some(key) = section.owner_key()
                && !own().any(|(column, _)| column.path == key)
            {
                keys.push(match section {
                    ConfigSection::Barring => format!("{key} = [\"{tenant}\"]\n"),
                    _ => format!("{key} = \"{tenant}\"\n"),
                });
            }
            let table = format!("[[{}]]\n{}", section.header(), keys.concat());
            if let Some(row) = self.append(&tenant, &table, line).filter(|row| row.line == 0) {
                row.line = line;
            }
        }
        Ok(())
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

fn read_header(record: &csv::StringRecord) -> Result<Vec<Column>, InvalidValue> {
    let mut columns: Vec<Column> = Vec::new();
    for heading in record {
        let column = Column::new(heading)?;
        if columns.iter().any(|other| other.section == column.section && other.path == column.path)
        {
            return Err(invalid(format!("the column {heading:?} appears twice"), "remove one"));
        }
        columns.push(column);
    }
    if !columns.iter().any(Column::is_tenant_name) {
        return Err(invalid("there is no column \"name\"", "add it, with the tenants' names"));
    }
    Ok(columns)
}

/// Checks that a further line of a tenant repeats the tenant's keys, or leaves them empty.
fn check_repeated(row: &ImportedRow, keys: &[String]) -> Result<(), InvalidValue> {
    // The tenant's table is the first of its row.
    let table = row.text.split("\n[[").next().unwrap_or_default();
    let Some(other) = keys.iter().find(|key| !table.contains(&format!("\n{key}"))) else {
        return Ok(());
    };
    let key = other.split(' ').next().unwrap_or_default();
    let problem = format!("tenant \"{}\" has another {key} in line {}", row.tenant, row.line);
    Err(invalid(problem, "set a tenant's own columns in its first line"))
}

impl Column {
    fn new(heading: &str) -> Result<Self, InvalidValue> {
        let prefixed = heading.split_once('.').and_then(|(header, path)| {
            Some((SECTIONS.into_iter().find(|section| section.header() == header)?, path))
        });
        let (section, path) = prefixed.unwrap_or((ConfigSection::Tenant, heading));
        if let Some(key) = ConfigKey::find(section.keys(), path) {
            return Ok(Self { section, path: path.to_owned(), key });
        }
        let headings = SECTIONS.into_iter().flat_map(|section| {
            section.keys().iter().map(move |key| match section {
                ConfigSection::Tenant => key.name.to_owned(),
                _ => format!("{}.{}", section.header(), key.name),
            })
        });
        let headings: Vec<String> = headings.collect();
        let heading: String = heading.chars().take(crate::edit::MAX_COMPARED_CHARS).collect();
        let otherwise = "remove it, or use a key such as profile, channels or trunk.address";
        let fix = suggest(&heading, headings.iter().map(String::as_str), otherwise);
        Err(invalid(format!("unknown column {heading:?}"), fix))
    }

    fn is_tenant_name(&self) -> bool {
        self.section == ConfigSection::Tenant && self.path == "name"
    }

    /// Returns the line of TOML for a cell. Other values than strings are written as on the command line.
    fn assign(&self, cell: &str) -> String {
        let is_string = !self.key.is_list && !self.key.is_literal && self.key.keys.is_empty();
        let value =
            if is_string { Value::from(cell) } else { self.section.read_value(&self.path, cell) };
        format!("{} = {value}\n", self.path)
    }
}
