//! The bytes of a [`RateTable`], as they are replicated.
//!
//! Numbers are LEB128. A string is its length followed by UTF-8. The fields are, in order: the
//! version, the jurisdiction flag, the currency, the destination names, the tariffs and the rows.
//! The last two are each preceded by their count. Only a table with origins or time bands has version
//! 2, in which the time zone, the origins, the bands and the scope of each tariff follow. Version 3 is a
//! layer: the ID of another table, followed by a table with the prefixes in which this one differs from it.

use holdline_types::{Millis, RatesId};
use sha2::{Digest as _, Sha256};

use crate::scope::{Origin, Scopes, TimeBand};
use crate::table::{Layer, RateRow};
use crate::{
    Currency, DialPrefix, Price, RateStatus, RateTable, Tariff, WeekTimes, yield_every, yielding,
};

/// The bytes are not a valid encoding of a rate table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the rate data is corrupt, or was written by a newer version of Holdline")]
pub struct CorruptRates;

/// Returns the content ID of an encoded table: the first 16 bytes of its SHA-256 hash.
#[must_use]
pub fn rates_id(bytes: &[u8]) -> RatesId {
    let mut hash = Sha256::new();
    for (step, kib) in bytes.chunks(1 << 10).enumerate() {
        hash.update(kib);
        yield_every(128, step);
    }
    RatesId(hash.finalize().first_chunk().copied().unwrap_or_default())
}

impl RateTable {
    /// Encodes the table. This takes about ten bytes per rate.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        if let Some(Layer { root, prefixes }) = &self.layer {
            return [&[LAYERED][..], &root.0, &self.only(prefixes).compacted().encode()].concat();
        }
        let mut out = Vec::with_capacity(self.rows.len() * 12);
        let version = if self.scopes.is_empty() { PLAIN } else { SCOPED };
        put(&mut out, [version, self.has_jurisdictions.into()]);
        for text in [self.currency().map_or("", Currency::as_str), &self.destinations] {
            put_text(&mut out, text);
        }
        put(&mut out, [self.tariffs.len() as u64]);
        for tariff in &self.tariffs {
            let Tariff { rates, connect_fee, minimum_s, increment_s, from, until, status, .. } =
                *tariff;
            put(&mut out, rates.map(|rate| rate.0));
            put(&mut out, [connect_fee.0, minimum_s.into(), increment_s.into()]);
            put(&mut out, [from.0, until.0.wrapping_add(1), status as u64]);
        }
        put(&mut out, [self.rows.len() as u64]);
        for row in yielding(&self.rows) {
            put(&mut out, [row.prefix.0.swap_bytes(), row.tariff.into(), row.destination.into()]);
        }
        if version == SCOPED {
            put_scopes(&mut out, &self.scopes);
            for tariff in &self.tariffs {
                put(&mut out, [tariff.origin.into(), tariff.band.into()]);
            }
        }
        out
    }

    /// Decodes and validates a table.
    ///
    /// # Errors
    /// The bytes are corrupt or have an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, CorruptRates> {
        RatesDecoder(bytes).table().map(Self::linked).ok_or(CorruptRates)
    }

    /// Returns the table on which an encoding that starts with these bytes is a layer.
    #[must_use]
    pub fn root_of(bytes: &[u8]) -> Option<RatesId> {
        Some(RatesId(*bytes.strip_prefix(&[LAYERED])?.first_chunk()?))
    }

    /// Decodes a layer on this table.
    ///
    /// # Errors
    /// The bytes are corrupt, or are no layer.
    pub fn decode_layer(&self, bytes: &[u8]) -> Result<Self, CorruptRates> {
        let root = Self::root_of(bytes).ok_or(CorruptRates)?;
        let top = Self::decode(bytes.get(1 + root.0.len()..).unwrap_or_default())?;
        Ok(Self {
            layer: Some(Layer { root, prefixes: top.listed().collect() }),
            ..self.overlaid(&top)
        })
    }
}

fn put_scopes(out: &mut Vec<u8>, scopes: &Scopes) {
    put_text(out, &scopes.zone.to_string());
    put(out, [scopes.origins.len() as u64]);
    for origin in &scopes.origins {
        let (kind, prefixes) = match origin {
            Origin::Among(prefixes) => (0, prefixes.as_slice()),
            Origin::Except(prefixes) => (1, prefixes.as_slice()),
            Origin::Local => (2, &[][..]),
            Origin::Unknown => (3, &[][..]),
        };
        put(out, [kind, prefixes.len() as u64]);
        for prefix in prefixes {
            put(out, [prefix.0.swap_bytes()]);
        }
    }
    put(out, [scopes.bands.len() as u64]);
    for band in &scopes.bands {
        put_text(out, &band.name);
        put(out, [band.times.periods().len() as u64]);
        for (from, to) in band.times.periods() {
            put(out, [u64::from(*from), u64::from(*to)]);
        }
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put(out, [text.len() as u64]);
    out.extend(text.as_bytes());
}

fn put<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    for mut number in numbers {
        while number >= 0x80 {
            out.push((number & 0x7f) as u8 | 0x80);
            number >>= 7;
        }
        out.push((number & 0x7f) as u8);
    }
}

/// A cursor over the bytes that remain to be decoded.
struct RatesDecoder<'a>(&'a [u8]);

impl<'a> RatesDecoder<'a> {
    fn table(&mut self) -> Option<RateTable> {
        let version = self.number::<u64>().filter(|version| matches!(*version, PLAIN | SCOPED))?;
        let mut table = RateTable {
            has_jurisdictions: self.number::<u8>()? != 0,
            currency: self.text()?.parse().ok(),
            destinations: self.text()?.to_owned(),
            tariffs: self.list(Self::tariff)?,
            rows: self.list(Self::row)?,
            ..RateTable::default()
        };
        if version == SCOPED {
            let zone = self.text()?.parse().ok()?;
            let origins = self.list(Self::origin)?;
            let bands = self.list(Self::band)?;
            for tariff in yielding(&mut table.tariffs) {
                tariff.origin =
                    self.number::<u16>().filter(|own| usize::from(*own) <= origins.len())?;
                tariff.band = self.number::<u8>().filter(|own| usize::from(*own) <= bands.len())?;
            }
            table.scopes = Scopes { origins, bands, zone };
        }
        let is_complete =
            self.0.is_empty() && yielding(&table.rows).all(|row| table.rate(row).is_some());
        (is_complete && table.rows.is_sorted_by_key(|row| row.prefix)).then_some(table)
    }

    fn tariff(&mut self) -> Option<Tariff> {
        let statuses = [RateStatus::Priced, RateStatus::Blocked, RateStatus::Deleted];
        Some(Tariff {
            rates: [self.number()?, self.number()?, self.number()?].map(Price),
            connect_fee: Price(self.number()?),
            minimum_s: self.number()?,
            increment_s: self.number()?,
            from: Millis(self.number()?),
            until: Millis(self.number::<u64>()?.wrapping_sub(1)),
            status: *statuses.get(self.number::<usize>()?)?,
            origin: 0,
            band: 0,
        })
    }

    fn origin(&mut self) -> Option<Origin> {
        let kind: u8 = self.number()?;
        let prefixes = self.list(|bytes| Some(DialPrefix(bytes.number::<u64>()?.swap_bytes())))?;
        match kind {
            0 => Some(Origin::Among(prefixes)),
            1 => Some(Origin::Except(prefixes)),
            2 => Some(Origin::Local),
            3 => Some(Origin::Unknown),
            _ => None,
        }
    }

    fn band(&mut self) -> Option<TimeBand> {
        let name = self.text()?.to_owned();
        let periods = self.list(|bytes| Some((bytes.number::<u16>()?, bytes.number::<u16>()?)))?;
        Some(TimeBand { name, times: WeekTimes::new(periods) })
    }

    fn row(&mut self) -> Option<RateRow> {
        let prefix = DialPrefix(self.number::<u64>()?.swap_bytes());
        let tariff = self.number()?;
        let destination = self.number()?;
        Some(RateRow { prefix, tariff, destination, parent: 0, line: 0 })
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.number().filter(|count: &usize| *count <= self.0.len())?;
        let mut list = Vec::with_capacity(count);
        for _ in yielding(0..count) {
            list.push(item(self)?);
        }
        Some(list)
    }

    fn text(&mut self) -> Option<&'a str> {
        let length: usize = self.number()?;
        str::from_utf8(self.0.split_off(..length)?).ok()
    }

    fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let mut number = 0;
        let mut shift = 0;
        loop {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & 0x7f).checked_shl(shift)?;
            if byte < 0x80 {
                return number.try_into().ok();
            }
            shift += 7;
        }
    }
}

/// The versions of the encoding.
const PLAIN: u64 = 1;
const SCOPED: u64 = 2;
const LAYERED: u8 = 3;
