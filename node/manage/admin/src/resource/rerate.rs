//! Prices past calls again, and books the differences.
//!
//! Invariant: a tenant's adjustments for a month add up to the difference of the latest booking. Each has the
//! next key of that month, so a repeated or concurrent request cannot book a difference twice.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    CompareQuery, ComparedView, MAX_CDR_FILE_BYTES, Problem, RerateApi, RerateBody, ReratedRowView,
    ReratedView, time,
};
use holdline_control::{ClusterApiError, Configuration, Control, Tenants};
use holdline_model::access::SELFTEST_TENANT;
use holdline_model::balance::{LedgerEntry, TopUp, TopUpNumber};
use holdline_model::{Cdr, Currency, Millis, Money, Name, counted};
use holdline_routing::Routing;
use holdline_runtime::Replica;
use holdline_storage::{CdrQuery, StateError, StateReader};

use super::balance::{ADJUSTMENT_KEY, Balances};
use super::cdr_comparison;
use super::retention::missing_since;
use super::route::RouteTests;
use crate::dispatch::Context;
use crate::file_import::FileImports;
use crate::{Caller, params};

/// The number of CDRs that are read at once.
const PAGE_CDRS: usize = 2_000;

const DEFAULT_PERIOD_MS: u64 = 30 * 86_400_000;

type Rows = BTreeMap<(Name, Option<Currency>), ReratedRowView>;

pub(super) struct Rerates {
    replica: Replica,
    configuration: Arc<Configuration>,
    tenants: Arc<Tenants>,
    balances: Balances,
    routes: RouteTests,
    imports: FileImports,
}

impl RerateApi<Context> for Rerates {
    async fn rerate_cdrs(
        &self,
        Context { caller, .. }: &Context,
        body: RerateBody,
    ) -> Result<ReratedView, Problem> {
        let RerateBody { month, from, to, tenant, deck, config, book, yes } = body;
        let (from, to) = self.period(month.as_deref(), from, to, book)?;
        let routing = match config {
            Some(text) => Arc::new(self.configuration.routing_under(text).await?),
            None => Arc::clone(&self.tenants.active().await.routing),
        };
        if let Some(deck) = deck.as_ref().filter(|deck| !routing.has_rates(deck)) {
            let detail =
                format!("deck \"{}\" does not exist, or has no rates", params::shortened(deck));
            return Err(NotFound::problem(detail, "see holdline deck list"));
        }
        let _turn = self.imports.turn().await;
        let search = CdrQuery {
            ended_from: Some(from),
            ended_before: Some(to),
            tenant: tenant.map(Name::from),
            ..CdrQuery::default()
        };
        let mut rows: Vec<_> = self.reprice(search, routing, deck).await?.into_values().collect();
        let incomplete = missing_since(&self.replica, from).await?;
        if let Some(month) = month.filter(|_| book) {
            if let Some(why) = incomplete {
                return Err(BadRequest::problem(
                    format!("nothing was booked: {why}"),
                    "book the differences by hand, with holdline tenant top-up",
                ));
            }
            self.book(caller, &month, &mut rows, yes).await?;
        }
        Ok(ReratedView { from: time::format(from), to: time::format(to), rows, incomplete })
    }

    async fn compare_cdrs(
        &self,
        _: &Context,
        query: CompareQuery,
        file: Body,
    ) -> Result<ComparedView, Problem> {
        let (_turn, file) = self.imports.receive(file, MAX_CDR_FILE_BYTES).await?;
        cdr_comparison::compare(
            &self.replica,
            &self.routes,
            self.tenants.active().await,
            query,
            file,
        )
        .await
    }
}

impl Rerates {
    pub(super) fn new(control: &Control, imports: FileImports) -> Self {
        Self {
            replica: control.replica.clone(),
            configuration: Arc::clone(&control.configuration),
            tenants: Arc::clone(&control.tenants),
            balances: Balances::new(control),
            routes: RouteTests::new(control),
            imports,
        }
    }

    fn period(
        &self,
        month: Option<&str>,
        from: Option<String>,
        to: Option<String>,
        book: bool,
    ) -> Result<(Millis, Millis), Problem> {
        let (from, to) = match month.map(time::month) {
            Some(Some((first, next))) if from.is_none() && to.is_none() => {
                (Some(first), Some(next))
            }
            None if !book => (from, to),
            Some(_) | None => {
                let detail = "a booking needs a month, which cannot be combined with from or to";
                return Err(BadRequest::problem(
                    detail,
                    "give only a month such as 2026-12 (--month)",
                ));
            }
        };
        let (from, to) = params::period_in(
            &params::billing_days(&self.replica)?,
            from.as_deref(),
            to.as_deref(),
        )?;
        // Another node's clock may be slightly ahead.
        let to = to.unwrap_or_else(|| self.replica.clock.utc().plus_ms(1_000));
        Ok((from.unwrap_or(Millis(to.0.saturating_sub(DEFAULT_PERIOD_MS))), to))
    }

    async fn reprice(
        &self,
        search: CdrQuery,
        routing: Arc<Routing>,
        deck: Option<String>,
    ) -> Result<Rows, Problem> {
        let mut search = CdrQuery { limit: PAGE_CDRS, ..search };
        let start = search.ended_from.unwrap_or_default();
        let length =
            search.ended_before.unwrap_or_default().min(self.replica.clock.utc()).since(start);
        let mut rows = Rows::new();
        loop {
            let page = self.replica.cdrs(&search).await?;
            if let Some(last) = page.items.last() {
                let seconds = |ms: u64| usize::try_from(ms / 1_000).unwrap_or(0);
                self.replica.progress.set(
                    "pricing the calls",
                    seconds(last.ended_at.since(start)),
                    seconds(length),
                );
            }
            let (routing, deck) = (Arc::clone(&routing), deck.clone());
            let added = self.replica.run_low_priority(move |_| {
                page.items.iter().for_each(|cdr| add(&mut rows, cdr, &routing, deck.as_deref()));
                rows
            });
            rows = added.await?;
            let Some(next) = page.next else { return Ok(rows) };
            search.after = Some(next);
        }
    }

    async fn book(
        &self,
        caller: &Caller,
        month: &str,
        rows: &mut [ReratedRowView],
        yes: bool,
    ) -> Result<(), Problem> {
        let mut due = Vec::new();
        for own in rows.chunk_by_mut(|a, b| a.tenant == b.tenant) {
            own.iter_mut().for_each(|row| row.booked = Some(Money::ZERO));
            own.sort_by_key(|row| row.difference == Money::ZERO);
            let [row, others @ ..] = own else { continue };
            if others.iter().any(|other| other.difference != Money::ZERO) {
                let detail = format!(
                    "nothing was booked: tenant \"{}\" has differences in several currencies",
                    row.tenant
                );
                return Err(BadRequest::problem(
                    detail,
                    "book the other tenants one by one, with --tenant",
                ));
            }
            // A tenant that has been removed has no account.
            if self.balances.of_tenant(&row.tenant).await?.is_none() {
                continue;
            }
            let blank = TopUp {
                tenant: row.tenant.clone(),
                key: format!("{ADJUSTMENT_KEY}{month}"),
                amount: Money::ZERO - row.difference,
                note: format!("the calls of {month}, priced again"),
                actor: caller.name.to_string(),
                at: self.replica.clock.utc(),
            };
            let top_up = self.replica.read(move |state| outstanding(state, blank)).await?;
            due.extend((top_up.amount != Money::ZERO).then_some((row, top_up)));
        }
        if !due.is_empty() && !yes {
            let effect = effect(month, due.iter().map(|(row, top_up)| (top_up, row.currency)));
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        let count = due.len();
        for (position, (row, top_up)) in due.into_iter().enumerate() {
            self.replica.progress.set("booking", position, count);
            let (_, is_new) =
                self.balances.commit(&top_up).await.map_err(super::balance::to_problem)?;
            let TopUp { tenant, key, amount, .. } = top_up;
            row.booked = Some(if is_new { amount } else { Money::ZERO });
            caller.audit(
                is_new.then(|| {
                    format!("tenant \"{tenant}\": adjustment of {amount} with key {key:?}")
                }),
            );
        }
        Ok(())
    }
}

fn add(rows: &mut Rows, cdr: &Cdr, routing: &Routing, deck: Option<&str>) {
    let is_billable = cdr.answered_at.is_some() || cdr.rating.cost_period.is_some();
    if !is_billable || cdr.tenant.as_str() == SELFTEST_TENANT {
        return;
    }
    let (tenant, currency) = (cdr.tenant.clone(), cdr.currency());
    let blank = || ReratedRowView { tenant: tenant.clone(), currency, ..ReratedRowView::default() };
    let row = rows.entry((tenant.clone(), currency)).or_insert_with(blank);
    let new = routing.repriced(cdr, deck);
    let price = cdr.rating.price.unwrap_or_default();
    row.calls += 1;
    row.changed += u64::from(new.price.is_some_and(|new| new != price));
    row.unpriced += u64::from(new.price.is_none());
    row.price += price;
    row.new_price += new.price.unwrap_or(price);
    row.difference = row.new_price - row.price;
    row.cost += cdr.rating.cost.unwrap_or_default();
    row.new_cost += new.cost;
}

/// Describes a booking by its sums, and names the tenant of each that has only one.
fn effect<'a>(month: &str, due: impl Iterator<Item = (&'a TopUp, Option<Currency>)>) -> String {
    let mut groups = BTreeMap::<_, Vec<&TopUp>>::new();
    for (top_up, currency) in due {
        groups.entry((top_up.amount > Money::ZERO, currency)).or_default().push(top_up);
    }
    let parts = groups.into_iter().map(|((is_credit, currency), top_ups)| {
        let sum = top_ups.iter().fold(Money::ZERO, |sum, top_up| sum + top_up.amount);
        let (verb, sum) = if is_credit { ("credits", sum) } else { ("charges", Money::ZERO - sum) };
        let whom = match top_ups.as_slice() {
            [only] => format!("tenant \"{}\"", only.tenant),
            all => counted(all.len(), "tenant"),
        };
        let currency = currency.map(|code| format!(" {code}")).unwrap_or_default();
        format!("{verb} {whom} {sum}{currency}")
    });
    format!("{} for {month}", parts.collect::<Vec<_>>().join(", and "))
}

/// Subtracts the earlier adjustments whose keys start with that of `whole`, and gives it the next key.
fn outstanding(state: &StateReader, whole: TopUp) -> Result<TopUp, StateError> {
    let mut next = whole.clone();
    for count in 1_u32.. {
        next.key = format!("{}-{count}", whole.key);
        let Some(TopUpNumber(number)) = state.keyed(&TopUpNumber::key(&next))? else { break };
        let entry: Option<LedgerEntry> = state.keyed(&LedgerEntry::key(&next.tenant, number))?;
        next.amount -= entry.map_or(Money::ZERO, |entry| entry.top_up.amount);
    }
    Ok(next)
}
