//! Changes to the number table, each validated against one version of the table.
//! A change is accepted or rejected as a whole.

mod file;

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::number::{
    InvalidNumber, MAX_ENTRIES, MAX_FORWARDS, NumberEdit, NumberPage, NumberRange, NumberTable,
    NumberTarget, PageId,
};
use holdline_model::{Name, counted, limits};
use holdline_table::TableError;

pub use self::file::NumberFile;

/// The first line of an exported file. It is optional in an imported one.
pub const HEADER: &str = "number,tenant,target";

/// The maximum size of a number file.
pub const MAX_FILE_BYTES: usize = 128 << 20;

/// The number of entries up to which a tenant may split its ranges. The table is shared, so its own
/// tokens must not be able to fill it.
pub const MAX_TENANT_SPLITS: usize = 10_000;

/// A requested change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NumberChange {
    /// Assigns the numbers in a file. Numbers that it does not list stay as they are.
    Import(NumberFile),
    /// Assigns one number or range. An empty tenant stands for that of the targets, which are separated
    /// by spaces.
    Assign {
        range: NumberRange,
        tenant: String,
        targets: String,
    },
    Remove(NumberRange),
}

/// What a change is validated against, besides the table.
pub trait NumberContext {
    /// Returns the tenant that the author of the change is restricted to.
    fn author_tenant(&self) -> Option<&str>;
    /// Returns the tenant of a user, trunk or application, if it exists. Several tenants may have an
    /// application of one name, so that of `likely` takes precedence.
    fn tenant_of(&self, target: &NumberTarget<'_>, likely: Option<&str>) -> Option<Name>;
    /// Returns whether a target is a carrier's trunk.
    fn is_carrier(&self, target: &NumberTarget<'_>) -> bool;
    /// Returns whether a tenant exists.
    fn has_tenant(&self, tenant: &str) -> bool;
}

/// A valid change.
#[derive(Debug)]
pub struct NumberPlan {
    /// The next version of the table, or `None` if nothing changes.
    pub table: Option<NumberTable>,
    pub counts: NumberCounts,
    /// The destructive effects, which need confirmation.
    pub effects: Vec<String>,
}

/// How many numbers a change affects. Each number of a range counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NumberCounts {
    pub added: u64,
    pub changed: u64,
    pub removed: u64,
    pub unchanged: u64,
}

/// Why a change is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{cause}", .line.map(|line| format!("line {line}: ")).unwrap_or_default())]
pub struct NumberError {
    /// The line of the file, counted from 1.
    pub line: Option<usize>,
    pub cause: NumberCause,
}

/// What is wrong with a row, or with a change as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NumberCause {
    #[error("the file has no numbers: write one row of {HEADER} per line")]
    Empty,
    #[error(transparent)]
    Table(#[from] TableError),
    #[error("expected the three columns {HEADER}, or a header; the tenant may be empty")]
    Columns,
    #[error(
        "{0:?} is in scientific notation and has lost digits: format the column as text, and export the file again"
    )]
    Scientific(String),
    #[error(
        "{0:?} has no +, and does not start with the cluster's country code {1}: write it with + and its country code"
    )]
    NoCountry(String, String),
    #[error("{0:?} is invalid: {1}")]
    Invalid(String, InvalidNumber),
    #[error("{0} is also on line {1}: list each number once")]
    Duplicate(NumberRange, usize),
    #[error("{0} does not exist: add it first")]
    UnknownTarget(String),
    #[error("{0} is a carrier: route the number to a customer's trunk, or forward it to a number")]
    CarrierTarget(String),
    #[error("{0} does not belong to tenant {1:?}: a number routes only to its own tenant")]
    ForeignTarget(String, String),
    #[error("tenant {0:?} does not exist: correct the name, or add it with holdline tenant add")]
    UnknownTenant(String),
    #[error("{0} needs a tenant, because it is only forwarded")]
    NoTenant(NumberRange),
    #[error("{0} belongs to tenant {1:?}: to move it, remove it first")]
    OtherTenant(NumberRange, String),
    /// The author is restricted to a tenant, and must not learn who owns the number.
    #[error("{0} is not assigned to your tenant: have an operator for all tenants assign it")]
    NotOwned(NumberRange),
    #[error("no number of {0} is in the table")]
    NotFound(NumberRange),
    #[error("calls to {0} would be forwarded in a loop, or more than {MAX_FORWARDS} times")]
    Loop(NumberRange),
    #[error("the table would exceed its limit of {MAX_ENTRIES} entries: use ranges")]
    Full,
    #[error(
        "your tenant has reached its limit of {MAX_TENANT_SPLITS} entries: have an operator for all tenants split ranges"
    )]
    TenantFull,
}

/// An assignment as it was requested.
struct Row<'a> {
    line: Option<usize>,
    range: NumberRange,
    tenant: &'a str,
    targets: Vec<NumberTarget<'a>>,
}

impl NumberChange {
    /// Validates the change and computes its result. `identify` gives each new page its ID. This
    /// takes about a second for a million rows.
    ///
    /// # Errors
    /// The first error that is found.
    pub fn plan(
        &self,
        table: &NumberTable,
        context: &dyn NumberContext,
        identify: impl FnMut(&Arc<NumberPage>) -> PageId,
    ) -> Result<NumberPlan, NumberError> {
        let whole = |cause| NumberError { line: None, cause };
        let rows = match self {
            Self::Import(file) => file.rows(),
            Self::Assign { range, tenant, targets } => {
                let targets = NumberTarget::parse_list(targets)
                    .map_err(|error| whole(invalid(targets, error)))?;
                vec![Row { line: None, range: *range, tenant, targets }]
            }
            Self::Remove(range) => return remove(table, *range, identify).map_err(whole),
        };
        let plan = assign(table, &rows, context, identify)?;
        let Some(next) = &plan.table else { return Ok(plan) };
        match context.author_tenant() {
            _ if next.count() > MAX_ENTRIES => Err(whole(NumberCause::Full)),
            Some(own)
                if next.count() > table.count()
                    && next.of_tenant(own).count() > MAX_TENANT_SPLITS =>
            {
                Err(whole(NumberCause::TenantFull))
            }
            Some(_) | None => Ok(plan),
        }
    }
}

fn invalid(text: &str, cause: InvalidNumber) -> NumberCause {
    NumberCause::Invalid(shortened(text), cause)
}

/// Bounds the part of a file that an error message quotes.
fn shortened(text: &str) -> String {
    text.chars().take(limits::MAX_NAME_BYTES).collect()
}

fn assign(
    table: &NumberTable,
    rows: &[Row<'_>],
    context: &dyn NumberContext,
    identify: impl FnMut(&Arc<NumberPage>) -> PageId,
) -> Result<NumberPlan, NumberError> {
    let at = |row: &Row<'_>, cause| NumberError { line: row.line, cause };
    // Rows often share their targets and tenant, so each pair is checked once.
    let mut checked = BTreeMap::new();
    let mut tenants = Vec::with_capacity(rows.len());
    for row in rows {
        let tenant = match checked.get(&(row.tenant, &row.targets)) {
            Some(tenant) => Name::clone(tenant),
            None => owner(table, row, context).map_err(|cause| at(row, cause))?,
        };
        // For the other targets, the result depends on the present owner.
        if !matches!(
            row.targets.first(),
            Some(NumberTarget::Number(_) | NumberTarget::Application(_))
        ) {
            checked.insert((row.tenant, &row.targets), tenant.clone());
        }
        tenants.push(tenant);
    }
    let mut counts = NumberCounts::default();
    let mut edits = Vec::new();
    let mut example = None;
    for (row, tenant) in rows.iter().zip(&tenants) {
        let mut same = 0;
        let mut other = 0;
        for old in table
            .within(row.range)
            .filter(|entry| context.author_tenant().is_none_or(|own| own == entry.tenant))
        {
            if old.tenant != tenant.as_str() {
                return Err(at(row, NumberCause::OtherTenant(old.range, old.tenant.to_owned())));
            }
            *(if old.targets == row.targets { &mut same } else { &mut other }) += old.range.count();
            if other > 0 && example.is_none() {
                let from = NumberTarget::join(&old.targets);
                let to = NumberTarget::join(&row.targets);
                example = Some(format!("{} from {from} to {to}", old.range));
            }
        }
        let added = row.range.count() - same - other;
        if added > 0 && context.author_tenant().is_some() {
            return Err(at(row, NumberCause::NotOwned(row.range)));
        }
        counts.added += added;
        counts.changed += other;
        counts.unchanged += same;
        if added + other > 0 {
            let assignment = Some((tenant.as_str(), row.targets.clone()));
            edits.push(NumberEdit { range: row.range, assignment });
        }
    }
    let next = (!edits.is_empty()).then(|| table.edited(&edits, identify));
    let is_loop = |row: &&Row<'_>| {
        matches!(row.targets.first(), Some(NumberTarget::Number(_)))
            && next.as_ref().is_some_and(|next| next.resolve(row.range.first).is_err())
    };
    if let Some(row) = rows.iter().find(is_loop) {
        return Err(at(row, NumberCause::Loop(row.range)));
    }
    let effect = example.map(|example| match counts.changed {
        1 => format!("reroutes {example}"),
        count => format!("reroutes {count} numbers, starting with {example}"),
    });
    Ok(NumberPlan { table: next, counts, effects: effect.into_iter().collect() })
}

/// Returns the tenant that a row assigns its numbers to.
fn owner(
    table: &NumberTable,
    Row { range, tenant, targets, .. }: &Row<'_>,
    context: &dyn NumberContext,
) -> Result<Name, NumberCause> {
    let author = context.author_tenant();
    let named = Some(*tenant).filter(|tenant| !tenant.is_empty());
    if author.zip(named).is_some_and(|(author, named)| author != named) {
        return Err(NumberCause::NotOwned(*range));
    }
    let present = table.within(*range).next().map(|entry| entry.tenant);
    let mut required = named.map(Name::from);
    let mut own =
        targets.iter().filter(|target| !matches!(target, NumberTarget::Number(_))).peekable();
    if own.peek().is_none() {
        return match (author.or(named), present) {
            (Some(tenant), _) if author.is_some() || context.has_tenant(tenant) => {
                Ok(tenant.into())
            }
            (Some(tenant), _) => Err(NumberCause::UnknownTenant(shortened(tenant))),
            (None, present) => present.map(Name::from).ok_or(NumberCause::NoTenant(*range)),
        };
    }
    for target in own {
        // A tenant must not learn which users and trunks other tenants have.
        let found = context.tenant_of(target, author.or(named).or(present));
        let found = found.filter(|tenant| author.is_none_or(|own| own == tenant.as_str()));
        let is_carrier = context.is_carrier(target);
        required = match (found.filter(|_| !is_carrier), required) {
            (None, _) if is_carrier && author.is_none() => {
                return Err(NumberCause::CarrierTarget(target.to_string()));
            }
            (None, _) => return Err(NumberCause::UnknownTarget(shortened(&target.to_string()))),
            (Some(found), Some(required)) if found != required => {
                return Err(NumberCause::ForeignTarget(target.to_string(), shortened(&required)));
            }
            (found, _) => found,
        };
    }
    required.ok_or(NumberCause::NoTenant(*range))
}

fn remove(
    table: &NumberTable,
    range: NumberRange,
    identify: impl FnMut(&Arc<NumberPage>) -> PageId,
) -> Result<NumberPlan, NumberCause> {
    let mut by_tenant = BTreeMap::<&str, u64>::new();
    for entry in table.within(range) {
        *by_tenant.entry(entry.tenant).or_default() += entry.range.count();
    }
    let removed = by_tenant.values().sum();
    if removed == 0 {
        return Err(NumberCause::NotFound(range));
    }
    let next = table.edited(&[NumberEdit { range, assignment: None }], identify);
    if next.count() > MAX_ENTRIES {
        return Err(NumberCause::Full);
    }
    let describe = |(tenant, count): (&&str, &u64)| match count {
        1 if range.count() == 1 => format!("removes {range} from tenant \"{tenant}\""),
        _ => format!("removes {} of {range} from tenant \"{tenant}\"", counted(count, "number")),
    };
    let mut effects: Vec<_> = by_tenant.iter().take(MAX_LISTED_TENANTS).map(describe).collect();
    if let Some(more @ 1..) = by_tenant.len().checked_sub(MAX_LISTED_TENANTS) {
        effects.push(format!("removes numbers from {more}", more = counted(more, "more tenant")));
    }
    let is_removed = |target: &NumberTarget<'_>| matches!(target, NumberTarget::Number(to) if table.get(*to).is_some() && next.get(*to).is_none());
    let forwarded = next.with_target("number:", is_removed).next().map(|entry| entry.range);
    effects.extend(forwarded.map(|range| {
        format!("sends calls to {range} out through a trunk, because it forwards there")
    }));
    let counts = NumberCounts { removed, ..NumberCounts::default() };
    Ok(NumberPlan { table: Some(next), counts, effects })
}

const MAX_LISTED_TENANTS: usize = 10;

#[cfg(test)]
mod tests;
