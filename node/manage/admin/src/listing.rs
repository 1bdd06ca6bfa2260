//! Paging and filtering of the lists that have the items of the configuration document, followed by
//! those in the rows of tenants.
//!
//! Invariant: a cursor counts or names only items that match the filters, so it reveals nothing of
//! other tenants.

use std::sync::Arc;

use holdline_api::kind::BadRequest;
use holdline_api::{PageView, Problem, ResourceQuery};
use holdline_config::{ConfigSection, TenantRow, TenantTable, TrunkConfig};
use holdline_model::Name;
use holdline_model::tenant::qualified;

use crate::{Caller, params};

/// A request for one page.
pub(crate) struct Listing {
    pub(crate) search: Search,
    /// The only tenant whose items are wanted. It is always set for a tenant's token.
    pub(crate) tenant: Option<Name>,
    limit: usize,
    start: Start,
}

enum Start {
    /// After this many matching items of the document.
    Document(usize),
    /// After the item of a row that has this name.
    Rows(String),
}

/// A text that items must contain, in any case. The empty text matches everything.
#[derive(Clone)]
pub(crate) struct Search(String);

impl Search {
    pub(crate) fn new(text: Option<&str>) -> Self {
        Self(text.unwrap_or_default().trim().to_lowercase())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn matches(&self, text: &str) -> bool {
        self.0.is_empty() || text.to_lowercase().contains(&self.0)
    }

    /// Matches a trunk by its name, by its address, or by an IP address from which it may call.
    pub(crate) fn matches_trunk(&self, trunk: &TrunkConfig) -> bool {
        let is_source = |ip| trunk.sources.iter().flatten().any(|source| source.contains(ip));
        self.matches(&trunk.name)
            || self.matches(&trunk.address.to_string())
            || self.0.parse::<std::net::IpAddr>().is_ok_and(is_source)
    }
}

impl Listing {
    pub(crate) fn new(caller: &Caller, query: ResourceQuery) -> Result<Self, Problem> {
        Ok(Self {
            search: Search::new(query.search.as_deref()),
            tenant: caller.resolve_tenant(query.tenant.map(Name::from))?,
            limit: params::limit(query.limit)?,
            start: query.cursor.as_deref().map_or(Ok(Start::Document(0)), Start::parse)?,
        })
    }

    /// Returns the resources of rows from the cursor on, each with its cluster-wide name. The
    /// search is not applied.
    pub(crate) fn rows<'a>(
        &'a self,
        table: &'a TenantTable,
        section: ConfigSection,
    ) -> Box<dyn Iterator<Item = (Name, &'a Arc<TenantRow>)> + 'a> {
        let after = match &self.start {
            Start::Document(_) => None,
            Start::Rows(name) => Some(name.as_str()),
        };
        let Some(tenant) = &self.tenant else { return Box::new(table.resources(section, after)) };
        let Some(row) = table.row(tenant) else { return Box::new(std::iter::empty()) };
        let mut names = names_in(row, section);
        if section.is_scoped() {
            names = names.iter().map(|name| qualified(name, tenant)).collect();
        }
        names.retain(|name| after.is_none_or(|after| after < name.as_str()));
        names.sort_unstable();
        Box::new(names.into_iter().map(move |name| (name, row)))
    }

    /// Takes the page from the matching items of the document, and then from those of [`Self::rows`].
    pub(crate) fn page<T>(
        &self,
        document: impl Iterator<Item = T>,
        rows: impl Iterator<Item = (Name, T)>,
    ) -> PageView<T> {
        let skipped = match self.start {
            Start::Document(skipped) => skipped,
            Start::Rows(_) => usize::MAX,
        };
        let document = document.enumerate().skip(skipped);
        let document = document.map(|(at, item)| (format!("document.{}", at + 1), item));
        let mut all = document.chain(rows.map(|(name, item)| (format!("row.{name}"), item)));
        let (mut cursors, items): (Vec<_>, Vec<_>) = all.by_ref().take(self.limit).unzip();
        PageView { items, next: all.next().and_then(|_| cursors.pop()) }
    }
}

impl Start {
    fn parse(cursor: &str) -> Result<Self, Problem> {
        let start = match cursor.split_once('.') {
            Some(("document", count)) => count.parse().ok().map(Self::Document),
            Some(("row", name)) => Some(Self::Rows(name.to_owned())),
            _ => None,
        };
        start.ok_or_else(|| invalid_cursor(cursor))
    }
}

pub(crate) fn invalid_cursor(cursor: &str) -> Problem {
    let detail = format!("invalid cursor \"{}\"", params::shortened(cursor));
    BadRequest::problem(detail, "use `next` from the previous page")
}

/// Returns the names that a row gives to its resources of one kind.
pub(crate) fn names_in(row: &TenantRow, section: ConfigSection) -> Vec<Name> {
    section.list(&row.text).into_iter().map(|(name, _)| name.into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_continue_from_the_document_into_the_rows() {
        let page = |limit, cursor: Option<String>| {
            let query = ResourceQuery { limit: Some(limit), cursor, ..ResourceQuery::default() };
            let listing = Listing::new(&Caller::anonymous(), query).unwrap();
            let is_ahead = |name: &&str| match &listing.start {
                Start::Document(_) => true,
                Start::Rows(after) => after.as_str() < *name,
            };
            let rows = ["a", "b.c"].into_iter().filter(is_ahead).map(|name| (name.into(), name));
            listing.page(["z", "y", "x"].into_iter(), rows)
        };
        for limit in 1..=6 {
            let mut seen = page(limit, None);
            while let Some(cursor) = seen.next.take() {
                let next = page(limit, Some(cursor));
                assert!((1..=limit).contains(&next.items.len()));
                seen.items.extend(next.items);
                seen.next = next.next;
            }
            assert_eq!(seen.items, ["z", "y", "x", "a", "b.c"], "{limit}");
        }
    }
}
