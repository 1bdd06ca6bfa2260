//! The types that keys can have.

use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use holdline_model::{Cidr, Name, NodeAddress, Transport, limits};
use serde::de::DeserializeOwned;
use toml::de::{DeValue, ValueDeserializer};

use super::{ConfigKey, Table, Type, Value, describe};
use crate::error::{InvalidValue, ROWS_ARE_UNKNOWN, invalid, is_not, see_reference, suggest};

pub(crate) const DAY_MS: u64 = 86_400_000;

/// The largest integer that TOML can represent. The reference omits it as an upper bound.
pub(crate) const MAX: u64 = i64::MAX as u64;

/// A single value that a function parses.
struct Scalar<F> {
    type_name: &'static str,
    is_literal: bool,
    parse: F,
}

impl<T: Debug, F: Fn(&Value<'_>) -> Result<T, InvalidValue>> Type for Scalar<F> {
    type Output = T;

    fn read(&self, value: &Value<'_>) -> Option<T> {
        value.report((self.parse)(value))
    }

    fn describe(&self) -> ConfigKey {
        let type_name = self.type_name.to_owned();
        let is_literal = self.is_literal;
        ConfigKey { type_name, is_literal, ..ConfigKey::default() }
    }

    fn show(&self, value: &T) -> String {
        let text = format!("{value:?}");
        if self.is_literal { text } else { format!("\"{}\"", text.trim_matches('"')) }
    }
}

fn scalar<T: Debug>(
    type_name: &'static str,
    is_literal: bool,
    parse: impl Fn(&Value<'_>) -> Result<T, InvalidValue>,
) -> impl Type<Output = T> {
    Scalar { type_name, is_literal, parse }
}

pub(crate) fn boolean() -> impl Type<Output = bool> {
    scalar("boolean", true, |value| {
        value.raw.get_ref().as_bool().ok_or_else(|| value.mismatch("true or false"))
    })
}

/// A string that `parse` validates and converts.
pub(crate) fn text<T: Debug>(
    type_name: &'static str,
    parse: impl Fn(&str) -> Result<T, InvalidValue>,
) -> impl Type<Output = T> {
    scalar(type_name, false, move |value| parse(value.as_str()?))
}

/// A string that `parse` receives as written in the file, with its escape sequences.
pub(crate) fn verbatim<T: Debug>(
    type_name: &'static str,
    parse: impl Fn(&str) -> Result<T, InvalidValue>,
) -> impl Type<Output = T> {
    scalar(type_name, false, move |value| {
        value.as_str()?;
        let quoted = value.reader.text.get(value.raw.span()).unwrap_or_default();
        parse(quoted.get(1..quoted.len().saturating_sub(1)).unwrap_or_default())
    })
}

pub(crate) fn string<T: Debug + From<String>>() -> impl Type<Output = T> {
    text("string", |text| Ok(text.to_owned().into()))
}

/// A value that its own `Deserialize` implementation parses.
pub(crate) fn parsed<T: Debug + DeserializeOwned>(name: &'static str) -> impl Type<Output = T> {
    scalar(name, false, |value| {
        T::deserialize(ValueDeserializer::from(value.raw.clone()))
            .map_err(|error| see_reference(error.message()))
    })
}

/// An integer or a decimal number that `convert` validates.
pub(crate) fn decimal<T: Debug>(
    convert: impl Fn(f64) -> Result<T, InvalidValue>,
) -> impl Type<Output = T> {
    scalar("number", true, move |value| {
        let number = serde::Deserialize::deserialize(ValueDeserializer::from(value.raw.clone()));
        convert(number.map_err(|_| value.mismatch("a number"))?)
    })
}

/// An amount of money that is not negative. It may be quoted, which keeps all of its digits.
pub(crate) fn money() -> impl Type<Output = holdline_model::Money> {
    scalar("amount", true, |value| {
        let text = match serde::Deserialize::deserialize(ValueDeserializer::from(value.raw.clone()))
        {
            Ok(toml::Value::Integer(number)) => number.to_string(),
            Ok(toml::Value::Float(number)) => number.to_string(),
            Ok(toml::Value::String(text)) => text,
            Ok(_) | Err(_) => return Err(value.mismatch("an amount such as 500 or 12.50")),
        };
        let amount = text.parse().ok().filter(|amount| *amount >= holdline_model::Money::ZERO);
        amount.ok_or_else(|| is_not(&text, "an amount of 0 or more", "write it as 500 or 12.50"))
    })
}

/// An RFC 3339 timestamp, with or without quotes.
pub(crate) fn timestamp() -> impl Type<Output = holdline_model::Millis> {
    scalar("timestamp", false, |value| match value.raw.get_ref() {
        DeValue::Datetime(time) => Ok(holdline_routing::parse_time(&time.to_string())?),
        _ => Ok(holdline_routing::parse_time(value.as_str()?)?),
    })
}

/// The name of a trunk, tenant, PoP or cluster.
pub(crate) fn name() -> impl Type<Output = Name> {
    text("name", parse_name)
}

/// Validates a name. Names appear in metric labels, API paths and directory names.
pub(crate) fn parse_name(text: &str) -> Result<Name, InvalidValue> {
    let is_valid = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.len() <= limits::MAX_NAME_BYTES
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'));
    let fix = "use 1 to 64 of the characters a-z A-Z 0-9 . _ - and start with a letter or digit";
    is_valid.then(|| text.into()).ok_or_else(|| is_not(text, "a valid name", fix))
}

/// A reference to one of the `names` that are defined by `[[section]]`, or to a resource elsewhere.
pub(crate) fn reference(section: &str, names: &[&str]) -> impl Type<Output = Name> {
    scalar("name", false, move |value| {
        let text = value.as_str()?;
        if names.contains(&text) || value.reader.is_elsewhere(section, text) {
            return Ok(Name::from(text));
        }
        let add = match section {
            "deck" => "import it first with `holdline deck apply NAME FILE`".to_owned(),
            "profile" => {
                format!("add it first with `holdline profile add {text}`, or a [[profile]]")
            }
            "trunk" if value.reader.elsewhere.is_none() => {
                format!("add a [[trunk]] with this name; {ROWS_ARE_UNKNOWN}")
            }
            _ => format!("add a [[{section}]] with this name"),
        };
        let problem = format!("there is no {} {text:?}", section.replace('_', " "));
        Err(invalid(problem, suggest(text, names.iter().copied(), &add)))
    })
}

/// A path, relative to the directory of the configuration file.
pub(crate) fn path() -> impl Type<Output = PathBuf> {
    file(|path| Ok(path.to_owned()))
}

/// A path, relative to the directory of the configuration file, whose file `load` reads.
pub(crate) fn file<T: Debug>(
    load: impl Fn(&Path) -> Result<T, InvalidValue>,
) -> impl Type<Output = T> {
    scalar("path", false, move |value| match value.as_str()? {
        "" => Err(invalid("the path is empty", "specify a path")),
        path => load(&value.reader.path.parent().unwrap_or(Path::new("")).join(path)),
    })
}

pub(crate) fn absolute_path<T: Debug + From<String>>() -> impl Type<Output = T> {
    text("absolute path", |text| match text.starts_with('/') {
        true => Ok(text.to_owned().into()),
        false => Err(is_not(text, "an absolute path", "start it with /")),
    })
}

pub(crate) fn cidr() -> impl Type<Output = Cidr> {
    text("CIDR prefix", |text| {
        text.parse().map_err(|error| invalid(error, "use the form 192.0.2.7 or 192.0.2.0/24"))
    })
}

/// An address to listen on, which may be a wildcard address.
pub(crate) fn listen_address() -> impl Type<Output = SocketAddr> {
    text("IP:port", |text| parse_address(text, None))
}

/// An address that other hosts send to.
pub(crate) fn address() -> impl Type<Output = SocketAddr> {
    text("IP:port", |text| parse_address(text, None).and_then(unicast))
}

/// The address at which other nodes reach a node, which may be a host name.
pub(crate) fn node_address() -> impl Type<Output = NodeAddress> {
    text("host:port", parse_node_address)
}

pub(crate) fn parse_node_address(text: &str) -> Result<NodeAddress, InvalidValue> {
    let fix = "use the form 192.0.2.10:7060 or node1.example.com:7060";
    let address: NodeAddress = text.parse().map_err(|_| is_not(text, "a host and port", fix))?;
    address.socket().map(unicast).transpose()?;
    Ok(address)
}

/// An address that other hosts send to, with an optional port.
pub(crate) fn address_with_default(port: u16) -> impl Type<Output = SocketAddr> {
    text("IP[:port]", move |text| parse_address(text, Some(port)).and_then(unicast))
}

/// Parses `IP:port`, or a bare IP address if there is a default port.
pub(crate) fn parse_address(text: &str, default: Option<u16>) -> Result<SocketAddr, InvalidValue> {
    let host = text.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(text);
    let without_port = || Some(SocketAddr::new(host.parse::<IpAddr>().ok()?, default?));
    match (text.parse::<SocketAddr>().ok().or_else(without_port), default) {
        (Some(address), _) if address.port() != 0 => Ok(address),
        (Some(address), _) => Err(invalid(format!("{address} has port 0"), "use 1 to 65535")),
        (None, Some(port)) => {
            let fix = format!("use the form 192.0.2.10, 192.0.2.10:{port} or [2001:db8::1]:{port}");
            Err(is_not(text, "an IP address", fix))
        }
        (None, None) => {
            Err(is_not(text, "an IP address with a port", "use the form 192.0.2.10:7060"))
        }
    }
}

/// Rejects wildcard and multicast addresses.
pub(crate) fn unicast(address: SocketAddr) -> Result<SocketAddr, InvalidValue> {
    if address.ip().is_unspecified() || address.ip().is_multicast() {
        let problem = format!("{address} is not an address that other hosts can reach");
        return Err(invalid(problem, "use a specific unicast address"));
    }
    Ok(address)
}

/// An integer within a range, converted to `T`.
pub(crate) struct Integer<T> {
    range: RangeInclusive<u64>,
    allows_zero: bool,
    convert: fn(u64) -> Option<T>,
    show: fn(&T) -> String,
}

impl<T> Integer<T> {
    /// Also accepts 0, which disables the feature.
    pub(crate) fn or_zero(self) -> Self {
        Self { allows_zero: true, ..self }
    }

    fn bounds(&self) -> String {
        let zero = if self.allows_zero { "0 or " } else { "" };
        match self.range.clone().into_inner() {
            (min, MAX) => format!("{zero}{min} or more"),
            (min, max) => format!("{zero}{min} to {max}"),
        }
    }
}

impl<T: Debug> Type for Integer<T> {
    type Output = T;

    fn read(&self, value: &Value<'_>) -> Option<T> {
        let integer = value.raw.get_ref().as_integer();
        let integer = value.report(integer.ok_or_else(|| value.mismatch("an integer")))?;
        let number = u64::from_str_radix(integer.as_str(), integer.radix()).ok();
        let number = number.filter(|n| self.range.contains(n) || (*n == 0 && self.allows_zero));
        value.report(number.and_then(self.convert).ok_or_else(|| {
            invalid(format!("{integer} is out of range"), format!("use {}", self.bounds()))
        }))
    }

    fn describe(&self) -> ConfigKey {
        let type_name = format!("integer, {}", self.bounds());
        ConfigKey { type_name, is_literal: true, ..ConfigKey::default() }
    }

    fn show(&self, value: &T) -> String {
        (self.show)(value)
    }
}

pub(crate) fn int<T: FromStr + ToString>(range: RangeInclusive<u64>) -> Integer<T> {
    // `FromStr` is the only conversion that all primitive and `NonZero` integer types share.
    Integer {
        range,
        allows_zero: false,
        convert: |n| n.to_string().parse().ok(),
        show: T::to_string,
    }
}

/// The SIP status code with which a limit rejects a request.
pub(crate) struct LimitStatus;

impl Type for LimitStatus {
    type Output = u16;

    fn read(&self, value: &Value<'_>) -> Option<u16> {
        let status = int::<u16>(0..=65_535).read(value)?;
        value.report(match status {
            429 | 503 => Ok(status),
            _ => Err(invalid(format!("{status} is not allowed"), "use 429 or 503")),
        })
    }

    fn describe(&self) -> ConfigKey {
        let type_name = "integer, 429 or 503".to_owned();
        ConfigKey { type_name, is_literal: true, ..ConfigKey::default() }
    }
}

pub(crate) fn millis(range: RangeInclusive<u64>) -> Integer<Duration> {
    let convert = |n| Some(Duration::from_millis(n));
    Integer { range, allows_zero: false, convert, show: |time| time.as_millis().to_string() }
}

pub(crate) fn seconds(range: RangeInclusive<u64>) -> Integer<Duration> {
    let convert = |n| Some(Duration::from_secs(n));
    Integer { range, allows_zero: false, convert, show: |time| time.as_secs().to_string() }
}

/// A duration in milliseconds, from 1 ms to one day.
pub(crate) fn timeout() -> Integer<Duration> {
    millis(1..=DAY_MS)
}

/// One of a fixed set of words.
pub(crate) struct Choice<T, const N: usize>([(&'static str, T); N]);

impl<T: Copy + Debug + PartialEq, const N: usize> Type for Choice<T, N> {
    type Output = T;

    fn read(&self, value: &Value<'_>) -> Option<T> {
        let text = value.report(value.as_str())?;
        let found = self.0.iter().find(|(word, _)| *word == text).map(|(_, choice)| *choice);
        value.report(found.ok_or_else(|| {
            let words = self.0.map(|(word, _)| word);
            let fix = suggest(&text.to_lowercase(), words.into_iter(), "use one of these values");
            is_not(text, &format!("one of {}", words.join(", ")), fix)
        }))
    }

    fn describe(&self) -> ConfigKey {
        let type_name = self.0.map(|(word, _)| format!("`{word}`")).join(", ");
        ConfigKey { type_name, ..ConfigKey::default() }
    }

    fn show(&self, value: &T) -> String {
        let found = self.0.iter().find(|(_, choice)| choice == value);
        format!("{:?}", found.map_or("", |(word, _)| *word))
    }
}

pub(crate) const fn choice<T, const N: usize>(choices: [(&'static str, T); N]) -> Choice<T, N> {
    Choice(choices)
}

pub(crate) fn transport<const N: usize>(allowed: [Transport; N]) -> Choice<Transport, N> {
    Choice(allowed.map(|transport| (transport.param(), transport)))
}

/// A list. Invalid items are reported and skipped.
pub(crate) struct List<T> {
    item: T,
    length: RangeInclusive<usize>,
    allows_single: bool,
    /// What to do about too many items, if the maximum is a size limit of the product.
    advice: Option<&'static str>,
}

impl<T> List<T> {
    pub(crate) fn length(self, length: RangeInclusive<usize>) -> Self {
        Self { length, ..self }
    }

    /// Limits the length. The error for a longer list ends with `advice`.
    pub(crate) fn limit(self, max: usize, advice: &'static str) -> Self {
        Self { length: 0..=max, advice: Some(advice), ..self }
    }

    pub(crate) fn non_empty(self) -> Self {
        self.length(1..=usize::MAX)
    }

    /// Also accepts one item without brackets.
    pub(crate) fn or_single(self) -> Self {
        Self { allows_single: true, ..self }
    }

    fn bounds(&self) -> String {
        match self.length.clone().into_inner() {
            (min, usize::MAX) => format!("at least {min}"),
            (0, max) => format!("at most {max}"),
            (min, max) => format!("{min} to {max}"),
        }
    }
}

impl<T: Type> Type for List<T> {
    type Output = Vec<T::Output>;

    fn read(&self, value: &Value<'_>) -> Option<Self::Output> {
        let items = match value.raw.get_ref() {
            DeValue::Array(items) => &items[..],
            _ if self.allows_single => std::slice::from_ref(value.raw),
            _ => return value.report(Err(value.mismatch("a list in brackets"))),
        };
        if !self.length.contains(&items.len()) {
            let problem = format!("the list has {} entries", items.len());
            value.report::<()>(Err(match self.advice {
                Some(advice) => {
                    invalid(format!("{problem}, but the limit is {}", self.length.end()), advice)
                }
                None => invalid(problem, format!("specify {}", self.bounds())),
            }));
        }
        let Value { reader, key, .. } = *value;
        let list = value.raw.span().start;
        let values =
            items.iter().map(|raw| Value { reader, path: value.path.clone(), raw, key, list });
        // `collect` would allocate at least four items, in each of many rows.
        let mut output = Vec::with_capacity(items.len());
        output.extend(values.filter_map(|value| self.item.read(&value)));
        Some(output)
    }

    fn describe(&self) -> ConfigKey {
        let item = self.item.describe();
        let is_bounded = self.length != (0..=usize::MAX);
        let bounds =
            if is_bounded { format!(" (length {})", self.bounds()) } else { String::new() };
        let type_name = format!("list of {}{bounds}", item.type_name);
        ConfigKey { type_name, is_list: true, ..item }
    }
}

pub(crate) const fn list<T: Type>(item: T) -> List<T> {
    List { item, length: 0..=usize::MAX, allows_single: false, advice: None }
}

/// A table that a function reads. The function returns `None` only after it has reported an error.
pub(crate) struct Section<F> {
    read: F,
    /// The kind of table that the withheld keys belong in.
    noun: &'static str,
    withheld: &'static [&'static str],
}

impl<F> Section<F> {
    /// Makes this a table of defaults for tables of the kind `noun`, which alone may have `keys`.
    pub(crate) fn without(self, noun: &'static str, keys: &'static [&'static str]) -> Self {
        Self { noun, withheld: keys, ..self }
    }
}

impl<T: Debug, F: Fn(&Table<'_>) -> Option<T>> Type for Section<F> {
    type Output = T;

    fn read(&self, value: &Value<'_>) -> Option<T> {
        let entries = value.raw.get_ref().as_table();
        let entries = value.report(entries.ok_or_else(|| value.mismatch("a table")))?;
        let keys = value.key.map(|key| key.keys.as_slice()).unwrap_or_default();
        let table = Table::empty(value.reader, value.path.clone(), value.raw.span().start, keys);
        for (key, _) in self.withheld.iter().filter_map(|key| entries.get_key_value(*key)) {
            let name: &str = key.get_ref();
            let noun = self.noun;
            let problem = format!("a profile cannot set {name:?}, which belongs to one {noun}");
            let error = invalid(problem, format!("set it on each {noun}"));
            value.reader.error(&table.path_of(name), key.span().start, error);
        }
        (self.read)(&Table { list: value.list, withheld: self.withheld, ..table }.with(entries))
    }

    fn describe(&self) -> ConfigKey {
        let mut keys = describe(&self.read);
        keys.retain(|key| !self.withheld.contains(&key.name));
        ConfigKey { type_name: "table".to_owned(), keys, ..ConfigKey::default() }
    }
}

pub(crate) const fn table<T, F: Fn(&Table<'_>) -> Option<T>>(read: F) -> Section<F> {
    Section { read, noun: "", withheld: &[] }
}

/// A list of tables, usually written as `[[name]]`.
pub(crate) const fn tables<T: Debug, F: Fn(&Table<'_>) -> Option<T>>(read: F) -> List<Section<F>> {
    list(table(read))
}

/// A table, or a word that stands for the value `meaning`.
pub(crate) struct WordOrTable<T, F> {
    pub(crate) word: &'static str,
    pub(crate) meaning: T,
    pub(crate) table: Section<F>,
}

impl<T: Clone + Debug, F: Fn(&Table<'_>) -> Option<T>> Type for WordOrTable<T, F> {
    type Output = T;

    fn read(&self, value: &Value<'_>) -> Option<T> {
        let word = self.word;
        match value.raw.get_ref().as_str() {
            Some(text) if text == word => Some(self.meaning.clone()),
            Some(text) => value
                .report(Err(see_reference(format!("{text:?} is neither {word:?} nor a table")))),
            None => self.table.read(value),
        }
    }

    fn describe(&self) -> ConfigKey {
        let type_name = format!("`{}` or table", self.word);
        ConfigKey { type_name, ..self.table.describe() }
    }
}
