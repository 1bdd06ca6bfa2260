//! What a change does to tenants and their resources. The same guards apply whether the document, a
//! profile or a row is changed, because they compare the merged settings before and after.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdline_config::{ConfigSection, DomainConfig, TenantConfig, TenantTable, TrunkConfig};
use holdline_model::access::AuthToken;
use holdline_model::balance::SpendLimits;
use holdline_model::delivery::{Queue, QueueId};
use holdline_model::limit::{Capacity, Customer};
use holdline_model::number::{NumberTable, NumberTarget};
use holdline_model::recording::RecordingUsage;
use holdline_model::{DialedNumber, Money, Name, UserCount, counted};
use holdline_routing::{ApplicationRoute, RecordingPolicy, TrunkRole};
use holdline_storage::CdrQuery;

use super::{PlanContext, conflict, lost_prefixes};
use crate::error::ClusterApiError;

/// The tenants and resources that a change may affect, as they are before or after it.
pub(crate) struct Scope<'a> {
    table: &'a TenantTable,
    names: BTreeSet<&'a Name>,
    trunks: BTreeMap<&'a Name, &'a TrunkConfig>,
    domains: BTreeMap<&'a str, &'a DomainConfig>,
    /// The name and the tenant of each application.
    applications: BTreeSet<(&'a Name, &'a Name)>,
}

impl<'a> Scope<'a> {
    /// Selects the effective rows among `tenants`.
    pub(crate) fn of_rows(table: &'a TenantTable, tenants: &[Name]) -> Self {
        let mut scope = Self {
            table,
            names: BTreeSet::new(),
            trunks: BTreeMap::new(),
            domains: BTreeMap::new(),
            applications: BTreeSet::new(),
        };
        for row in tenants.iter().filter_map(|tenant| table.row(tenant)) {
            let resources = &row.resources;
            scope.names.insert(&row.name);
            scope.add(&resources.trunks, &resources.domains, &resources.applications);
        }
        scope
    }

    /// Adds everything in the document.
    pub(super) fn with_document(mut self) -> Self {
        let document = self.table.document();
        self.names.extend(document.tenants.iter().map(|tenant| &tenant.name));
        self.add(&document.trunks, &document.domains, &document.applications);
        self
    }

    fn add(
        &mut self,
        trunks: &'a [TrunkConfig],
        domains: &'a [DomainConfig],
        applications: &'a BTreeMap<Name, ApplicationRoute>,
    ) {
        self.trunks.extend(trunks.iter().map(|trunk| (&trunk.name, trunk)));
        self.domains.extend(domains.iter().map(|domain| (domain.name.as_str(), domain)));
        self.applications.extend(applications.iter().map(|(name, route)| (name, &route.tenant)));
    }

    fn tenants(&self) -> impl Iterator<Item = &TenantConfig> {
        self.names.iter().filter_map(|name| self.table.tenant(name))
    }

    /// Returns the tenants that do not exist in the other scope's table.
    fn only_here(&self, other: &Self) -> Vec<&'a Name> {
        self.names.iter().copied().filter(|name| !other.table.has(name)).collect()
    }

    /// Returns whether a tenant or a trunk of this scope may be gone in `new`. The trunks of an unusable
    /// row are not in the scope.
    pub(crate) fn loses_names(&self, new: &Self) -> bool {
        self.names.iter().any(|name| !new.names.contains(name) || self.table.tenant(name).is_none())
            || self.trunks.keys().any(|name| !new.trunks.contains_key(name))
    }

    /// Describes the destructive effects of the change from `old` to this scope.
    pub(crate) fn effects(
        &self,
        old: &Self,
        context: &PlanContext,
    ) -> Result<Vec<String>, ClusterApiError> {
        let kinds = [
            overridden_rows(old, self),
            changed_domains(old, self, context)?,
            removed_tenants(old, self, context)?,
            reused_tenants(old, self, context)?,
            orphaned_numbers(old, self, &context.state.numbers()),
            changed_roles(old, self),
            unrated_trunks(old, self),
            repriced_tenants(old, self, context)?,
            lifted_limits(old, self),
            lost_recordings(old, self, context)?,
        ];
        Ok(kinds.into_iter().flat_map(bounded).collect())
    }

    /// Rejects the slips that the change from `old` to this scope introduces. Those that are already
    /// stored block no other change.
    pub(crate) fn check_slips(
        &self,
        old: &Self,
        context: &PlanContext,
    ) -> Result<(), ClusterApiError> {
        let numbers = context.state.numbers();
        let slips = |scope: &Self| {
            [foreign_caller_ids(scope, &numbers), prepaid_with_credit(scope)].concat()
        };
        let mut new = slips(self);
        if !new.is_empty() {
            let known = BTreeSet::from_iter(slips(old));
            new.retain(|slip| !known.contains(slip));
        }
        if new.is_empty() { Ok(()) } else { Err(conflict(bounded(new).join("\n"))) }
    }
}

/// Shortens a list of similar lines, of which there may be one for each tenant.
pub(crate) fn bounded(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > MAX_LINES + 1 {
        let more = lines.len() - MAX_LINES;
        lines.truncate(MAX_LINES);
        lines.push(format!("and {more} more of this kind"));
    }
    lines
}

impl PlanContext {
    /// Counts the users of each domain by tenant. It reads all users, or with `only` as many as it takes
    /// to find those of these tenants.
    fn users_by_domain(
        &self,
        only: Option<&BTreeSet<Name>>,
    ) -> Result<BTreeMap<(Name, Name), u64>, ClusterApiError> {
        let mut missing = if only.is_some() { 0 } else { u64::MAX };
        for tenant in only.into_iter().flatten() {
            missing += self.state.keyed::<UserCount>(tenant.as_bytes())?.unwrap_or_default().0;
        }
        let mut counts = BTreeMap::new();
        let mut after = None;
        while missing > 0 {
            let page = self.state.users(after.as_ref(), USERS_PER_READ)?;
            for user in page.users {
                if only.is_none_or(|tenants| tenants.contains(&user.tenant)) {
                    *counts.entry((Name::from(user.aor.domain()), user.tenant)).or_default() += 1;
                    missing = missing.saturating_sub(1);
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(counts)
    }

    /// Describes what is stored under the name of a tenant, and outlasts it.
    fn holdings(&self, tenant: &Name) -> Result<Vec<String>, ClusterApiError> {
        let UserCount(users) = self.state.keyed(tenant.as_bytes())?.unwrap_or_default();
        let account = self.state.limits(|table| table.accounts().get(tenant).cloned())?;
        let balance = account.map_or(Money::ZERO, |account| account.balance());
        let table = self.state.numbers();
        let numbers: u64 = table.of_tenant(tenant).map(|entry| entry.range.count()).sum();
        let held = [
            (users > 0).then(|| counted(users, "user")),
            (numbers > 0).then(|| counted(numbers, "number")),
            (balance != Money::ZERO).then(|| format!("a balance of {balance}")),
        ];
        Ok(held.into_iter().flatten().collect())
    }

    /// Counts the events that wait for a tenant's callbacks, and for the webhooks that it has in `table`.
    fn queued_for(&self, tenant: &Name, table: &TenantTable) -> Result<u64, ClusterApiError> {
        let webhooks = table.row(tenant).into_iter().flat_map(|row| &row.resources.webhooks);
        let webhooks = webhooks.map(|webhook| QueueId::Webhook(webhook.filter.name.clone()));
        let mut count = 0;
        for id in webhooks.chain([QueueId::Callbacks(tenant.clone())]) {
            count += self.state.keyed::<Queue>(&id.key())?.as_ref().map_or(0, queued_events);
        }
        Ok(count)
    }

    /// Counts the events in the queues of each tenant. It reads all queues.
    fn queued_by_tenant(&self) -> Result<BTreeMap<Name, u64>, ClusterApiError> {
        let mut counts = BTreeMap::new();
        for (_, queue) in self.state.scan_keyed::<Queue>(&[], usize::MAX)? {
            if let Some(tenant) = queue.id.tenant() {
                *counts.entry(Name::from(tenant)).or_default() += queued_events(&queue);
            }
        }
        Ok(counts)
    }

    /// Returns whether this node has a CDR of a tenant. [`Scope::warnings`] covers missing CDRs.
    fn has_cdrs(&self, tenant: &Name) -> bool {
        let query = CdrQuery { tenant: Some(tenant.clone()), limit: 1, ..CdrQuery::default() };
        self.state.cdrs(&query).is_ok_and(|page| !page.cdrs.is_empty())
    }
}

fn queued_events(queue: &Queue) -> u64 {
    u64::from(queue.pending.len) + u64::from(queue.dead.len)
}

/// Describes the tenants that move between a row and the document.
fn overridden_rows(old: &Scope<'_>, new: &Scope<'_>) -> Vec<String> {
    let moved = new.names.iter().filter(|name| old.table.stored(name).is_some());
    let describe = |name: &&Name| {
        let by_document = [old, new].map(|scope| scope.table.is_in_document(name));
        match by_document {
            [false, true] => Some(format!(
                "overrides the row of tenant \"{name}\": only its tables in the document apply"
            )),
            [true, false] => Some(format!(
                "keeps tenant \"{name}\" as a row: its overridden row takes effect in place of its \
                 tables in the document"
            )),
            [true, true] | [false, false] => None,
        }
    };
    moved.filter_map(describe).collect()
}

/// Describes the default caller IDs of customers that the number table gives to another tenant.
fn foreign_caller_ids(scope: &Scope<'_>, numbers: &NumberTable) -> Vec<String> {
    let customers = scope.trunks.values().filter(|trunk| trunk.role == TrunkRole::Customer);
    let trunks =
        customers.map(|trunk| ("trunk", &trunk.name, &trunk.tenant, &trunk.policy.inbound));
    let tenants =
        scope.tenants().map(|tenant| ("tenant", &tenant.name, &tenant.name, &tenant.inbound));
    let foreign = trunks.chain(tenants).filter_map(|(kind, name, tenant, rules)| {
        let number = rules.default_caller_id.as_deref()?;
        let translated = rules.translated_caller(number);
        let digits = DialedNumber::new(&translated).international();
        let e164 = digits.map_or_else(|| number.to_owned(), |digits| format!("+{digits}"));
        let owner = numbers.get(e164.parse().ok()?)?.tenant;
        (owner != tenant.as_str()).then(|| {
            format!(
                "{kind} \"{name}\" presents {number} as its `inbound.default_caller_id`, but that \
                 number belongs to tenant \"{owner}\": choose one of its own"
            )
        })
    });
    foreign.collect()
}

/// Describes the tenants that are prepaid and have credit, which cannot both be meant.
fn prepaid_with_credit(scope: &Scope<'_>) -> Vec<String> {
    let has_both =
        |tenant: &&TenantConfig| tenant.is_prepaid && tenant.spend.credit != Some(Money::ZERO);
    let describe = |tenant: &TenantConfig| {
        format!(
            "tenant \"{}\" has both `prepaid = true` and a `credit_limit`: remove one",
            tenant.name
        )
    };
    scope.tenants().filter(has_both).map(describe).collect()
}

/// Describes the trunks whose role changes. Adding or removing `tenant` can do that unnoticed.
fn changed_roles(old: &Scope<'_>, new: &Scope<'_>) -> Vec<String> {
    let changed = new.trunks.iter().filter_map(|(name, trunk)| {
        let was = old.table.trunk(name)?.role;
        let effect = match trunk.role {
            TrunkRole::Customer => "it can call through the carriers of its routes",
            TrunkRole::Carrier => "it reaches only our own numbers, and none of them reaches it",
        };
        let role = trunk.role.as_str();
        (was != trunk.role).then(|| format!("makes trunk \"{name}\" a {role}: {effect}"))
    });
    changed.collect()
}

/// Describes the trunks that move from a tenant with a sell deck to one without.
fn unrated_trunks(old: &Scope<'_>, new: &Scope<'_>) -> Vec<String> {
    let is_rated = |scope: &Scope<'_>, tenant: &Name| {
        scope.table.tenant(tenant).is_some_and(|tenant| tenant.rating.sell_deck.is_some())
    };
    let moved = new.trunks.iter().filter_map(|(name, trunk)| {
        let to = &trunk.tenant;
        let from = &old.table.trunk(name)?.tenant;
        (from != to && is_rated(old, from) && !is_rated(new, to)).then(|| {
            format!(
                "moves trunk \"{name}\" from tenant \"{from}\" to \"{to}\", which has no sell \
                 deck: its calls are no longer priced or bound by spend limits"
            )
        })
    });
    moved.collect()
}

/// Describes the users whose domain is removed, or goes to another tenant without them.
fn changed_domains(
    old: &Scope<'_>,
    new: &Scope<'_>,
    context: &PlanContext,
) -> Result<Vec<String>, ClusterApiError> {
    let owner_of = |name: &str| new.table.domain(name).map(|domain| domain.tenant.clone());
    let changed =
        old.domains.values().filter(|was| owner_of(&was.name).as_ref() != Some(&was.tenant));
    let changed: Vec<&str> = changed.map(|domain| domain.name.as_str()).collect();
    if changed.is_empty() {
        return Ok(Vec::new());
    }
    // The removal of a domain needs confirmation anyway, so for that of a row it is enough to count
    // the row's own users.
    let row_of = |name: &str| old.table.owners(ConfigSection::Domain, name).pop();
    let rows: Option<BTreeSet<Name>> = changed
        .iter()
        .copied()
        .map(|name| row_of(name).filter(|_| owner_of(name).is_none()))
        .collect();
    let users = context.users_by_domain(rows.as_ref())?;
    let describe = |name: &str| {
        let owner = match owner_of(name) {
            // A domain without a tenant is shared.
            Some(tenant) => Some(tenant?),
            None => None,
        };
        let of_domain = users.range((Name::from(name), Name::default())..);
        let of_domain = of_domain.take_while(|(key, _)| key.0.as_str() == name);
        let left = of_domain.filter(|(key, _)| Some(&key.1) != owner.as_ref());
        let count: u64 = left.map(|(_, count)| count).sum();
        let users = counted(count, "user");
        (count > 0).then(|| match owner {
            Some(tenant) => format!(
                "gives domain \"{name}\" to tenant \"{tenant}\", whose prices and limits do not \
                 apply to the {users} in other tenants"
            ),
            None => format!("removes domain \"{name}\": its {users} can no longer register"),
        })
    };
    Ok(changed.into_iter().filter_map(describe).collect())
}

/// Describes what stops working with the tenants that are removed.
fn removed_tenants(
    old: &Scope<'_>,
    new: &Scope<'_>,
    context: &PlanContext,
) -> Result<Vec<String>, ClusterApiError> {
    let mut effects = Vec::new();
    if old.table.tenant("default").is_some() && new.table.tenant("default").is_none() {
        let effect = "resets tenant \"default\", which always exists: its calls continue without its prices and limits";
        effects.push(effect.to_owned());
    }
    for name in old.only_here(new) {
        let calls = context.state.limits(|table| table.calls_of_tenant(name))?;
        if calls > 0 {
            effects.push(format!("ends the active calls of tenant \"{name}\""));
        }
        let held = context.holdings(name)?;
        if !held.is_empty() {
            let held = held.join(", ");
            effects.push(format!("disables what tenant \"{name}\" still has: {held}"));
        }
        let tokens = context.state.tokens_of(Some(name))?.len();
        if tokens > 0 {
            let revoked = counted(tokens, "token");
            effects.push(format!(
                "revokes {revoked} of tenant \"{name}\", which a rollback does not restore"
            ));
        }
        if context.state.keyed::<AuthToken>(name.as_bytes())?.is_some() {
            effects.push(format!(
                "deletes the auth token of tenant \"{name}\", which a rollback does not restore"
            ));
        }
    }
    Ok(effects)
}

/// Describes what the tenants that are added take over from removed ones with the same names.
fn reused_tenants(
    old: &Scope<'_>,
    new: &Scope<'_>,
    context: &PlanContext,
) -> Result<Vec<String>, ClusterApiError> {
    let mut effects = Vec::new();
    let mut all_queued: Option<BTreeMap<Name, u64>> = None;
    for name in new.only_here(old) {
        let mut held = context.holdings(name)?;
        held.extend(context.has_cdrs(name).then(|| "CDRs".to_owned()));
        // The names of removed tenants are not recorded, so any new name may be in the missing CDRs.
        if !context.state.cdr_gaps().is_empty() {
            effects.push(format!(
                "shows tenant \"{name}\" the CDRs of any removed tenant of that name, which cannot be \
                 ruled out while some CDRs are not yet loaded or fetched"
            ));
        }
        let customer = Customer::of_tenant(name);
        let is_suspended = context.state.limits(|table| {
            table.suspension(&customer).is_some() || table.suspended_users(name) > 0
        })?;
        held.extend(is_suspended.then(|| "a suspension".to_owned()));
        // A webhook that is added later gets its old queue too. Finding those reads all queues, which an
        // ordinary sign-up must not do.
        if !held.is_empty() && all_queued.is_none() {
            all_queued = Some(context.queued_by_tenant()?);
        }
        let queued = match &all_queued {
            Some(counts) => counts.get(name).copied().unwrap_or(0),
            None => context.queued_for(name, new.table)?,
        };
        held.extend((queued > 0).then(|| {
            format!("{} for its webhooks or callbacks", counted(queued, "undelivered event"))
        }));
        if !held.is_empty() {
            let held = held.join(", ");
            effects.push(format!(
                "gives tenant \"{name}\" what a removed tenant of that name has left: {held}"
            ));
        }
    }
    Ok(effects)
}

/// Describes the numbers that lose a trunk or an application. A renamed one counts, because numbers
/// refer to its name.
fn orphaned_numbers(old: &Scope<'_>, new: &Scope<'_>, numbers: &NumberTable) -> Vec<String> {
    let trunks = old
        .trunks
        .values()
        .filter(|was| new.table.trunk(&was.name).is_none_or(|trunk| trunk.tenant != was.tenant));
    let trunks = trunks.map(|trunk| {
        ("trunk", &trunk.name, &trunk.tenant, NumberTarget::Trunk(trunk.name.as_str().into()))
    });
    let applications = old.applications.iter().copied().filter(|(name, tenant)| {
        new.table.application(tenant, name).is_none_or(|route| route.tenant != **tenant)
    });
    let applications = applications.map(|(name, tenant)| {
        ("application", name, tenant, NumberTarget::Application(name.as_str().into()))
    });
    let lost = trunks.chain(applications).filter_map(|(kind, name, tenant, target)| {
        let entries = numbers.of_tenant(tenant).filter(|entry| entry.targets.contains(&target));
        let count: u64 = entries.map(|entry| entry.range.count()).sum();
        (count > 0).then(|| {
            format!(
                "takes {kind} \"{name}\" from tenant \"{tenant}\": calls to its {} fail unless \
                 they have another target",
                counted(count, "number")
            )
        })
    });
    lost.collect()
}

/// Describes the tenants that lose a deck or many prefixes of their sell deck, or change currency.
fn repriced_tenants(
    old: &Scope<'_>,
    new: &Scope<'_>,
    context: &PlanContext,
) -> Result<Vec<String>, ClusterApiError> {
    let mut effects = Vec::new();
    let before = old.table.document();
    let after = new.table.document();
    // A profile switches thousands of tenants between the same two decks.
    let mut compared = BTreeMap::new();
    for tenant in old.tenants().filter(|tenant| new.table.has(&tenant.name)) {
        let name = &tenant.name;
        let Some(rating) = new.table.tenant(name).map(|tenant| &tenant.rating) else { continue };
        if tenant.rating.inbound_deck.is_some() && rating.inbound_deck.is_none() {
            effects.push(format!(
                "removes the inbound deck of tenant \"{name}\": calls to its numbers are free"
            ));
        }
        let currencies = before.billed_in(&tenant.rating).zip(after.billed_in(rating));
        effects.extend(currencies.filter(|(was, is)| was != is).map(|(was, is)| {
            format!("bills tenant \"{name}\" in {is} instead of {was}, and converts no amounts")
        }));
        let Some(was) = before.sell_deck(&tenant.rating) else { continue };
        let Some(is) = after.sell_deck(rating) else {
            effects.push(format!(
                "removes the sell deck of tenant \"{name}\": its calls have no price"
            ));
            continue;
        };
        let deck = &is.name;
        let switch = (&was.name, deck);
        if was.name != *deck && !compared.contains_key(&switch) {
            compared.insert(switch, lost_prefixes(was.rates, is.rates, context)?);
        }
        if let Some(Some(lost)) = compared.get(&switch) {
            effects
                .push(format!("switches tenant \"{name}\" to deck \"{deck}\", which lacks {lost}"));
        }
    }
    Ok(effects)
}

/// Describes the recordings that are deleted with their tenant or by a shorter retention, or that are
/// left behind in a bucket.
fn lost_recordings(
    old: &Scope<'_>,
    new: &Scope<'_>,
    context: &PlanContext,
) -> Result<Vec<String>, ClusterApiError> {
    let mut effects = Vec::new();
    if context.state.scan_keyed::<RecordingUsage>(&[], 1)?.is_empty() {
        return Ok(effects);
    }
    let configs = [old, new].map(|scope| &scope.table.document().recording);
    let [was, is] = configs.map(|config| {
        let address = &config.bucket.as_ref()?.address;
        Some((address.bucket.as_str(), address.prefix.as_str()))
    });
    if let Some((bucket, prefix)) = was.filter(|_| was != is) {
        effects.push(format!("no longer plays or deletes the recordings in {bucket}/{prefix}"));
    }
    let shortened = |whose: &str, [was, is]: [Duration; 2]| {
        let [from, to] = [was, is].map(|kept| counted(kept.as_secs() / 86_400, "day"));
        (is < was).then(|| {
            format!(
                "shortens the recording retention of {whose} from {from} to {to}, and permanently \
                 deletes older recordings at once"
            )
        })
    };
    let common =
        configs.map(|config| config.policy.retention.unwrap_or(RecordingPolicy::RETENTION));
    effects.extend(shortened("all tenants without their own", common));
    for name in old.names.union(&new.names).copied() {
        let [was, is] = [old, new].map(|scope| scope.table.tenant(name)?.recording.retention);
        let effect = if !new.table.has(name) {
            Some(format!("permanently deletes the recordings of tenant \"{name}\""))
        } else if was == is {
            None
        } else {
            let kept = [was.unwrap_or(common[0]), is.unwrap_or(common[1])];
            shortened(&format!("tenant \"{name}\""), kept)
        };
        if effect.is_some() && context.state.recording_usage(name)?.bytes > 0 {
            effects.extend(effect);
        }
    }
    Ok(effects)
}

/// Describes the tenants and trunks that stay, but lose a limit on their calls or spending.
fn lifted_limits(old: &Scope<'_>, new: &Scope<'_>) -> Vec<String> {
    const LIMITS: [&str; 4] = ["CPS", "concurrent call", "credit", "daily spend"];
    let are_set = |calls: Capacity, spend: SpendLimits| {
        [
            calls.cps.is_some(),
            calls.channels.is_some(),
            spend.credit.is_some(),
            spend.daily.is_some(),
        ]
    };
    let of_tenant = |tenant: &TenantConfig| are_set(tenant.capacity, tenant.spend);
    let of_trunk = |trunk: &TrunkConfig| are_set(trunk.capacity, SpendLimits::default());
    let tenants = old.tenants().filter_map(|was| {
        Some(("tenant", &was.name, of_tenant(was), of_tenant(new.table.tenant(&was.name)?)))
    });
    let trunks = old.trunks.values().filter_map(|was| {
        Some(("trunk", &was.name, of_trunk(was), of_trunk(new.table.trunk(&was.name)?)))
    });
    let mut effects = Vec::new();
    for (kind, name, before, after) in tenants.chain(trunks) {
        for ((limit, was_set), is_set) in LIMITS.into_iter().zip(before).zip(after) {
            if was_set && !is_set {
                effects.push(format!("removes the {limit} limit of {kind} \"{name}\""));
            }
        }
    }
    effects
}

/// The number of lines that describe one kind of effect.
const MAX_LINES: usize = 20;

const USERS_PER_READ: usize = 1_000;
