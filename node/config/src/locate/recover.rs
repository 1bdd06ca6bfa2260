//! Error recovery, as in a compiler: serde stops at the first unknown key or wrong type, so that is noted and mended in
//! the parsed tree, and the tree is read again. It knows no key by name.
//!
//! A misspelt key gets its nearest name. A value that is wrong or missing gets a stand-in, so that what is around it is
//! still checked. Stand-ins lie beyond the end of the text, where no fault is told.

use std::ops::Range;

use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue, Deserializer};

use super::{ConfigChecker, MAX_FAULTS, from_message, key_at, position, section_at};
use crate::error::{ConfigFault, nearest};
use crate::secret;

type Parsed<'a> = Spanned<DeValue<'a>>;

/// Mends a tree, one fault at a time.
#[derive(Debug)]
pub(super) struct Mender {
    /// Where the last stand-in lies.
    beyond: usize,
    /// Keys that were taken out, with where their tables begin.
    removed: Vec<(usize, String)>,
}

impl ConfigChecker<'_> {
    /// Reads the text as far as it can be. If that is not at all, there is a fault.
    pub(crate) fn read<T: DeserializeOwned>(&mut self) -> Option<T> {
        let (root, errors) = DeTable::parse_recoverable(self.text);
        for error in errors.iter().take(MAX_FAULTS) {
            let span = error.span().unwrap_or_default();
            let start = span.start.min(self.text.len());
            self.tell(start..start, from_message(error.message()));
            self.broken.push(position(self.text, start).0);
        }
        // Without its header the keys of a section would be taken for another one's.
        let mut broken = self.broken.iter().filter_map(|line| self.text.lines().nth(line - 1));
        if broken.any(|line| line.trim_start().starts_with('[')) {
            return None;
        }
        let mut root = root.into_inner();
        for _ in 0..MAX_FAULTS * 4 {
            let error = match T::deserialize(Deserializer::from(Spanned::new(0..0, root.clone()))) {
                Ok(read) => return Some(read),
                Err(error) => error,
            };
            let (span, fault) = (error.span().unwrap_or_default(), from_message(error.message()));
            self.tell(span.clone(), fault.clone());
            self.mended.push(self.mender.table(&mut root, 0, &span, &fault)?);
        }
        None
    }

    fn tell(&mut self, span: Range<usize>, mut fault: ConfigFault) {
        let key = match &mut fault {
            ConfigFault::Malformed { message } => {
                let before = self.text.get(..span.start).unwrap_or_default();
                let key = before.trim_end_matches([' ', '\t', '=', '"']);
                if secret::NAMES.iter().any(|name| key.ends_with(name)) {
                    "a secret is a text in quotes".clone_into(message);
                }
                key_at(self.text, span.start)
            }
            _ => section_at(self.text, span.start),
        };
        self.fault(key, span, fault);
    }
}

impl Mender {
    pub(super) const fn new(text: &str) -> Self {
        Self { beyond: text.len(), removed: Vec::new() }
    }

    pub(super) fn has_caused(&self, span: &Range<usize>, fault: &ConfigFault) -> bool {
        matches!(fault, ConfigFault::MissingKey { missing }
            if self.removed.contains(&(span.start, missing.clone())))
    }

    /// Mends a fault if it is within a table that begins at `start`; under which key it was.
    fn table(
        &mut self,
        table: &mut DeTable<'_>,
        start: usize,
        span: &Range<usize>,
        fault: &ConfigFault,
    ) -> Option<String> {
        let is_of_key =
            |key: Range<usize>| key == *span && !matches!(fault, ConfigFault::MissingKey { .. });
        let (key, stays) = table.iter_mut().find_map(|(key, value)| {
            let stays = !is_of_key(key.span()) && self.value(value, span, fault)?;
            Some((key.get_ref().to_string(), stays))
        })?;
        if !stays {
            let value = table.remove(key.as_str())?;
            self.removed.push((start, key.clone()));
            if let ConfigFault::UnknownKey { known, .. } = fault
                && let Some(meant) = nearest(&key, known.iter().map(String::as_str))
            {
                table.entry(self.stand_in(meant.into())).or_insert(value);
            }
        }
        Some(key)
    }

    /// Mends a fault if it is within a value; whether the value may stay.
    fn value(
        &mut self,
        value: &mut Parsed<'_>,
        span: &Range<usize>,
        fault: &ConfigFault,
    ) -> Option<bool> {
        let own = value.span();
        match value.get_mut() {
            DeValue::Table(table) => {
                if let ConfigFault::MissingKey { missing } = fault
                    && own == *span
                {
                    table.insert(
                        self.stand_in(missing.clone().into()),
                        self.stand_in(DeValue::Array(DeArray::new())),
                    );
                    return Some(!self.has_caused(span, fault));
                }
                if self.table(table, own.start, span, fault).is_some() {
                    return Some(true);
                }
            }
            DeValue::Array(items) => {
                let mut all = items.iter_mut().enumerate();
                let found = all.find_map(|(at, item)| Some((at, self.value(item, span, fault)?)));
                if let Some((at, stays)) = found {
                    let all = std::mem::replace(items, DeArray::new()).into_iter().enumerate();
                    *items =
                        all.filter(|(other, _)| stays || *other != at).map(|it| it.1).collect();
                    return Some(true);
                }
            }
            _ => {}
        }
        if own != *span {
            return None;
        }
        // An empty list, then an empty text, then the default.
        let next = match value.get_ref() {
            _ if own.start != self.beyond => Some(DeValue::Array(DeArray::new())),
            DeValue::Array(_) => Some(DeValue::String("".into())),
            _ => None,
        };
        Some(next.map(|next| *value = self.stand_in(next)).is_some())
    }

    fn stand_in<T>(&mut self, value: T) -> Spanned<T> {
        self.beyond += 1;
        Spanned::new(self.beyond..self.beyond, value)
    }
}
