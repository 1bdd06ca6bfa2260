//! The plan that every configuration change goes through, whichever command, endpoint or timer
//! requested it. The checks look at the difference between the two versions, never at the request.
//!
//! Invariant: at most one version awaits confirmation, and only its confirmation or its revert can
//! follow it. A revert therefore undoes exactly one change.
//!
//! Invariant: apart from a revert, a plan with destructive effects yields a new version only if the
//! caller has confirmed them.

mod rows;
mod tenant_effects;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{ReroutedView, Right};
use holdline_config::{
    Config, ConfigError, ConfigHistory, ConfigPlan, ConfigSection, DeckConfig, NameKind, NewConfig,
    PlanError, SecretCipher, SharedConfig, TenantTable,
};
use holdline_deck::{Jurisdiction, RateTable};
use holdline_model::access::{AccessRole, ApiToken};
use holdline_model::audio::Sound;
use holdline_model::deck::RatesId;
use holdline_model::limits::RETENTION_GRACE_MS;
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{CdrCutoff, Millis, Name, NodeId, SetConfig, counted};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_storage::StateReader;

pub(crate) use self::rows::{Tables, changed_rows, conflict};
pub(crate) use self::tenant_effects::{Scope, bounded};
use crate::error::ClusterApiError;

/// The state outside the document that a plan is checked against. The methods may block.
pub(crate) struct PlanContext {
    pub(crate) config: Arc<Config>,
    pub(crate) state: StateReader,
    /// This node's view of the document and the rows.
    pub(crate) active: Arc<ActiveConfig>,
    /// The cluster clock, from which the age of a CDR is measured.
    now: Millis,
    utc: Millis,
}

impl PlanContext {
    pub(crate) fn new(
        config: &Arc<Config>,
        state: &StateReader,
        clock: &Clock,
        active: Arc<ActiveConfig>,
    ) -> Self {
        let config = Arc::clone(config);
        Self { config, state: state.clone(), active, now: clock.now(), utc: clock.utc() }
    }

    /// Returns the retained versions of the document.
    pub(crate) fn history(&self) -> ConfigHistory {
        let tenants = Some(self.active.tenants.clone());
        ConfigHistory { tenants, ..ConfigHistory::read(&self.config, &self.state) }
    }

    /// Returns the rows, with those of `tenants` as the active document defines them. The background
    /// merge may not have reached them, and a limit that it is about to add could be removed unnoticed.
    pub(crate) fn merged_rows(&self, tenants: &[Name]) -> TenantTable {
        let active = &self.active;
        let mut table = active.tenants.clone();
        if !active.is_settled {
            let cipher = SecretCipher::new(&self.config.cluster.key);
            for row in tenants.iter().filter_map(|tenant| active.tenants.row(tenant)) {
                table.put(Arc::new(row.reload(&cipher, &active.shared)));
            }
        }
        table
    }

    /// Checks a new version against the rows, and returns both under it, with the names of the rows
    /// whose meaning may differ. The rows up to the revision `checked` are known to be valid.
    pub(crate) fn with_rows(
        &self,
        plan: &mut ConfigPlan,
        checked: Option<u64>,
    ) -> Result<(Tables, Vec<Name>), ClusterApiError> {
        let cipher = SecretCipher::new(&self.config.cluster.key);
        let document = Arc::new(plan.shared.clone());
        let (tables, touched) = Tables::of(&self.active).merged(document, &cipher, checked)?;
        tables.check_probes(&self.active, &touched)?;
        check_names(plan, &tables, self)?;
        plan.command.tenant_revision = Some(self.active.revision);
        Ok((tables, touched))
    }

    /// Checks a plan against the rows that have changed since it was made.
    pub(crate) fn recheck(&self, plan: &mut ConfigPlan) -> Result<(), ClusterApiError> {
        self.with_rows(plan, plan.command.tenant_revision).map(drop)
    }

    /// Returns the warnings that the active version already has.
    fn active_warnings(&self, history: &ConfigHistory) -> BTreeSet<String> {
        let unchanged = history.plan(&NewConfig::Version(history.current()), self.now);
        let Ok(ConfigPlan { shared, warnings, .. }) = unchanged else { return BTreeSet::new() };
        let mut defined = self.active.tenants.defined_names();
        defined.pops = self.pops();
        let of_names = defined.describe(shared.unknown_names(&defined).iter());
        warnings.into_iter().chain(of_names).chain(self.missing_prompts(&shared)).collect()
    }

    /// Returns the next step for each deck that a change adds, and that prices nothing yet.
    fn newly_idle_decks(&self, plan: &ConfigPlan) -> Vec<String> {
        let known = &self.active.shared.decks;
        let added = plan
            .shared
            .idle_decks
            .iter()
            .filter(|name| known.iter().all(|deck| deck.name != **name));
        let describe = |name| {
            format!(
                "deck \"{name}\" prices nothing yet: set its `trunks` (--trunk) or `inbound_trunks`, or make it a tenant's `sell_deck` or `inbound_deck`"
            )
        };
        added.map(describe).collect()
    }

    /// Returns a warning for each prompt that the document's announcements name, but that does not exist.
    fn missing_prompts(&self, shared: &holdline_config::SharedConfig) -> Vec<String> {
        let operator = Name::from(DEFAULT_TENANT);
        let lacks =
            |tenant: &Name, name: &Name| matches!(self.state.prompt(tenant, name), Ok(None));
        let tenants = shared.tenants.iter();
        let tables = tenants.map(|own| (&own.name, &own.announcements, &own.recording));
        let common = (&operator, &shared.announcements, &shared.recording.policy);
        let mut warnings = BTreeSet::new();
        for (tenant, table, recording) in tables.chain([common]) {
            for sound in table.sounds.values().chain(&recording.announcement) {
                if let Some(Sound::Prompt(name)) = sound
                    && lacks(tenant, name)
                    && lacks(&operator, name)
                {
                    warnings.insert(format!(
                        "an announcement names prompt:{name}, which the tenant {tenant} does not have; \
                         upload it"
                    ));
                }
            }
        }
        warnings.into_iter().collect()
    }

    /// Returns the PoPs of all nodes.
    fn pops(&self) -> BTreeSet<Name> {
        let configured = self.config.cluster.members.iter().map(|member| member.pop.clone());
        self.state.nodes().into_iter().map(|node| node.pop).chain(configured).collect()
    }

    /// Returns a rate table.
    fn rates(&self, id: RatesId) -> Result<Arc<RateTable>, ClusterApiError> {
        Ok(self.active.rates.table(id)?)
    }

    /// Counts the CDRs that are older than `age_ms`. It reads at most `limit` of them.
    fn cdrs_older_than(&self, age_ms: u64, limit: usize) -> Result<usize, ClusterApiError> {
        let cutoff = CdrCutoff::Expired(Millis(self.now.0.saturating_sub(age_ms)));
        let records = self.state.oldest_cdrs(cutoff, None, limit, true)?.records;
        Ok(usize::try_from(records).unwrap_or(usize::MAX))
    }
}

/// A requested configuration change.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigChange {
    /// The new configuration.
    pub to: NewConfig,
    /// Reject the change unless this is the active version.
    pub expected: Option<u64>,
    /// The name of the requesting token.
    pub author: String,
    /// The author's role, which must permit a change to every section that differs.
    pub role: AccessRole,
    /// The author's comment for the history.
    pub comment: String,
    /// Roll the change back unless it is confirmed within this time.
    pub confirm_within: Option<Duration>,
    /// Only plan the change.
    pub dry_run: bool,
    /// Whether the author has confirmed the change's destructive effects.
    pub yes: bool,
    /// The client's address. Locking it out is destructive, unless the change rolls back
    /// automatically.
    pub source: Option<IpAddr>,
}

/// The result of a configuration change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigOutcome {
    /// The version that is now active.
    pub version: u64,
    /// What the change does, one item per line.
    pub changes: Vec<String>,
    /// The destructive effects, which need confirmation.
    pub effects: Vec<String>,
    /// Settings that are valid but probably unintended. A partial change has only the new ones.
    pub warnings: Vec<String>,
    /// For an import of rows, how its file was read.
    pub understood: Vec<String>,
    /// For a bulk change of rows, the names of all tenants by what becomes of them, such as `added`.
    pub tenants: BTreeMap<&'static str, Vec<Name>>,
    /// The deadline for confirming the version, if it needs confirmation.
    pub confirm_by: Option<Millis>,
    /// The log index of the change; `None` if nothing was committed.
    pub index: Option<u64>,
    /// Members that have not yet reported the new version as active.
    pub nodes_behind: Vec<NodeId>,
    /// For a dry run, how the last hour's calls would have been routed differently.
    pub rerouted: Option<ReroutedView>,
}

impl ConfigChange {
    /// Returns an unconditional change by an admin, who has confirmed nothing.
    #[must_use]
    pub const fn new(to: NewConfig) -> Self {
        Self {
            to,
            expected: None,
            author: String::new(),
            role: AccessRole::Admin,
            comment: String::new(),
            confirm_within: None,
            dry_run: false,
            yes: false,
            source: None,
        }
    }

    /// Returns the command that reverts the active version, if it was not confirmed in time.
    ///
    /// # Errors
    /// The previous version cannot be decrypted or parsed.
    pub(crate) fn overdue_revert(
        context: &PlanContext,
    ) -> Result<Option<SetConfig>, ClusterApiError> {
        let history = context.history();
        let now = context.now;
        let overdue =
            history.unconfirmed().filter(|config| config.confirm_by.is_some_and(|by| now >= by));
        let Some(version) = overdue.map(|config| config.version) else { return Ok(None) };
        let change = Self {
            author: ApiToken::CLUSTER.to_owned(),
            comment: format!("version {version} was not confirmed"),
            ..Self::new(NewConfig::Version(version - 1))
        };
        Ok(Some(change.plan(&history, context)?.1.command))
    }

    fn is_revert(&self, history: &ConfigHistory) -> bool {
        history.unconfirmed().is_some()
            && self.to == NewConfig::Version(history.current() - 1)
            && self.confirm_within.is_none()
    }

    /// Returns whether planning may parse so many rows that it would take the processor from calls. A
    /// revert parses none, and must not wait.
    pub(crate) fn is_heavy(&self, history: &ConfigHistory, rows: usize) -> bool {
        let is_wide = match &self.to {
            NewConfig::Edited(edit) => {
                matches!(edit.section, ConfigSection::Profile | ConfigSection::Deck)
            }
            other => !other.is_partial(),
        };
        is_wide && rows > MAX_ROWS_AT_NORMAL_PRIORITY && !self.is_revert(history)
    }

    /// Plans the change. If the outcome has a new version, the caller must commit the plan's
    /// command.
    ///
    /// # Errors
    /// Fails if the change was made for another version, is invalid, exceeds the author's rights,
    /// follows an unconfirmed version, or is destructive and not confirmed.
    pub(crate) fn plan(
        self,
        history: &ConfigHistory,
        context: &PlanContext,
    ) -> Result<(ConfigOutcome, ConfigPlan), ClusterApiError> {
        let at = context.now;
        let current = history.current();
        self.expected.map_or(Ok(()), |expected| check_version(history, expected))?;
        let mut plan = history.plan(&self.to, at)?;
        check_rights(self.role, &plan.sections)?;
        if self.confirm_within.is_some() && current == 0 {
            return Err(PlanError::NotConfigured.into());
        }
        let unconfirmed = history.unconfirmed();
        let is_revert = self.is_revert(history);
        // The text is compared, so that an edit to a comment also creates a version.
        let is_new = is_revert || plan.command.config.text != history.text(current)?;
        let mut effects = Vec::new();
        // The timer would revert without asking, so nothing may prevent a revert.
        if is_new && !is_revert {
            if let Some(config) = unconfirmed {
                let author = config.author.clone();
                return Err(ClusterApiError::AwaitingConfirmation { version: current, author });
            }
            effects = self.effects(history, &mut plan, context)?;
        }
        if !effects.is_empty() && !self.dry_run && !self.yes {
            return Err(ClusterApiError::ConfirmationRequired { effects, version: Some(current) });
        }
        let mut version = current;
        let mut confirm_by = unconfirmed.and_then(|config| config.confirm_by);
        if is_new && !self.dry_run {
            let new = &mut plan.command.config;
            version = new.version;
            confirm_by = self.confirm_within.map(|within| at + within);
            new.author = self.author;
            new.comment = self.comment;
            new.confirm_by = confirm_by;
        }
        plan.command.if_unconfirmed = is_revert;
        let changes = std::mem::take(&mut plan.changes);
        let mut warnings = std::mem::take(&mut plan.warnings);
        if self.to.is_partial() && current > 0 && !warnings.is_empty() {
            let known = context.active_warnings(history);
            warnings.retain(|warning| !known.contains(warning));
        }
        warnings.extend(context.newly_idle_decks(&plan));
        let outcome = ConfigOutcome {
            version,
            changes,
            effects,
            warnings,
            confirm_by,
            ..ConfigOutcome::default()
        };
        Ok((outcome, plan))
    }

    /// Checks the names that the new version refers to, and returns its destructive effects.
    fn effects(
        &self,
        history: &ConfigHistory,
        plan: &mut ConfigPlan,
        context: &PlanContext,
    ) -> Result<Vec<String>, ClusterApiError> {
        let mut effects = plan.removals.clone();
        let (tables, touched) = context.with_rows(plan, None)?;
        let before = context.merged_rows(&touched);
        let old = Scope::of_rows(&before, &touched).with_document();
        let new = Scope::of_rows(&tables.tenants, &touched).with_document();
        new.check_slips(&old, context)?;
        plan.warnings.extend(context.missing_prompts(&plan.shared));
        if let Some(active) = &plan.active {
            if !plan.warnings.is_empty() {
                let known = context.active_warnings(history);
                effects.extend(
                    plan.warnings.extract_if(.., |warning| !known.contains(warning)).map(doubted),
                );
            }
            effects.extend(new.effects(&old, context)?);
            effects.extend(removed_prefixes(active, &plan.shared, context)?);
            effects.extend(restricted_trunks(active, &plan.shared, context)?);
            effects.extend(changed_country(active, &plan.shared));
            effects.extend(lost_emergency_routes(active, &plan.shared));
            effects.extend(narrowed_sinks(active, &plan.shared));
            effects.extend(shorter_trace_retention(active, &plan.shared));
        }
        if history.current() > 0 {
            effects.extend(shorter_retention(plan, context)?);
        }
        effects.extend(new_emergency_wildcards(plan));
        let lockouts = self.source.map(|source| plan.lockouts(source, &context.config.node.pop));
        let lockouts = lockouts.into_iter().flatten().map(|how| format!("locks you out: {how}"));
        if self.confirm_within.is_some() {
            plan.warnings.extend(lockouts.map(|effect| format!("this change {effect}")));
            return Ok(effects);
        }
        effects.extend(lockouts);
        let restored =
            history.versions.iter().find(|config| self.to == NewConfig::Version(config.version));
        // Version 1 has no predecessor to return to, so it never awaits confirmation.
        if let Some(config) =
            restored.filter(|config| config.confirm_by.is_some() && config.version > 1)
        {
            let version = config.version;
            effects.push(format!("makes version {version} permanent, which was never confirmed"));
        }
        Ok(effects)
    }
}

/// Checks that `version` is active, and that `role` could have made its changes. Confirming a
/// version makes them permanent.
///
/// # Errors
/// Another version is active, the change has been rolled back, or the role lacks a right.
pub(crate) fn check_confirmation(
    history: &ConfigHistory,
    version: u64,
    role: AccessRole,
) -> Result<(), ClusterApiError> {
    check_version(history, version)?;
    // A version keeps its deadline unless it is confirmed, and only a revert can follow it then.
    let reverted =
        history.versions.iter().find(|config| config.version + 1 == version && config.version > 1);
    match (history.unconfirmed(), reverted.filter(|config| config.confirm_by.is_some())) {
        (Some(_), _) if role != AccessRole::Admin => {
            check_rights(role, &history.changed_sections(version - 1, version)?)
        }
        (None, Some(reverted)) => Err(ClusterApiError::RolledBack(reverted.version)),
        _ => Ok(()),
    }
}

fn check_version(history: &ConfigHistory, expected: u64) -> Result<(), ClusterApiError> {
    let current = history.current();
    if expected == current {
        return Ok(());
    }
    let since = history.diff(expected, current).unwrap_or_default();
    Err(ClusterApiError::ConfigChanged { expected, current, since })
}

pub(crate) fn check_rights(
    role: AccessRole,
    sections: &BTreeSet<String>,
) -> Result<(), ClusterApiError> {
    match sections.iter().find(|section| !Right::of_section(section).allows(role, None)) {
        Some(section) => Err(ClusterApiError::SectionForbidden { section: section.clone(), role }),
        None => Ok(()),
    }
}

/// Describes the change or removal of the cluster's country.
fn changed_country(old: &SharedConfig, new: &SharedConfig) -> Option<String> {
    let was = old.country.filter(|_| old.country != new.country)?.region;
    Some(format!("stops reading numbers and emergency numbers as they are dialed in {was}"))
}

/// Describes the emergency numbers that had a route, and have none in the new version.
fn lost_emergency_routes(old: &SharedConfig, new: &SharedConfig) -> Option<String> {
    let mut lost = new.unrouted_emergency_numbers();
    lost.retain(|number| old.routes_emergency(number));
    let numbers = Vec::from_iter(lost).join(", ");
    (!numbers.is_empty()).then(|| format!("leaves emergency calls to {numbers} without a route"))
}

/// Describes the wildcards that the plan adds to the emergency numbers of an active version.
fn new_emergency_wildcards(plan: &ConfigPlan) -> Vec<String> {
    let Some(active) = &plan.active else { return Vec::new() };
    let old = &active.quotas.limits.emergency;
    let added = plan.command.limits.emergency.iter().filter(|number| !old.contains(*number));
    let describe = |prefix: &str| {
        format!(
            "exempts calls to all numbers that start with {prefix} from barring, limits, trunk \
             roles and caller ID screening, as emergency calls"
        )
    };
    added.filter_map(|number| number.strip_suffix('*')).map(describe).collect()
}

/// Rejects references to names that do not exist.
fn check_names(
    plan: &mut ConfigPlan,
    tables: &Tables,
    context: &PlanContext,
) -> Result<(), ClusterApiError> {
    let old = plan.active.as_ref();
    let mut defined = tables.tenants.defined_names();
    defined.pops = context.pops();
    let was_unknown = old.map(|old| old.unknown_names(&defined)).unwrap_or_default();
    let unknown = plan.shared.unknown_names(&defined);
    let (warned, rejected): (Vec<_>, Vec<_>) =
        unknown.iter().partition(|unknown| match unknown.kind {
            // Version 1 may be committed before all nodes have announced their PoPs, and the PoP of
            // a removed node blocks no other change.
            NameKind::Pop => old.is_none() || was_unknown.contains(*unknown),
            NameKind::CdrTenant => was_unknown.contains(*unknown),
            NameKind::Trunk | NameKind::Tenant | NameKind::Operation => false,
        });
    if !rejected.is_empty() {
        return Err(PlanError::from(ConfigError::UnknownNames(defined.describe(rejected))).into());
    }
    plan.warnings.extend(defined.describe(warned));
    Ok(())
}

/// Describes the decks that lose more prefixes than a carrier's routine update removes, or whose prices jump.
fn removed_prefixes(
    old: &SharedConfig,
    new: &SharedConfig,
    context: &PlanContext,
) -> Result<Vec<String>, ClusterApiError> {
    let mut effects = Vec::new();
    for was in &old.decks {
        let is = new.decks.iter().find(|deck| deck.name == was.name);
        let (lost, tenfold) = compared(was.rates, is.and_then(|deck| deck.rates), context)?;
        effects.extend(lost.map(|lost| format!("removes {lost} from deck \"{}\"", was.name)));
        // A markup follows its base, which is named.
        let tenfold = if was.base.is_some() { special_jumps(was, is, context) } else { tenfold };
        effects.extend((tenfold > 0).then(|| {
            format!(
                "changes the price of {} in deck \"{}\" tenfold or more",
                counted(tenfold, "prefix"),
                was.name
            )
        }));
    }
    Ok(effects)
}

/// Counts the new special prices that are ten times the price that they replace, or a tenth of it.
fn special_jumps(was: &DeckConfig, is: Option<&DeckConfig>, context: &PlanContext) -> usize {
    let (old, new) = (was.special_prices(), is.map_or_default(DeckConfig::special_prices));
    let Some(id) = was.rates.filter(|_| old != new) else { return 0 };
    // An unreadable table must not prevent its replacement.
    let Ok(table) = context.active.rates.marked_up(id, &was.markups) else { return 0 };
    let prices = new.iter().filter_map(|(prefix, price)| {
        let usual = table.lookup(*prefix, context.utc)?.tariff.rate(Jurisdiction::Indeterminate);
        Some((usual.0, price.per_minute?.0))
    });
    prices.filter(|&(was, is)| was > 0 && was.max(is) / 10 >= was.min(is)).count()
}

/// Describes the trunks that lose destinations because they get their first deck, or another one.
fn restricted_trunks(
    old: &SharedConfig,
    new: &SharedConfig,
    context: &PlanContext,
) -> Result<Vec<String>, ClusterApiError> {
    let mut effects = Vec::new();
    let now = context.utc;
    for deck in &new.decks {
        let (name, Some(rates)) = (&deck.name, deck.rates) else { continue };
        for trunk in &deck.trunks {
            match old
                .decks
                .iter()
                .find(|previous| previous.rates.is_some() && previous.trunks.contains(trunk))
            {
                Some(was) if was.name == *name => {}
                Some(was) => {
                    let lost = lost_prefixes(was.rates, deck.rates, context)?;
                    effects.extend(lost.map(|lost| {
                        format!("switches trunk \"{trunk}\" to deck \"{name}\", which lacks {lost}")
                    }));
                }
                None if is_routed(old, trunk) => {
                    let count = context.rates(rates)?.priced_prefixes(now);
                    effects.push(format!(
                        "restricts trunk \"{trunk}\", which a route uses, to the {} \
                         of deck \"{name}\"",
                        counted(count, "prefix")
                    ));
                }
                None => {}
            }
        }
    }
    Ok(effects)
}

/// Describes the sinks whose new filter may reject a CDR that the old one accepts. The cursor then
/// passes that CDR, and a rollback does not move it back.
fn narrowed_sinks(old: &SharedConfig, new: &SharedConfig) -> Vec<String> {
    /// An empty list allows everything.
    fn narrows<T: PartialEq>(old: &[T], new: &[T]) -> bool {
        !new.is_empty() && (old.is_empty() || old.iter().any(|element| !new.contains(element)))
    }
    let narrowed = new.sinks.iter().filter_map(|sink| {
        let name = &sink.name;
        let is = &sink.filter;
        let was = &old.sinks.iter().find(|previous| previous.name == *name)?.filter;
        let is_narrower = narrows(&was.tenants, &is.tenants)
            || narrows(&was.trunks, &is.trunks)
            || narrows(&was.callers, &is.callers)
            || narrows(&was.callees, &is.callees)
            || is.exclude_tenants.iter().any(|tenant| !was.exclude_tenants.contains(tenant))
            || (is.answered_only && !was.answered_only);
        is_narrower.then(|| {
            format!(
                "makes sink \"{name}\" skip the CDRs that its new filter excludes, including \
                 undelivered ones"
            )
        })
    });
    narrowed.collect()
}

fn shorter_trace_retention(old: &SharedConfig, new: &SharedConfig) -> Option<String> {
    (new.trace.keep < old.trace.keep).then(|| {
        let [old, new] = [old, new]
            .map(|config| holdline_config::format_retention(Millis::from(config.trace.keep).0));
        format!(
            "shortens the trace retention from {old} to {new}, and deletes older traces at once"
        )
    })
}

fn is_routed(config: &SharedConfig, trunk: &Name) -> bool {
    let groups = config
        .groups
        .iter()
        .filter(|group| group.members.iter().any(|member| member.trunk == *trunk));
    let groups: BTreeSet<&Name> = groups.map(|group| &group.name).collect();
    config.routes.iter().any(|route| {
        route.trunks.contains(trunk)
            || route.group.as_ref().is_some_and(|group| groups.contains(group))
    })
}

/// Returns "N of M prefixes" if replacing the rates removes more than a routine update does.
fn lost_prefixes(
    old: Option<RatesId>,
    new: Option<RatesId>,
    context: &PlanContext,
) -> Result<Option<String>, ClusterApiError> {
    Ok(compared(old, new, context)?.0)
}

/// Like [`lost_prefixes`], and also returns the number of prefixes whose price changes tenfold.
fn compared(
    old: Option<RatesId>,
    new: Option<RatesId>,
    context: &PlanContext,
) -> Result<(Option<String>, usize), ClusterApiError> {
    // An unreadable table must not prevent its replacement.
    let known = old.filter(|_| old != new).and_then(|id| Some((id, context.rates(id).ok()?)));
    let Some((id, whole)) = known else { return Ok((None, 0)) };
    let after = new.map(|id| context.rates(id)).transpose()?.unwrap_or_default();
    let parts = whole.differing_parts(id, &after);
    let [before, after] = parts.as_ref().map_or([&*whole, &*after], <[_; 2]>::each_ref);
    let soon = context.utc + EXPIRES_SOON;
    // A comparison reads every row, so it is repeated only if its result can differ.
    let is_constant = before.is_constant(context.utc, soon) && after.is_constant(context.utc, soon);
    let now = before.changes(after, context.utc);
    let removed =
        now.removed.max(if is_constant { 0 } else { before.changes(after, soon).removed });
    let all = if removed > 0 { whole.priced_prefixes(context.utc) } else { 0 };
    let is_routine = removed * 100 <= all * ROUTINE_REMOVAL_PERCENT;
    Ok(((!is_routine).then(|| format!("{removed} of {all} prefixes")), now.tenfold))
}

fn shorter_retention(
    plan: &ConfigPlan,
    context: &PlanContext,
) -> Result<Option<String>, ClusterApiError> {
    // 0 means "forever". The same is assumed of an active version that cannot be parsed.
    let old_ms = plan.active.as_ref().map_or(0, |active| active.quotas.cdr_keep_ms);
    let new_ms = plan.command.cdr_keep_ms;
    if new_ms == 0 || (old_ms != 0 && new_ms >= old_ms) {
        return Ok(None);
    }
    let [old, new] = [old_ms, new_ms].map(|ms| match ms {
        0 => "forever".to_owned(),
        ms => holdline_config::format_retention(ms),
    });
    // The CDRs keep aging during the grace period.
    let age_ms = new_ms.saturating_sub(RETENTION_GRACE_MS);
    let count = context.cdrs_older_than(age_ms, MAX_COUNTED_CDRS)?;
    let about = if count < MAX_COUNTED_CDRS { "about" } else { "at least" };
    Ok(Some(format!(
        "shortens the CDR retention from {old} to {new}: {about} {} will be older than \
         that after a grace period of 24 hours, and are then deleted permanently",
        counted(count, "CDR")
    )))
}

/// The share of a deck's prefixes that an update may remove without confirmation. Carriers retire a
/// few with most updates, and a confirmation that every import needs protects nothing.
const ROUTINE_REMOVAL_PERCENT: usize = 5;

/// Parsing this many rows takes a fraction of a second.
const MAX_ROWS_AT_NORMAL_PRIORITY: usize = 1_000;

/// A rate that an update lets expire within this time counts as removed.
const EXPIRES_SOON: Duration = Duration::from_secs(24 * 3_600);

/// Counting reads each CDR, so it stops here to keep a plan fast.
const MAX_COUNTED_CDRS: usize = 250_000;

/// Turns what is valid, but probably not meant, into an effect that needs confirmation.
pub(crate) fn doubted(warning: String) -> String {
    format!("looks like a slip: {warning}")
}
