//! Reads a TOML document directly into the structs that the node runs with.
//!
//! Each section has one function that declares its keys with [`keys!`]: name, type, default and
//! description. Run on a document, the function validates and stores the values. Run by
//! [`describe`], it yields the list of keys from which the reference is generated. A key that is
//! not in that list is rejected as unknown, so the reference cannot be incomplete.
//!
//! serde is not used for tables because it stops at the first error. This reader records an error,
//! continues with the key's default, and reports all errors at once.

mod inherit;
mod overrides;
pub(crate) mod ty;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::path::Path;

use serde::Deserialize as _;
use toml::Spanned;
use toml::de::{DeTable, DeValue, ValueDeserializer};

use self::inherit::INHERITED;
use self::overrides::PlacedOverride;
pub(crate) use self::overrides::{Override, place};
use crate::error::{
    ConfigError, InvalidValue, LocatedError, REFERENCE, invalid, nearest, see_reference,
};

/// The maximum number of errors reported for one document.
pub(crate) const MAX_ERRORS: usize = 50;

/// A key that differs by more edits is suggested, but may mean something else and take other values.
const MAX_TYPO_EDITS: usize = 2;

/// Keys that are skipped, because what they asked for always holds. Stored documents and rows have them.
const RETIRED_KEYS: [&str; 1] = ["verify_forwarding"];

/// Declares and reads the keys of a [`Table`]. The doc comment is the key's description in the
/// reference.
///
/// ```text
/// keys! { table:
///     /// Stores the value in a field. The field's current value is the default.
///     timeout_ms: ty::millis(1..=60_000) => options.timeout;
///     /// Binds `proxy` to an `Option`.
///     proxy: ty::string();
///     /// Binds `name` to the result of a method of `Entry`.
///     name: ty::name(), required();
/// }
/// ```
///
/// Declare every key before the function can return early, and never under a condition.
macro_rules! keys {
    ($table:ident: $(
        $(#[doc = $doc:literal])+
        $key:ident: $ty:expr $(=> $field:expr)? $(, $method:ident($($argument:expr)?))?;
    )+) => {$(
        keys!(@read $key, $table.key(stringify!($key), $ty, concat!($($doc),+))
            $(=> $field)? $(, $method($($argument)?))?);
    )+};
    (@read $key:ident, $entry:expr => $field:expr) => { $entry.store(&mut $field); };
    (@read $key:ident, $entry:expr, $method:ident($($argument:expr)?)) => {
        let $key = $entry.$method($($argument)?);
    };
    (@read $key:ident, $entry:expr) => { let $key = $entry.optional(); };
}
pub(crate) use keys;

/// The documentation of one configuration key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigKey {
    pub name: &'static str,
    /// The type and the allowed values, in Markdown.
    pub type_name: String,
    /// The default in Markdown: a literal, a phrase, `none` or `required`.
    pub default: String,
    /// One or more sentences in Markdown.
    pub description: &'static str,
    /// The keys of a table, or of each table in a list. Empty for other types.
    pub keys: Vec<Self>,
    pub is_list: bool,
    /// The value, or each item of the list, is written without quotes.
    pub(crate) is_literal: bool,
}

impl ConfigKey {
    /// Looks a key up by its dotted path.
    pub(crate) fn find<'a>(keys: &'a [Self], path: &str) -> Option<&'a Self> {
        let mut names = path.split('.');
        let mut found = names.next().and_then(|name| keys.iter().find(|key| key.name == name))?;
        for name in names {
            found = found.keys.iter().find(|key| key.name == name)?;
        }
        Some(found)
    }

    /// Returns whether the value is a list of tables that have names.
    pub(crate) fn lists_resources(&self) -> bool {
        self.is_list && self.keys.iter().any(|key| key.name == "name")
    }

    /// Returns whether the value is the path of a file on the nodes.
    pub(crate) fn names_a_file(&self) -> bool {
        self.type_name.contains("path")
    }

    /// Returns a value of the key's type as TOML, with `…` in place of free text.
    fn example(&self) -> String {
        let type_name = &self.type_name;
        let item = if !self.keys.is_empty() {
            let keys = self.keys.iter().take(2);
            let keys: Vec<_> =
                keys.map(|key| format!("{} = {}", key.name, key.example())).collect();
            format!("{{ {} }}", keys.join(", "))
        } else if type_name.contains("boolean") {
            "true".to_owned()
        } else if self.is_literal {
            let is_number = |word: &&str| word.parse::<u64>().is_ok_and(|number| number > 0);
            type_name
                .split(' ')
                .take_while(|word| *word != "to")
                .find(is_number)
                .unwrap_or("1")
                .to_owned()
        } else {
            let choice = type_name.split('`').nth(1).unwrap_or("…");
            format!("\"{}\"", choice.trim_matches('"'))
        };
        if self.is_list { format!("[{item}]") } else { item }
    }
}

/// The type of a key: how its value is parsed and how it is documented.
pub(crate) trait Type {
    type Output: Debug;

    /// Parses a value. Reports the error and returns `None` if the value is invalid.
    fn read(&self, value: &Value<'_>) -> Option<Self::Output>;

    /// Returns the parts of the key's documentation that depend on the type.
    fn describe(&self) -> ConfigKey;

    /// Formats a default as it would be written in TOML.
    fn show(&self, value: &Self::Output) -> String {
        format!("{value:?}")
    }
}

/// The keys that one kind of file accepts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Schema<'a> {
    pub(crate) keys: &'a [ConfigKey],
    /// The keys of the other kind of file, to recognize a key that is in the wrong file.
    pub(crate) other_keys: &'a [ConfigKey],
    /// The name of the other kind of file, for error messages.
    pub(crate) other_name: &'a str,
}

/// Returns the keys that a section function declares.
pub(crate) fn describe<T>(read: impl Fn(&Table<'_>) -> Option<T>) -> Vec<ConfigKey> {
    let reader = Reader::new("", Path::new(""), Schema::default());
    let declared = Some(RefCell::default());
    let table = Table { declared, ..Table::empty(&reader, String::new(), 0, &[]) };
    read(&table);
    table.declared.unwrap_or_default().into_inner()
}

/// Returns whether a resource exists outside the text that is read, given its kind and its name.
pub(crate) type Elsewhere<'a> = &'a dyn Fn(&str, &str) -> bool;

/// A document being read, and the errors and warnings found so far.
pub(crate) struct Reader<'a> {
    text: &'a str,
    path: &'a Path,
    schema: Schema<'a>,
    overrides: &'a [PlacedOverride],
    /// `None` if the text is validated without the cluster.
    elsewhere: Option<Elsewhere<'a>>,
    /// The names of the profiles, by the offsets of the values that are inherited from them.
    profiles: RefCell<BTreeMap<usize, String>>,
    errors: RefCell<Vec<LocatedError>>,
    /// Counts suppressed errors too.
    error_count: Cell<usize>,
    warnings: RefCell<Vec<String>>,
    /// The byte ranges of the lines with syntax errors, in the order of the first `errors`.
    malformed_lines: Vec<Range<usize>>,
    /// The values passed to [`Table::unique`], by list and key.
    seen: RefCell<BTreeSet<(usize, &'static str, String)>>,
}

impl<'a> Reader<'a> {
    /// `path` names the document in errors and is the base of relative paths.
    pub(crate) fn new(text: &'a str, path: &'a Path, schema: Schema<'a>) -> Self {
        Self {
            text,
            path,
            schema,
            overrides: &[],
            elsewhere: None,
            profiles: RefCell::default(),
            errors: RefCell::default(),
            error_count: Cell::new(0),
            warnings: RefCell::default(),
            malformed_lines: Vec::new(),
            seen: RefCell::default(),
        }
    }

    /// Makes `overrides` replace the values of the document.
    pub(crate) fn overridden_by(self, overrides: &'a [PlacedOverride]) -> Self {
        Self { overrides, ..self }
    }

    /// Lets the text refer to resources that it does not define.
    pub(crate) fn with_elsewhere(self, elsewhere: Elsewhere<'a>) -> Self {
        Self { elsewhere: Some(elsewhere), ..self }
    }

    /// Parses the document and passes its top-level table to `read`. Returns the result and the
    /// warnings.
    pub(crate) fn read<T>(
        self,
        read: impl FnOnce(&Table<'_>) -> Option<T>,
    ) -> Result<(T, Vec<String>), ConfigError> {
        self.read_merged(|_, _| (), read)
    }

    /// Like [`Reader::read`], but first lets `merge` add values to the parsed document.
    pub(crate) fn read_merged<T>(
        mut self,
        merge: impl FnOnce(&Self, &mut DeTable<'a>),
        read: impl FnOnce(&Table<'_>) -> Option<T>,
    ) -> Result<(T, Vec<String>), ConfigError> {
        let (mut root, syntax_errors) = DeTable::parse_recoverable(self.text);
        for error in syntax_errors.iter().take(MAX_ERRORS) {
            let offset = error.span().unwrap_or_default().start.min(self.text.len());
            if !self.is_malformed(offset) {
                self.error("", offset, see_reference(format!("invalid TOML: {}", error.message())));
                self.malformed_lines.push(line_around(self.text, offset));
            }
        }
        for placed in self.overrides {
            if let Err(error) = placed.apply(root.get_mut()) {
                self.error("", placed.offsets.start, error);
            }
        }
        merge(&self, root.get_mut());
        // After a broken table header, the keys below it would be attributed to the wrong table.
        let mut lines = self.malformed_lines.iter().filter_map(|line| self.text.get(line.clone()));
        let value = if lines.any(|line| line.trim_start().starts_with('[')) {
            None
        } else {
            read(&Table::empty(&self, String::new(), 0, self.schema.keys).with(root.get_ref()))
        };
        let warnings = self.warnings.take();
        let errors = self.into_errors();
        match value {
            Some(value) if errors.is_empty() => Ok((value, warnings)),
            _ => Err(ConfigError::Invalid(errors)),
        }
    }

    /// Records an error at a byte offset, unless that line already has a syntax error.
    pub(crate) fn error(&self, key: &str, offset: usize, error: InvalidValue) {
        self.error_count.set(self.error_count.get() + 1);
        let mut errors = self.errors.borrow_mut();
        if errors.len() >= MAX_ERRORS || self.is_malformed(offset) {
            return;
        }
        let (offset, error) = match self.profile_at(offset) {
            // The profile itself has this error, and each of its tenants would repeat it.
            Some(_) if errors.iter().any(|known| known.error.has_problem_of(&error)) => return,
            Some(profile) => (offset - INHERITED, error.inherited("the value", &profile)),
            None => (offset, error),
        };
        let before = self.text.get(..offset).unwrap_or(self.text);
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        let path = self.path.to_owned();
        let key = key.to_owned();
        let placed = self.overrides.iter().find(|placed| placed.offsets.contains(&offset));
        let variable = placed.map(|placed| placed.source.variable.clone());
        errors.push(LocatedError { path, variable, line, column, key, error });
    }

    /// Returns the recorded errors, sorted by line.
    pub(crate) fn into_errors(self) -> Vec<LocatedError> {
        let mut errors = self.errors.into_inner();
        errors.sort_by_key(|error| error.line);
        errors
    }

    fn is_elsewhere(&self, kind: &str, name: &str) -> bool {
        self.elsewhere.is_some_and(|exists| exists(kind, name))
    }

    fn is_malformed(&self, offset: usize) -> bool {
        self.malformed_lines.iter().any(|line| line.contains(&offset))
    }

    /// Adds the key to a syntax error on the same line. The TOML parser does not provide it.
    fn name_syntax_error(&self, offset: usize, key: impl Fn() -> String) {
        let mut errors = self.errors.borrow_mut();
        for (line, error) in self.malformed_lines.iter().zip(errors.iter_mut()) {
            if line.contains(&offset) {
                error.key = key();
            }
        }
    }
}

/// Returns the byte range of the line that contains `offset`, including the line break.
fn line_around(text: &str, offset: usize) -> Range<usize> {
    let (before, after) = text.split_at_checked(offset).unwrap_or((text, ""));
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    start..before.len() + after.find('\n').unwrap_or(after.len()) + 1
}

/// One value of the document.
pub(crate) struct Value<'a> {
    reader: &'a Reader<'a>,
    /// The dotted path of its key, without list indexes.
    path: String,
    raw: &'a Spanned<DeValue<'a>>,
    /// Its declaration. `None` for a table that is missing and read as an empty one.
    key: Option<&'a ConfigKey>,
    /// The byte offset of the enclosing list, which identifies the list.
    list: usize,
}

impl Value<'_> {
    fn report<T>(&self, result: Result<T, InvalidValue>) -> Option<T> {
        result.map_err(|error| self.reader.error(&self.path, self.raw.span().start, error)).ok()
    }

    /// Returns a type error. It does not quote the value, which may be a secret.
    fn mismatch(&self, expected: &str) -> InvalidValue {
        let found = match self.raw.get_ref() {
            DeValue::String(_) => "a string",
            DeValue::Integer(_) => "an integer",
            DeValue::Float(_) => "a decimal number",
            DeValue::Boolean(_) => "a boolean",
            DeValue::Datetime(_) => "a date",
            DeValue::Array(_) => "a list",
            DeValue::Table(_) => "a table",
        };
        let problem = format!("expected {expected}, found {found}");
        let Some(key) = self.key else { return see_reference(problem) };
        invalid(problem, format!("write it as {} = {} (see {REFERENCE})", key.name, key.example()))
    }

    fn as_str(&self) -> Result<&str, InvalidValue> {
        self.raw.get_ref().as_str().ok_or_else(|| self.mismatch("a string in quotes"))
    }
}

/// One table of the document.
pub(crate) struct Table<'a> {
    reader: &'a Reader<'a>,
    path: String,
    offset: usize,
    keys: &'a [ConfigKey],
    list: usize,
    entries: Vec<(&'a ConfigKey, &'a Spanned<DeValue<'a>>)>,
    errors_before: usize,
    /// If the table holds defaults for other tables, the keys that it cannot have.
    withheld: &'static [&'static str],
    /// Collects the declared keys while [`describe`] runs.
    declared: Option<RefCell<Vec<ConfigKey>>>,
}

impl<'a> Table<'a> {
    fn empty(reader: &'a Reader<'a>, path: String, offset: usize, keys: &'a [ConfigKey]) -> Self {
        let entries = Vec::new();
        let errors_before = reader.error_count.get();
        let withheld = &[];
        Self {
            reader,
            path,
            offset,
            keys,
            list: 0,
            entries,
            errors_before,
            withheld,
            declared: None,
        }
    }

    /// Adds the entries of a parsed table and reports its unknown keys.
    fn with(mut self, table: &'a DeTable<'a>) -> Self {
        for (name, value) in table {
            let offset = name.span().start;
            let name: &str = name.get_ref().as_ref();
            self.reader.name_syntax_error(offset, || self.path_of(name));
            if self.withheld.contains(&name) || RETIRED_KEYS.contains(&name) {
                continue;
            }
            let key = self.keys.iter().find(|key| key.name == name).or_else(|| {
                // Reading a misspelled key as the intended one validates its value too, and avoids
                // a second error about a missing key.
                self.report_unknown(name, offset).filter(|key| !table.contains_key(key.name))
            });
            self.entries.extend(key.map(|key| (key, value)));
        }
        self
    }

    /// Reports an unknown key and returns the key of which it is a misspelling, if any.
    fn report_unknown(&self, name: &str, offset: usize) -> Option<&'a ConfigKey> {
        let Schema { other_keys, other_name, .. } = self.reader.schema;
        let keys = self.keys;
        if ConfigKey::find(other_keys, &self.path_of(name)).is_some() {
            let problem = format!("{name:?} belongs in {other_name}");
            let fix = format!("move it (see {REFERENCE})");
            self.reader.error(&self.path, offset, invalid(problem, fix));
            return None;
        }
        let names: Vec<&str> = keys.iter().map(|key| key.name).collect();
        let intended = nearest(name, names.iter().copied());
        let fix = match intended.map(str::to_owned).or_else(|| related_key(keys, name)) {
            Some(intended) => format!("did you mean {intended:?}?"),
            None => format!("the valid keys are {} (see {REFERENCE})", names.join(", ")),
        };
        self.reader.error(&self.path, offset, invalid(format!("unknown key {name:?}"), fix));
        let misspelled =
            intended.filter(|key| strsim::damerau_levenshtein(name, key) <= MAX_TYPO_EDITS);
        keys.iter().find(|key| Some(key.name) == misspelled)
    }

    /// Declares a key. [`keys!`] is the usual way to call this.
    pub(crate) fn key<T: Type>(
        &self,
        name: &'static str,
        ty: T,
        description: &'static str,
    ) -> Entry<'_, T> {
        // Keys that are Rust keywords are declared as raw identifiers.
        Entry { table: self, name: name.trim_prefix("r#"), ty, description }
    }

    /// Returns whether the document sets a key, even if the value is invalid. `key` is a path as
    /// in [`Table::error`].
    pub(crate) fn has(&self, key: &str) -> bool {
        if key.bytes().any(|byte| byte == b'.') {
            return self.values_along(key).count() == key.split('.').count();
        }
        self.value(key).is_some()
    }

    /// Returns whether the table sets a key itself, as opposed to inheriting it from a profile.
    pub(crate) fn is_own(&self, key: &str) -> bool {
        self.value(key).is_some_and(|value| value.span().start < INHERITED)
    }

    /// Returns whether a key is set to `true`.
    pub(crate) fn is_true(&self, key: &str) -> bool {
        self.value(key).and_then(|value| value.get_ref().as_bool()) == Some(true)
    }

    /// Returns whether the table holds defaults for other tables, which may add the keys that it lacks.
    pub(crate) const fn is_partial(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// Returns whether a resource exists outside the text that is read.
    pub(crate) fn is_elsewhere(&self, kind: &str, name: &str) -> bool {
        self.reader.is_elsewhere(kind, name)
    }

    /// Returns the keys that are set and name a file.
    pub(crate) fn file_keys(&self) -> Vec<&'static str> {
        self.entries.iter().filter(|(key, _)| key.names_a_file()).map(|(key, _)| key.name).collect()
    }

    /// Returns the table as a TOML document, without the `skipped` keys.
    pub(crate) fn to_toml(&self, skipped: &[&str]) -> String {
        let kept = self.entries.iter().filter(|(key, _)| !skipped.contains(&key.name));
        let table = kept.filter_map(|&(key, value)| {
            let value = toml::Value::deserialize(ValueDeserializer::from(value.clone()));
            // Only a number that is out of range fails, and reading the key has reported that.
            Some((key.name.to_owned(), value.ok()?))
        });
        toml::to_string(&table.collect::<toml::Table>()).unwrap_or_default()
    }

    /// Returns whether the table has had no error so far. A check that involves several keys uses
    /// this to avoid reporting on the default that replaced an invalid value.
    pub(crate) fn is_valid(&self) -> bool {
        self.reader.error_count.get() == self.errors_before
    }

    /// Returns the `name` of each table in a list, including the tables that have errors.
    pub(crate) fn names(&self, key: &str) -> Vec<&'a str> {
        let list = self.values_along(key).next().and_then(|list| list.get_ref().as_array());
        let name = |item: &'a Spanned<DeValue<'a>>| item.get_ref().get("name")?.get_ref().as_str();
        list.into_iter().flatten().map(|item| name(item).unwrap_or_default()).collect()
    }

    /// Reports an error at a key, or at the closest enclosing table if the key is not set.
    ///
    /// `key` is a dotted path relative to this table and may contain list indexes, as in
    /// `members.1.rpc`. The empty path stands for the table itself.
    pub(crate) fn error(&self, key: &str, error: impl Into<InvalidValue>) {
        let offset = self.values_along(key).last().map_or(self.offset, |value| value.span().start);
        let names: Vec<_> = key.split('.').filter(|name| name.parse::<usize>().is_err()).collect();
        let mut error: InvalidValue = error.into();
        // The key at fault may conflict with an inherited one, which the text does not show.
        for (other, value) in self.entries.iter().filter(|_| offset < INHERITED) {
            if let Some(profile) = self.reader.profile_at(value.span().start)
                && error.mentions(other.name)
            {
                error = error.inherited(other.name, &profile);
            }
        }
        self.reader.error(&self.path_of(&names.join(".")), offset, error);
    }

    /// Returns the value of a result, or reports its error at `key`.
    pub(crate) fn check<T>(&self, key: &str, result: Result<T, InvalidValue>) -> Option<T> {
        result.map_err(|error| self.error(key, error)).ok()
    }

    /// Records a warning about a setting that is valid but probably a mistake.
    pub(crate) fn warn(&self, warning: String) {
        let mut warnings = self.reader.warnings.borrow_mut();
        // Each table that inherits a value would repeat the warning about it.
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// Returns whether `value` is new for `key` among the tables of the enclosing list.
    pub(crate) fn is_first(&self, key: &'static str, value: impl Display) -> bool {
        self.reader.seen.borrow_mut().insert((self.list, key, value.to_string()))
    }

    /// Reports an error if an earlier table of the enclosing list has the same value for `key`.
    pub(crate) fn unique(&self, key: &'static str, value: Option<&impl Display>) {
        if let Some(value) = value.filter(|value| !self.is_first(key, value)) {
            self.error(key, duplicate(value));
        }
    }

    /// Reports an error if both keys are set.
    pub(crate) fn at_most_one(&self, first: &str, second: &str) {
        if self.has(first) && self.has(second) {
            let problem = format!("{first:?} and {second:?} cannot both be set");
            self.error(second, invalid(problem, "remove one of them"));
        }
    }

    /// Reports an error unless exactly one of the keys is set.
    pub(crate) fn exactly_one(&self, first: &str, second: &str) {
        self.at_most_one(first, second);
        if !self.has(first) && !self.has(second) {
            let problem = format!("neither {first:?} nor {second:?} is set");
            self.error("", invalid(problem, "set one of them"));
        }
    }

    /// Reports an error if `key` is set without `other`.
    pub(crate) fn requires(&self, key: &str, other: &str) {
        if self.has(key) && !self.has(other) {
            let problem = format!("{key:?} requires {other:?}");
            self.error(key, invalid(problem, "set both keys, or neither"));
        }
    }

    /// Reports an error if the value of `low_key` exceeds the value of `high_key`.
    pub(crate) fn ordered<T: PartialOrd + Debug>(
        &self,
        low_key: &str,
        low: T,
        high_key: &str,
        high: T,
    ) {
        if low > high {
            let problem = format!("{low_key} ({low:?}) exceeds {high_key} ({high:?})");
            let key = if self.has(high_key) { high_key } else { low_key };
            self.error(key, invalid(problem, format!("lower {low_key} or raise {high_key}")));
        }
    }

    fn path_of(&self, key: &str) -> String {
        let separator = if self.path.is_empty() || key.is_empty() { "" } else { "." };
        [self.path.as_str(), separator, key].concat()
    }

    fn value(&self, name: &str) -> Option<&'a Spanned<DeValue<'a>>> {
        self.entries.iter().find(|(key, _)| key.name == name).map(|(_, value)| *value)
    }

    /// Follows a dotted path as far as it exists and yields the value of each step.
    fn values_along(&self, key: &str) -> impl Iterator<Item = &'a Spanned<DeValue<'a>>> {
        let mut names = key.split('.');
        let first = names.next().and_then(|name| self.value(name));
        std::iter::successors(first, move |value| {
            let value: &'a DeValue<'a> = value.get_ref();
            let name = names.next()?;
            name.parse::<usize>().map_or_else(|_| value.get(name), |index| value.get(index))
        })
    }
}

/// Returns the first key that has `name` among its words, or else the path of `name` in a subtable.
fn related_key(keys: &[ConfigKey], name: &str) -> Option<String> {
    let words = format!("_{name}_");
    if let Some(key) = keys.iter().find(|key| format!("_{}_", key.name).contains(&words)) {
        return Some(key.name.to_owned());
    }
    let table = keys.iter().find(|table| table.keys.iter().any(|key| key.name == name))?;
    Some(format!("{}.{name}", table.name))
}

pub(crate) fn duplicate(value: impl Display) -> InvalidValue {
    invalid(format!("\"{value}\" appears more than once"), "remove or change the duplicate")
}

/// A declared key. Each method documents one kind of default and reads the value.
pub(crate) struct Entry<'a, T> {
    table: &'a Table<'a>,
    name: &'static str,
    ty: T,
    description: &'static str,
}

impl<T: Type> Entry<'_, T> {
    /// Reads a key that has no default.
    pub(crate) fn optional(self) -> Option<T::Output> {
        self.defaults_to("none")
    }

    /// Reads a key whose default the caller computes. `default` describes it for the reference.
    pub(crate) fn defaults_to(self, default: &str) -> Option<T::Output> {
        self.read(|| default.to_owned())
    }

    /// Reads a key and reports an error if it is missing.
    pub(crate) fn required(self) -> Option<T::Output> {
        if !self.table.has(self.name) && !self.table.withheld.contains(&self.name) {
            self.table.error("", missing(self.name));
        }
        self.defaults_to("required")
    }

    /// Reads a key, or returns `default`.
    pub(crate) fn or(self, mut default: T::Output) -> T::Output {
        self.store(&mut default);
        default
    }

    /// Reads a list or table that is empty by default.
    pub(crate) fn or_default(self) -> T::Output
    where
        T::Output: Default,
    {
        self.optional().unwrap_or_default()
    }

    /// Reads a table, treating a missing one as empty so that its keys get their defaults.
    pub(crate) fn or_empty(self) -> Option<T::Output> {
        let Table { reader, offset, .. } = *self.table;
        if self.table.has(self.name) {
            return self.optional();
        }
        self.read(|| "none".to_owned());
        let raw = Spanned::new(offset..offset, DeValue::Table(DeTable::new()));
        let path = self.table.path_of(self.name);
        self.ty.read(&Value { reader, path, raw: &raw, key: None, list: 0 })
    }

    /// Overwrites `field` if the key is set. The current value of `field` is the default.
    pub(crate) fn store(self, field: &mut T::Output) {
        if let Some(value) = self.read(|| format!("`{}`", self.ty.show(field))) {
            *field = value;
        }
    }

    fn read(&self, default: impl FnOnce() -> String) -> Option<T::Output> {
        let Self { table, name, description, .. } = *self;
        if let Some(declared) = &table.declared {
            let default = default();
            let description = description.trim();
            let key = ConfigKey { name, default, description, ..self.ty.describe() };
            declared.borrow_mut().push(key);
        }
        let &(key, raw) = table.entries.iter().find(|(key, _)| key.name == name)?;
        let path = table.path_of(name);
        self.ty.read(&Value { reader: table.reader, path, raw, key: Some(key), list: 0 })
    }
}

pub(crate) fn missing(key: &str) -> InvalidValue {
    invalid(format!("the required key {key:?} is missing"), format!("add it (see {REFERENCE})"))
}
