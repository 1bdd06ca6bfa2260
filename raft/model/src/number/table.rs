//! The number table in memory: sorted pages, which successive versions share.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    MAX_FORWARDS, MAX_NUMBER_TARGETS, MAX_TARGETS_BYTES, NumberEntry, NumberRange, NumberTarget,
    PageId, PhoneNumber,
};
use crate::hash::{fnv1a, mix};
use crate::limits;

/// Consecutive entries, stored under [`PageId::key`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberPage {
    rows: Vec<Row>,
    /// The distinct tenants and targets of the rows. One string keeps a page at three allocations.
    text: String,
    /// The hash of each row's tenant with the row's position, sorted. Each page has an index of its
    /// own, so that activating an import builds none.
    by_tenant: Vec<(u32, u16)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Row {
    range: NumberRange,
    /// The start and end of the tenant in [`NumberPage::text`].
    tenant: [u16; 2],
    targets: [u16; 2],
}

/// One version of the number table. It is immutable.
#[derive(Default)]
pub struct NumberTable {
    version: u64,
    pages: Vec<(PageId, Arc<NumberPage>)>,
    /// The highest number of each page, so that a search touches only one page.
    ends: Vec<PhoneNumber>,
}

/// Assigns or removes a range of numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberEdit<'a> {
    pub range: NumberRange,
    /// Their new tenant and targets, or `None` to remove them.
    pub assignment: Option<(&'a str, Vec<NumberTarget<'a>>)>,
}

/// A destination of the calls to a number, after the forwards within the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedTarget<'a> {
    /// The last number that is in the table.
    pub number: PhoneNumber,
    /// The owner of that number.
    pub tenant: &'a str,
    /// One of its targets. If this is a number, the call leaves the table.
    pub target: NumberTarget<'a>,
}

/// A call would be forwarded more than [`MAX_FORWARDS`] times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardingLoop;

impl NumberPage {
    /// Returns whether the page is within its size limit and has valid, ascending entries.
    #[must_use]
    pub fn is_well_formed(&self) -> bool {
        let is_valid = |row: &Row| row.range.first <= row.range.last && self.entry(row).is_some();
        !self.rows.is_empty()
            && self.bytes() <= PAGE_BYTES + MAX_ROW_BYTES
            && self.rows.iter().all(is_valid)
            && self.rows.is_sorted_by(|a, b| a.range.last < b.range.first)
            && self.by_tenant == self.tenant_index()
    }

    /// Returns the lowest number.
    #[must_use]
    pub fn first(&self) -> Option<PhoneNumber> {
        self.rows.first().map(|row| row.range.first)
    }

    fn bytes(&self) -> usize {
        self.rows.len() * ROW_BYTES + self.text.len()
    }

    fn span(&self, [from, to]: [u16; 2]) -> Option<&str> {
        self.text.get(from.into()..to.into())
    }

    fn entry(&self, row: &Row) -> Option<NumberEntry<'_>> {
        let targets = self.span(row.targets)?.split(' ').map(|text| NumberTarget::of(text).ok());
        let targets = targets.collect::<Option<_>>()?;
        Some(NumberEntry { range: row.range, tenant: self.span(row.tenant)?, targets })
    }

    fn tenant_index(&self) -> Vec<(u32, u16)> {
        let hashes =
            self.rows.iter().map(|row| tenant_hash(self.span(row.tenant).unwrap_or_default()));
        let mut index: Vec<_> = hashes.zip(0..=u16::MAX).collect();
        index.sort_unstable();
        index
    }

    /// Returns the entries of a tenant in order.
    pub fn of_tenant(&self, tenant: &str) -> impl Iterator<Item = NumberEntry<'_>> {
        let hash = tenant_hash(tenant);
        let start = self.by_tenant.partition_point(|(other, _)| *other < hash);
        let found = self.by_tenant.iter().skip(start).take_while(move |(other, _)| *other == hash);
        let rows = found.filter_map(|(_, position)| self.rows.get(usize::from(*position)));
        rows.filter_map(|row| self.entry(row)).filter(move |entry| entry.tenant == tenant)
    }

    /// Returns the entries in order, starting with the one that has `from` or the next number.
    pub fn entries_from(&self, from: PhoneNumber) -> impl Iterator<Item = NumberEntry<'_>> {
        let start = self.rows.partition_point(|row| row.range.last < from);
        self.rows.iter().skip(start).filter_map(|row| self.entry(row))
    }
}

impl NumberTable {
    /// Builds a version from its pages, which must be in ascending order.
    #[must_use]
    pub fn new(version: u64, pages: Vec<(PageId, Arc<NumberPage>)>) -> Self {
        let end = |page: &NumberPage| page.rows.last().map_or(PhoneNumber(0), |row| row.range.last);
        Self { version, ends: pages.iter().map(|(_, page)| end(page)).collect(), pages }
    }

    /// Returns the version, which is 0 before the first change.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Returns the pages in order.
    #[must_use]
    pub fn pages(&self) -> &[(PageId, Arc<NumberPage>)] {
        &self.pages
    }

    /// Returns the entries of a tenant in order. It takes one search for each page.
    pub fn of_tenant(&self, tenant: &str) -> impl Iterator<Item = NumberEntry<'_>> {
        self.pages.iter().flat_map(move |(_, page)| page.of_tenant(tenant))
    }

    /// Returns the entries that have a target for which `is_wanted` holds, in order. Only the pages
    /// whose text contains `hint` are read, so it must be part of every such target.
    pub fn with_target(
        &self,
        hint: &str,
        is_wanted: impl Fn(&NumberTarget<'_>) -> bool,
    ) -> impl Iterator<Item = NumberEntry<'_>> {
        let pages = self.pages.iter().filter(move |(_, page)| page.text.contains(hint));
        let entries = pages.flat_map(|(_, page)| page.entries_from(PhoneNumber(0)));
        entries.filter(move |entry| entry.targets.iter().any(&is_wanted))
    }

    /// Returns the number of entries. A range counts as one.
    #[must_use]
    pub fn count(&self) -> usize {
        self.pages.iter().map(|(_, page)| page.rows.len()).sum()
    }

    /// Returns all entries in order.
    pub fn entries(&self) -> impl Iterator<Item = NumberEntry<'_>> {
        self.entries_from(PhoneNumber(0))
    }

    /// Returns the entries in order, starting with the one that has `from` or the next number.
    pub fn entries_from(&self, from: PhoneNumber) -> impl Iterator<Item = NumberEntry<'_>> {
        let start = self.ends.partition_point(|end| *end < from);
        self.pages.iter().skip(start).flat_map(move |(_, page)| page.entries_from(from))
    }

    /// Returns the entries that have numbers of `range`, each reduced to those numbers.
    pub fn within(&self, range: NumberRange) -> impl Iterator<Item = NumberEntry<'_>> {
        self.entries_from(range.first).map_while(move |entry| {
            Some(NumberEntry { range: entry.range.intersection(range)?, ..entry })
        })
    }

    /// Returns the entry that has a number.
    #[must_use]
    pub fn get(&self, number: PhoneNumber) -> Option<NumberEntry<'_>> {
        self.entries_from(number).next().filter(|entry| entry.range.first <= number)
    }

    /// Returns whether `tenant` owns `number`, which must be in E.164 form with its `+`.
    #[must_use]
    pub fn owns(&self, tenant: &str, number: &str) -> bool {
        number
            .parse()
            .ok()
            .and_then(|number| self.get(number))
            .is_some_and(|assignment| assignment.tenant == tenant)
    }

    /// Returns where the calls to a number go, in order. A target that is a number of the table is
    /// replaced by that number's targets, unless the call has passed it already. The result is empty if
    /// `number` is not in the table, and has at most [`MAX_NUMBER_TARGETS`].
    ///
    /// # Errors
    /// Every chain of forwards is too long, or has no end.
    pub fn resolve(&self, number: PhoneNumber) -> Result<Vec<ResolvedTarget<'_>>, ForwardingLoop> {
        let mut found = Vec::new();
        let Some(entry) = self.get(number) else { return Ok(found) };
        self.expand(number, entry, MAX_FORWARDS, &mut Vec::new(), &mut found);
        found.truncate(MAX_NUMBER_TARGETS);
        if found.is_empty() { Err(ForwardingLoop) } else { Ok(found) }
    }

    fn expand<'a>(
        &'a self,
        number: PhoneNumber,
        NumberEntry { tenant, targets, .. }: NumberEntry<'a>,
        forwards_left: usize,
        visited: &mut Vec<PhoneNumber>,
        found: &mut Vec<ResolvedTarget<'a>>,
    ) {
        visited.push(number);
        for target in targets {
            let next = if let NumberTarget::Number(next) = target { Some(next) } else { None };
            if next.is_some() && forwards_left == 0 {
                continue;
            }
            match next.and_then(|next| Some((next, self.get(next)?))) {
                None => found.push(ResolvedTarget { number, tenant, target }),
                Some((next, _)) if visited.contains(&next) || visited.len() >= MAX_VISITED => {}
                Some((next, entry)) => self.expand(next, entry, forwards_left - 1, visited, found),
            }
        }
    }

    /// Returns the next version. `edits` must be ascending and must not overlap. They replace the
    /// entries that they cover, and split those that they cover in part. `identify` gives each new
    /// page its ID.
    #[must_use]
    pub fn edited(
        &self,
        edits: &[NumberEdit<'_>],
        mut identify: impl FnMut(&Arc<NumberPage>) -> PageId,
    ) -> Self {
        debug_assert!(edits.is_sorted_by(|a, b| a.range.last < b.range.first));
        let mut out = PageWriter { edits, ..PageWriter::default() };
        for (position, (id, page)) in self.pages.iter().enumerate() {
            let Some(first) = page.first() else { continue };
            out.write_edits_before(first);
            let next = self.pages.get(position + 1).and_then(|(_, next)| next.first());
            let is_touched = out
                .edits
                .first()
                .is_some_and(|edit| next.is_none_or(|next| edit.range.first < next));
            if !is_touched && (out.page.rows.is_empty() || out.ends_before(first)) {
                out.end_page();
                out.pages.push((Some(*id), Arc::clone(page)));
            } else {
                page.entries_from(first).for_each(|entry| out.write_unedited(&entry));
            }
        }
        out.write_edits_before(PhoneNumber(u64::MAX));
        out.end_page();
        let pages = out.pages.into_iter();
        let pages = pages.map(|(id, page)| (id.unwrap_or_else(|| identify(&page)), page));
        Self::new(self.version + 1, pages.collect())
    }
}

/// Merges entries with edits, and cuts the result into pages.
#[derive(Default)]
struct PageWriter<'a> {
    /// The edits that are not yet written.
    edits: &'a [NumberEdit<'a>],
    /// The finished pages. New ones have no ID yet.
    pages: Vec<(Option<PageId>, Arc<NumberPage>)>,
    page: NumberPage,
    /// The positions of the strings in the text of `page`.
    spans: BTreeMap<String, [u16; 2]>,
}

impl PageWriter<'_> {
    fn write_edits_before(&mut self, number: PhoneNumber) {
        while let Some((edit, rest)) = self.edits.split_first()
            && edit.range.last < number
        {
            self.edits = rest;
            if let Some((tenant, targets)) = &edit.assignment {
                self.write(edit.range, tenant, targets);
            }
        }
    }

    /// Writes the parts of an entry that no edit covers.
    fn write_unedited(&mut self, NumberEntry { range, tenant, targets }: &NumberEntry<'_>) {
        let mut rest = *range;
        while rest.first <= rest.last {
            self.write_edits_before(rest.first);
            let Some(covered) = self.edits.first().and_then(|edit| edit.range.intersection(rest))
            else {
                return self.write(rest, tenant, targets);
            };
            if rest.first < covered.first {
                let last = PhoneNumber(covered.first.0 - 1);
                self.write(NumberRange { last, ..rest }, tenant, targets);
            }
            rest.first = PhoneNumber(covered.last.0 + 1);
        }
    }

    fn write(&mut self, range: NumberRange, tenant: &str, targets: &[NumberTarget<'_>]) {
        if self.ends_before(range.first) {
            self.end_page();
        }
        let tenant = self.span(tenant);
        let targets = self.span(&NumberTarget::join(targets));
        self.page.rows.push(Row { range, tenant, targets });
    }

    fn span(&mut self, text: &str) -> [u16; 2] {
        if let Some(span) = self.spans.get(text) {
            return *span;
        }
        let from = self.page.text.len();
        self.page.text.push_str(text);
        let span = [from, self.page.text.len()].map(|at| u16::try_from(at).unwrap_or(u16::MAX));
        self.spans.insert(text.to_owned(), span);
        span
    }

    /// Returns whether the page ends before an entry that starts at `number`. The content decides
    /// this, so an edit does not move the boundaries of distant pages, and an import that must be
    /// repeated after a concurrent change can reuse the pages that it has staged.
    fn ends_before(&self, number: PhoneNumber) -> bool {
        self.page.bytes() >= PAGE_BYTES
            || (self.page.rows.len() >= MIN_ROWS && mix(number.0).is_multiple_of(USUAL_ROWS))
    }

    fn end_page(&mut self) {
        if !self.page.rows.is_empty() {
            self.page.by_tenant = self.page.tenant_index();
            // A clone has no spare capacity.
            self.pages.push((None, Arc::new(self.page.clone())));
            (self.page, self.spans) = Default::default();
        }
    }
}

impl fmt::Debug for NumberPage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NumberPage({} entries)", self.rows.len())
    }
}

impl fmt::Debug for NumberTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NumberTable(version {})", self.version)
    }
}

fn tenant_hash(tenant: &str) -> u32 {
    u32::try_from(mix(fnv1a(tenant.as_bytes())) >> 32).unwrap_or_default()
}

/// The size at which a page ends. It is small because commands for calls queue behind it.
const PAGE_BYTES: usize = limits::STAGED_BYTES;
const ROW_BYTES: usize = size_of::<Row>() + size_of::<(u32, u16)>();
const MAX_ROW_BYTES: usize = ROW_BYTES + limits::MAX_NAME_BYTES + MAX_TARGETS_BYTES;
const MIN_ROWS: usize = 64;
/// Most pages end by their content before they are full. An edit to a full one spills into the next.
const USUAL_ROWS: u64 = 512;

/// The maximum number of entries that are read for one call.
const MAX_VISITED: usize = 2 * MAX_NUMBER_TARGETS;
