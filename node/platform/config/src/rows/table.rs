//! Reads tenants from a table whose headings are their keys, such as `name,profile,trunk.address`.

use holdline_model::tenant::MAX_TENANTS;
use holdline_table::{
    PREVIEW_ROWS, Schema, SheetRow, Table, TableError, boolean, decimal, is_among, is_scientific,
    key_of, shortened,
};
use toml::Value;

use super::import::{Import, ImportedRow};
use crate::edit::ConfigSection;
use crate::error::{InvalidValue, invalid, nearest};
use crate::reader::{ConfigKey, ty};

/// The sections of a row, in the order in which a line is written.
const SECTIONS: [ConfigSection; 6] = [
    ConfigSection::Tenant,
    ConfigSection::Trunk,
    ConfigSection::Domain,
    ConfigSection::Application,
    ConfigSection::Webhook,
    ConfigSection::Barring,
];

const NAME: &str = "name tenant tenant_name";

/// A tenant has a further line for each further trunk.
const MAX_LINES: usize = 2 * MAX_TENANTS;

/// Words of unknown headings that may be about money or permission. Such a column is never ignored.
const SENSITIVE: &str = "credit limit balance prepaid postpaid currency deck tariff rate rates price plan channels cps max \
    allow allowed deny barring password secret guthaben kreditlimit tarif";

const PREPAID: [&str; 5] = ["prepaid", "pre-paid", "prepay", "prepayment", "vorkasse"];

/// A column that is read.
struct Column {
    index: usize,
    section: ConfigSection,
    /// The dotted key within the section.
    path: String,
    key: &'static ConfigKey,
}

impl Import {
    /// Reads a CSV file or a workbook.
    pub(super) fn read_sheet(&mut self, file: &[u8]) -> Result<(), TableError> {
        let known = headings();
        let is_heading = |key: &str| known.iter().any(|heading| key_of(heading) == key);
        let schema = Schema {
            key: NAME,
            is_heading: &is_heading,
            is_record: &|_| false,
            max_rows: MAX_LINES,
        };
        let table = Table::open(file, &schema)?;
        let name = table.column(NAME)?.unwrap_or(0);
        let mut columns: Vec<Column> = Vec::new();
        for (index, key) in table.keys().iter().enumerate().filter(|(_, key)| !key.is_empty()) {
            let key = if index == name { "name" } else { key };
            match known
                .iter()
                .find(|heading| key_of(heading) == key)
                .and_then(|heading| Column::new(index, heading))
            {
                Some(column) => {
                    if let Some(other) = columns.iter().find(|other| {
                        (other.section, &other.path) == (column.section, &column.path)
                    }) {
                        return Err(TableError::RepeatedColumn(
                            table.heading(other.index),
                            table.heading(index),
                        ));
                    }
                    columns.push(column);
                }
                None => {
                    let line = table.header_line().unwrap_or(1) as usize;
                    check_unknown(&table.heading(index), &known)
                        .unwrap_or_else(|error| self.error(line, error));
                }
            }
        }
        let mut records =
            table.records(&columns.iter().map(|column| column.index).collect::<Vec<_>>());
        while !self.is_over()
            && let Some(row) = records.next_row()?
        {
            if let Err(error) = self.read_record(&table, &columns, row) {
                self.error(row.line as usize, error);
            }
        }
        self.understood.splice(..0, records.into_notes());
        Ok(())
    }

    fn read_record(
        &mut self,
        table: &Table<'_>,
        columns: &[Column],
        row: &SheetRow,
    ) -> Result<(), InvalidValue> {
        let line = row.line as usize;
        let cells = || columns.iter().filter(|column| !row.cell(column.index).is_empty());
        let name =
            cells().find(|column| column.section == ConfigSection::Tenant && column.path == "name");
        let name = name.ok_or_else(|| invalid("the line has no name", "name its tenant"))?;
        let tenant = ty::parse_name(row.cell(name.index))?;
        check_money(table, columns, row)?;
        let mut shown = Vec::new();
        for section in SECTIONS {
            let own = || cells().filter(move |column| column.section == section);
            let mut keys = Vec::new();
            for column in own() {
                let value = column.value(row).map_err(|cause| {
                    let problem = format!(
                        "column {:?}: {:?}",
                        table.heading(column.index),
                        shortened(row.cell(column.index))
                    );
                    invalid(problem, cause)
                })?;
                keys.push(format!("{} = {value}\n", column.path));
                shown.extend(
                    (self.understood.len() < PREVIEW_ROWS).then(|| column.describe(&value)),
                );
            }
            if keys.is_empty() {
                continue;
            }
            if let Some(row) = self.row(&tenant).filter(|_| section == ConfigSection::Tenant) {
                check_repeated(row, &keys)?;
                continue;
            }
            if let Some(key) = section.owner_key()
                && !own().any(|column| column.path == key)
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
        self.understood
            .extend((!shown.is_empty()).then(|| format!("line {line}: {}", shown.join(", "))));
        Ok(())
    }
}

/// Returns all dotted keys, those of a tenant also with their section.
fn headings() -> Vec<String> {
    fn add(all: &mut Vec<String>, prefix: &str, keys: &[ConfigKey]) {
        for key in keys {
            all.push(format!("{prefix}{}", key.name));
            add(all, &format!("{prefix}{}.", key.name), if key.is_list { &[] } else { &key.keys });
        }
    }
    let mut all = Vec::new();
    add(&mut all, "", ConfigSection::Tenant.keys());
    for section in SECTIONS {
        add(&mut all, &format!("{}.", section.header()), section.keys());
    }
    all
}

/// Refuses a column that is probably a misspelled key, or that would limit the tenant in another system.
fn check_unknown(heading: &str, known: &[String]) -> Result<(), InvalidValue> {
    let key = key_of(heading);
    let is_section = |word: &str| SECTIONS.iter().skip(1).any(|section| section.header() == word);
    let is_sensitive = key.split('_').any(|word| is_section(word) || is_among(word, SENSITIVE));
    let near = nearest(&key, known.iter().map(String::as_str));
    let fix = match near {
        _ if key == "balance" => {
            "remove it, and add the balances with holdline tenant top-up".to_owned()
        }
        Some(near) => format!("did you mean {near:?}? Otherwise remove the column"),
        None if is_sensitive => {
            "rename it to a key such as credit_limit, channels or trunk.address, or remove it"
                .to_owned()
        }
        None => return Ok(()),
    };
    Err(invalid(format!("unknown column {heading:?}"), fix))
}

/// Refuses a row that is prepaid only by a column that is not read, or has an amount in another currency.
fn check_money(table: &Table<'_>, columns: &[Column], row: &SheetRow) -> Result<(), InvalidValue> {
    let of = |path: &str| columns.iter().find(|column| column.path == path);
    let currency = of("currency").map(|column| row.cell(column.index).to_uppercase());
    let foreign: &[char] = match currency.as_deref() {
        None | Some("") => &[],
        Some("EUR") => &['$', '£'],
        Some("GBP") => &['$', '€'],
        Some(_) => &['€', '£'],
    };
    for (index, cell) in row.cells().enumerate() {
        let is_prepaid = |word: &str| cell.eq_ignore_ascii_case(word);
        let fix = match columns.iter().find(|column| column.index == index) {
            Some(column)
                if column.key.type_name.starts_with("amount") && cell.contains(foreign) =>
            {
                "write the amount in the tenant's currency"
            }
            None if PREPAID.into_iter().any(is_prepaid) && of("prepaid").is_none() => {
                "the column is not read: add a column \"prepaid\" with true or false"
            }
            _ => continue,
        };
        return Err(invalid(
            format!("column {:?}: {:?}", table.heading(index), shortened(cell)),
            fix,
        ));
    }
    Ok(())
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
    fn new(index: usize, heading: &str) -> Option<Self> {
        let prefixed = heading.split_once('.').and_then(|(header, path)| {
            Some((SECTIONS.into_iter().find(|section| section.header() == header)?, path))
        });
        let (section, path) = prefixed.unwrap_or((ConfigSection::Tenant, heading));
        Some(Self {
            index,
            section,
            path: path.to_owned(),
            key: ConfigKey::find(section.keys(), path)?,
        })
    }

    /// Returns the value of a cell. Lists and tables are written as on the command line.
    fn value(&self, row: &SheetRow) -> Result<Value, String> {
        let ConfigKey { type_name, is_list, is_literal, keys, .. } = self.key;
        let text = row.verbatim(self.index);
        let cell = row.cell(self.index);
        if *is_list || !keys.is_empty() {
            return Ok(self.section.read_value(&self.path, text));
        }
        if is_scientific(cell) && cell.contains(['.', ',']) {
            return Err(
                "a spreadsheet has rounded the digits: format the column as text".to_owned()
            );
        }
        if type_name.starts_with("boolean") {
            return boolean(cell).map(Value::from).ok_or_else(|| "write true or false".to_owned());
        }
        let is_money = type_name.starts_with("amount");
        let is_numeric =
            cell.contains(|c: char| c.is_ascii_digit()) && !cell.contains(char::is_alphabetic);
        if !(is_numeric && (is_money || *is_literal)) || cell.starts_with(['{', '[', '-']) {
            return Ok(if *is_literal {
                self.section.read_value(&self.path, cell)
            } else {
                text.into()
            });
        }
        let number = decimal(cell).map_err(|cause| cause.to_string())?;
        // A float would round an amount with many digits.
        Ok(if is_money && number.len() > 15 {
            number.into()
        } else {
            self.section.read_value(&self.path, &number)
        })
    }

    fn describe(&self, value: &Value) -> String {
        let is_own = self.section == ConfigSection::Tenant;
        let section = if is_own { String::new() } else { format!("{}.", self.section.header()) };
        let line = format!("{} = {value}", self.path);
        // Only the names of keys and the values of the tenant's own are free of secrets.
        let is_safe = is_own && self.key.keys.is_empty() && !self.path.contains(['.'])
            || matches!(self.path.as_str(), "name" | "address");
        format!(
            "{section}{}",
            if is_safe { shortened(&line) } else { format!("{} = …", self.path) }
        )
    }
}
