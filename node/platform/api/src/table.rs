//! Tables: the types behind `#[view(column = "…")]`. The CLI and the console show the same columns
//! under the same names, and each renders a [`Cell`] in its own way.
//!
//! Invariant: every row has one cell per column.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdline_model::access::{AccessRole, AuditKind};
use holdline_model::duration::format_approx_ms;
use holdline_model::{Aor, CallId, CdrId, Cidr, Currency, EndReason, Money, Name, NodeId, Price};

use crate::time::Timestamp;

/// A view that can be shown in a table.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no columns",
    note = "derive `View`, and mark fields with `#[view(column = \"Name\")]`"
)]
pub trait Table {
    fn columns() -> Vec<Column>;

    /// Returns one row, unless the view includes the columns of a nested list.
    fn rows(&self) -> Vec<Vec<Cell>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Column {
    /// In sentence case, such as `Max bindings`.
    pub name: &'static str,
    /// Whether ordinary lists omit it.
    pub is_detail: bool,
}

/// A value in a table. `Display` gives its plain text.
#[derive(Clone, Debug, PartialEq)]
pub enum Cell {
    Empty,
    Text(String),
    /// A quantity, whose digits may be grouped.
    Count(u64),
    /// A number that is shown as it is, such as an id, a SIP status or `10/s`.
    Number(String),
    /// A measurement, shown with one decimal place.
    Decimal(f64),
    Percent(f64),
    Duration(Duration),
    Time(Timestamp),
    Money(Money, Option<Currency>),
    State(Tone, String),
}

/// The severity of a state. `Display` gives the console's CSS class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    Plain,
    Good,
    Warn,
    Bad,
}

/// A value that can be shown in a column.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be shown in a column",
    note = "compute the cell with `cell = Self::function`, or include a view with `columns`"
)]
pub trait ToCell {
    fn to_cell(&self) -> Cell;
}

/// The content of a table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Grid {
    pub columns: Vec<String>,
    pub rows: Vec<Vec<Cell>>,
}

impl Grid {
    /// Returns the ordinary list of these items.
    pub fn new<T: Table>(items: &[T]) -> Self {
        let columns = T::columns();
        Self::wide(items).retain(|index| !columns[index].is_detail)
    }

    /// Returns the list with the details as further columns.
    pub fn wide<T: Table>(items: &[T]) -> Self {
        Self {
            columns: T::columns().iter().map(|column| column.name.to_owned()).collect(),
            rows: items.iter().flat_map(Table::rows).collect(),
        }
    }

    /// Keeps these columns, in this order.
    ///
    /// # Panics
    /// A column does not exist.
    #[must_use]
    pub fn only(self, names: &[&str]) -> Self {
        let indexes: Vec<_> = names.iter().map(|name| self.position(name)).collect();
        self.select(&indexes)
    }

    /// Removes those of these columns that are empty in every row.
    ///
    /// # Panics
    /// A column does not exist.
    #[must_use]
    pub fn without_empty(self, names: &[&str]) -> Self {
        let is_empty = |index: &usize| self.rows.iter().all(|row| row[*index] == Cell::Empty);
        let empty: Vec<_> = names.iter().map(|name| self.position(name)).filter(is_empty).collect();
        self.retain(|index| !empty.contains(&index))
    }

    /// Returns the index of a column.
    ///
    /// # Panics
    /// The column does not exist.
    #[must_use]
    pub fn position(&self, name: &str) -> usize {
        let position = self.columns.iter().position(|column| column == name);
        position.expect("a table is only asked for the columns that its view declares")
    }

    /// Returns whether a column is aligned to the right.
    #[must_use]
    pub fn is_numeric(&self, index: usize) -> bool {
        self.rows.iter().any(|row| row[index].is_numeric())
    }

    fn retain(self, is_kept: impl Fn(usize) -> bool) -> Self {
        let indexes: Vec<_> = (0..self.columns.len()).filter(|index| is_kept(*index)).collect();
        self.select(&indexes)
    }

    fn select(&self, indexes: &[usize]) -> Self {
        fn pick<T: Clone>(values: &[T], indexes: &[usize]) -> Vec<T> {
            indexes.iter().map(|index| values[*index].clone()).collect()
        }
        let rows = self.rows.iter().map(|row| pick(row, indexes)).collect();
        Self { columns: pick(&self.columns, indexes), rows }
    }
}

/// Joins the rows of the parts of a view. A part with several rows repeats the others.
#[must_use]
pub fn side_by_side(parts: &[Vec<Vec<Cell>>]) -> Vec<Vec<Cell>> {
    let mut rows = vec![Vec::new()];
    for part in parts {
        let mut longer = Vec::new();
        for left in &rows {
            longer.extend(part.iter().map(|right| [left.as_slice(), right].concat()));
        }
        rows = longer;
    }
    rows
}

impl Cell {
    /// Turns a number of units into a duration.
    #[must_use]
    pub fn times(self, unit: Duration) -> Self {
        let duration = match self {
            Self::Count(count) => {
                let micros = u64::try_from(unit.as_micros()).unwrap_or(u64::MAX);
                Duration::from_micros(count.saturating_mul(micros))
            }
            Self::Decimal(count) => {
                Duration::try_from_secs_f64(count * unit.as_secs_f64()).unwrap_or_default()
            }
            other => return other,
        };
        Self::Duration(duration)
    }

    /// Turns a measurement into a percentage.
    #[must_use]
    pub fn percent(self) -> Self {
        if let Self::Decimal(percent) = self { Self::Percent(percent) } else { self }
    }

    const fn is_numeric(&self) -> bool {
        match self {
            Self::Empty | Self::Text(_) | Self::Time(_) | Self::State(..) => false,
            Self::Count(_)
            | Self::Number(_)
            | Self::Decimal(_)
            | Self::Percent(_)
            | Self::Duration(_)
            | Self::Money(..) => true,
        }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("-"),
            Self::Text(text) | Self::Number(text) | Self::State(_, text) => f.write_str(text),
            Self::Count(count) => write!(f, "{count}"),
            Self::Decimal(number) => write!(f, "{number:.1}"),
            Self::Percent(percent) => write!(f, "{percent:.1}%"),
            // A round trip on a LAN takes less than a millisecond.
            Self::Duration(duration)
                if duration.as_secs() == 0 && !duration.subsec_micros().is_multiple_of(1_000) =>
            {
                write!(f, "{:.1}ms", duration.as_secs_f64() * 1e3)
            }
            Self::Duration(duration) => {
                let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
                f.write_str(&format_approx_ms(millis))
            }
            Self::Time(at) => f.write_str(&at.get(..19).unwrap_or(at).replace('T', " ")),
            Self::Money(amount, None) => write!(f, "{amount}"),
            Self::Money(amount, Some(currency)) => write!(f, "{amount} {currency}"),
        }
    }
}

impl fmt::Display for Tone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain => "plain",
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
        })
    }
}

impl<T: Table> Table for &T {
    fn columns() -> Vec<Column> {
        T::columns()
    }

    fn rows(&self) -> Vec<Vec<Cell>> {
        T::rows(self)
    }
}

impl<T: Table> Table for Option<T> {
    fn columns() -> Vec<Column> {
        T::columns()
    }

    fn rows(&self) -> Vec<Vec<Cell>> {
        self.as_ref().map_or_else(|| vec![vec![Cell::Empty; T::columns().len()]], T::rows)
    }
}

impl<T: Table> Table for Vec<T> {
    fn columns() -> Vec<Column> {
        T::columns()
    }

    fn rows(&self) -> Vec<Vec<Cell>> {
        self.iter().flat_map(T::rows).collect()
    }
}

impl ToCell for str {
    fn to_cell(&self) -> Cell {
        if self.is_empty() { Cell::Empty } else { Cell::Text(self.to_owned()) }
    }
}

impl<T: ToCell + ?Sized> ToCell for &T {
    fn to_cell(&self) -> Cell {
        T::to_cell(self)
    }
}

impl<T: ToCell> ToCell for Option<T> {
    fn to_cell(&self) -> Cell {
        self.as_ref().map_or(Cell::Empty, T::to_cell)
    }
}

impl<T: fmt::Display> ToCell for Vec<T> {
    fn to_cell(&self) -> Cell {
        self.iter().map(T::to_string).collect::<Vec<_>>().join(", ").to_cell()
    }
}

macro_rules! cells {
    ($value:ident => $cell:expr; for $($kind:ty),+) => {$(
        impl ToCell for $kind {
            fn to_cell(&self) -> Cell {
                let $value = self;
                $cell
            }
        }
    )+};
}

cells!(cell => cell.clone(); for Cell);
cells!(text => text.as_str().to_cell(); for String, Name, Aor, AccessRole, AuditKind, EndReason);
cells!(value => Cell::Text(value.to_string()); for CallId, CdrId, Cidr, Currency, IpAddr, SocketAddr);
cells!(flag => (if *flag { "yes" } else { "no" }).to_cell(); for bool);
cells!(count => Cell::Count((*count).into()); for u8, u16, u32);
cells!(count => Cell::Count(*count); for u64);
cells!(count => Cell::Count(*count as u64); for usize);
cells!(number => Cell::Number(number.to_string()); for i64, NodeId);
cells!(number => Cell::Decimal(*number); for f64);
cells!(at => Cell::Time(at.clone()); for Timestamp);
cells!(amount => Cell::Money(*amount, None); for Money);
// The console rounds a `Cell::Money`, and a rate must keep all its digits.
cells!(price => Cell::Number(price.to_string()); for Price);
