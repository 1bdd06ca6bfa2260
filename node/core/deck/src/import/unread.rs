//! Watches the columns that would change a price or bar a call, but that are not understood.
//!
//! Invariant: every row is looked at, and a column is doubted only for a value that would matter.

use holdline_table::{SheetRow, boolean, shortened};

use super::cells::{self, is_blank};
use super::header::SheetHeader;
use super::vocabulary::{CellWords, HeadingKind, IRRELEVANT, PRICE};
use super::{ImportReport, dates};
use crate::{Column, DeckLayout, Price};

/// The columns of a file that have not raised a doubt yet.
pub(super) struct Unread(Vec<(usize, Suspicion)>);

enum Suspicion {
    /// A number other than 0, and other than that in the cell which was read in its place.
    Amount { rival: Option<usize>, is_named: bool },
    /// Another date than the one that was read.
    Date { rival: usize },
    /// A price without a unit, beside prices in cents.
    Unit,
    /// A status that is 0 in some rows and 1 in others. Switches differ in which of them is in use.
    Flag(Option<bool>),
    /// An unknown column of truth values: the first, and the first line that has the other. It is doubted at
    /// the end, if it has had no other kind of value.
    Switch(Option<bool>, Option<u32>),
    /// What a price is for, if that is not a minute.
    Basis,
    /// An increment whose heading mentions minutes.
    Minutes,
    /// An action `D`, which is a deletion or a decrease.
    Letter,
}

impl Unread {
    /// `bare` are the prices whose unit is unclear.
    pub(super) fn of(header: &SheetHeader, layout: &DeckLayout, bare: &[usize]) -> Self {
        let words = |index: usize| CellWords::of(&header.name(index));
        let unused = header.unused().into_iter().filter(|index| !header.dismissed.contains(index));
        let switches = unused.clone().filter(|index| {
            let is_named = header.headings.get(*index).is_some_and(|name| !name.is_empty());
            is_named
                && ![IRRELEVANT, HARMLESS, DESCRIPTIVE].iter().any(|all| words(*index).has(all))
        });
        let switches = switches.map(|index| (index, Suspicion::Switch(None, None)));
        let unused = unused.filter_map(|index| {
            let words = words(index);
            if words.has_only("rate price charge charging billing unit units per basis type")
                && words.ends_with("unit units per basis type")
            {
                return Some((index, Suspicion::Basis));
            }
            let column = match words.heading() {
                Some((HeadingKind::Holds(column), _)) => Some(column),
                _ => None,
            };
            let is_named = words.has(TERMS);
            let rival = column.and_then(|column| header.first(column));
            let is_chosen = layout.columns.contains_key(&column.unwrap_or(Column::Rate));
            if words.has(IRRELEVANT)
                || words.has(HARMLESS)
                || (is_chosen && (column.is_some() || !is_named))
            {
                return None;
            }
            if column == Some(Column::Effective) && words.has("effective* eff valid*") {
                return Some((index, Suspicion::Date { rival: rival? }));
            }
            let is_named = is_named || words.has(PRICE);
            let is_suspect = is_named || header.priced.contains(&index);
            is_suspect.then_some((index, Suspicion::Amount { rival, is_named }))
        });
        let statuses = || header.indexes(Column::Status).iter().copied();
        let flags = statuses().filter(|index| words(*index).has_only("status state"));
        let flags = flags.map(|index| (index, Suspicion::Flag(None)));
        let letters = statuses().filter(|index| words(*index).has("action"));
        let letters = letters.map(|index| (index, Suspicion::Letter));
        let steps = [Column::Minimum, Column::Increment].map(|column| header.first(column));
        let minutes = steps.into_iter().flatten().filter(|index| {
            words(*index).has("mins minutes minuten")
                || header.name(*index).to_lowercase().contains("(min)")
        });
        let minutes = minutes.map(|index| (index, Suspicion::Minutes));
        let bare = bare.iter().map(|index| (*index, Suspicion::Unit));
        Self(
            unused.chain(switches).chain(flags).chain(letters).chain(minutes).chain(bare).collect(),
        )
    }

    /// Adds the doubts that only the whole file shows.
    pub(super) fn finish(self, header: &SheetHeader, report: &mut ImportReport) {
        for (index, suspicion) in self.0 {
            let Suspicion::Switch(_, Some(line)) = suspicion else { continue };
            let name = header.name(index);
            report
                .doubts
                .push(format!("line {line}, column {name:?}: yes or no {}", barring(&name)));
        }
        let ignored = || report.layout.ignore.iter().flat_map(crate::Headings::iter);
        let fee = header.notes().filter(|_| !header.has(Column::ConnectFee)).find(|note| {
            let is_amount = |word: &str| {
                let word = word.trim_end_matches(['.', ',']);
                cells::is_decimal(word) && cells::price(word) != Ok(Price(0))
            };
            CellWords::of(note).has("connect* setup flagfall verbindungs*")
                && note.split([' ', ':']).any(is_amount)
                && !ignored().any(|start| note.to_lowercase().starts_with(&start.to_lowercase()))
        });
        report.doubts.extend(fee.map(|note| {
            format!(
                "the note {:?} names a fee that is not read: add a column \"Connect fee\", or dismiss it \
                 with --ignore {:?}",
                shortened(&note),
                shortened(note.split([' ', ':']).next().unwrap_or_default())
            )
        }));
    }

    /// Looks at a row that has been imported.
    pub(super) fn check(
        &mut self,
        header: &SheetHeader,
        row: &SheetRow,
        report: &mut ImportReport,
    ) {
        self.0.retain_mut(|(index, suspicion)| {
            let cell = row.cell(*index);
            let amount = || cells::price(cell).ok().filter(|amount| *amount > Price(0));
            let matters = match suspicion {
                _ if is_blank(cell) => false,
                Suspicion::Amount { rival, is_named } => {
                    let read = rival.map(|rival| row.cell(rival));
                    let is_steps = || matches!(cells::seconds(cell), Ok((Some(_), _)));
                    let differs = |own| read.is_none_or(|read| cells::price(read) != Ok(own));
                    read != Some(cell)
                        && (*is_named || cells::is_decimal(cell))
                        && (amount().is_some_and(differs) || is_steps())
                }
                Suspicion::Date { rival } => cell != row.cell(*rival) && dates::is_date(cell),
                Suspicion::Unit => amount().is_some(),
                Suspicion::Flag(first) => boolean(cell).is_some_and(|own| *first.get_or_insert(own) != own),
                Suspicion::Switch(first, other) => {
                    let Some(own) = boolean(cell) else { return false };
                    *other = other.or((*first.get_or_insert(own) != own).then_some(row.line));
                    false
                }
                Suspicion::Basis => match cells::seconds(cell) {
                    Ok((_, seconds)) => seconds != 60,
                    Err(_) => CellWords::of(cell).has("call sec second* hour* event cent cents pence"),
                },
                Suspicion::Minutes => !cell.contains(char::is_alphabetic),
                Suspicion::Letter => cell.eq_ignore_ascii_case("d"),
            };
            if !matters {
                return true;
            }
            let name = header.name(*index);
            let advice = match suspicion {
                Suspicion::Amount { .. } | Suspicion::Date { .. } => format!(
                    "would change what a call costs, but the column is not read: map it with --column \
                     FIELD={name:?}, or dismiss it with --ignore {name:?}"
                ),
                Suspicion::Unit => "has no unit, although other prices are in cents: name the unit in the \
                    heading, or use --scale if all have the same"
                    .to_owned(),
                Suspicion::Flag(_) | Suspicion::Switch(..) => barring(&name),
                Suspicion::Basis => format!(
                    "says that the price is not for a minute: convert it, or use --scale if all rows have the \
                     same unit, and dismiss the column with --ignore {name:?}"
                ),
                Suspicion::Minutes => format!(
                    "may be minutes or seconds: write seconds and rename the column, or use --increment with \
                     --ignore {name:?}"
                ),
                Suspicion::Letter => format!(
                    "may delete the prefix or decrease its price: write \"deleted\", or dismiss it with --ignore \
                     {name:?}"
                ),
            };
            report.doubts.push(format!("line {}, column {name:?}: {:?} {advice}", row.line, shortened(cell)));
            false
        });
    }
}

fn barring(name: &str) -> String {
    format!(
        "may or may not bar the prefix: rename the column to \"Enabled\" or \"Blocked\", or dismiss it \
         with --ignore {name:?}"
    )
}

/// Words for what a destination is, or for how its row has changed.
const DESCRIPTIVE: &str =
    "mobile mobil cell* fixed landline geo* premium special new updated modified eu eea cli";

/// Words for what a call costs, other than its price per minute.
const TERMS: &str = "fee fees surcharge* discount* rebate rabatt grace free included includedseconds *increment interval* \
    initblock *initblock billingblock pulse minimum multiplier factor nocharge connect* disconnect* setup zuschlag*";

/// Words for columns that have numbers, but not what the deck's calls cost.
const HARMLESS: &str = "current internal diff* delta variance change* trend increase* decrease* code* group plan name \
    center centre type version asr acd pdd ner mos quality latitude longitude margin profit rank priority weight date*";
