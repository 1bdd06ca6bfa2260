//! Call admission. All limits are checked first; tokens are taken only if every check passes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdline_model::limit::{
    Customer, Demand, LimitPermit, LimitReason, LimitRejection, LimitRequest, LimitVerdict,
    Operation, Tokens,
};
use holdline_model::{
    Admit, CallId, CallRecord, Charge, LegId, Millis, Money, Name, NodeId, Rate, Target,
};

use super::LimitTable;
use crate::bucket::{Bucket, BucketShape};
use crate::change::LimitRecord;
use crate::payer::Payer;
use crate::per_key::{BucketKey, value_of};
use crate::plan::{LimitPlan, Penalty, TENANT_CPS, TRUNK_CPS, truncate};
use crate::rejections::InviteDigest;
use crate::tree::{MAX_RETRY_AFTER_MS, TokenSources};

/// The attributes of a new call that the limits match on.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionRequest<'a> {
    tenant: &'a Name,
    trunk: &'a Name,
    source: IpAddr,
    demand: &'a Demand,
}

/// The tokens that an admission will take once all checks have passed.
#[derive(Default)]
struct AdmissionTokens {
    /// For each tree: the request's class and the source of its tokens.
    classes: Vec<(usize, TokenSources)>,
    /// The classes of a forwarded call's caller, with the cost. They may share ancestors with
    /// `classes`, so their tokens are found again after those are taken.
    further_classes: Vec<(usize, u64)>,
    /// For each per-key limit: the bucket's shape and key, and the bucket after the deduction.
    buckets: Vec<(BucketShape, BucketKey, Bucket)>,
    permit: LimitPermit,
}

impl AdmissionTokens {
    fn mark(&mut self, header: &Name) {
        if !self.permit.marks.contains(header) {
            self.permit.marks.push(header.clone());
        }
    }
}

impl<'a> AdmissionRequest<'a> {
    /// Extracts the attributes from an admission command.
    #[must_use]
    pub const fn new(admit: &'a Admit) -> Self {
        let Admit { tenant, trunk, demand, .. } = admit;
        Self { tenant, trunk, source: admit.flow.peer.ip(), demand }
    }

    pub(super) const fn of_record(record: &'a CallRecord) -> Self {
        let admission = &record.admission;
        Self {
            tenant: &admission.tenant,
            trunk: &admission.trunk,
            source: admission.flow.peer.ip(),
            demand: &admission.demand,
        }
    }

    pub(super) const fn of_charge(charge: &'a Charge) -> Self {
        let Charge { tenant, trunk, demand, .. } = charge;
        Self { tenant, trunk, source: charge.source.ip(), demand }
    }

    pub(super) fn request(&self) -> LimitRequest<'a> {
        LimitRequest {
            operation: Operation::Invite,
            pop: &self.demand.pop,
            tenant: self.tenant,
            trunk: self.trunk,
            source: self.source,
            caller: truncate(&self.demand.caller),
            called: truncate(&self.demand.called),
        }
    }

    /// Returns the call as its payer's, and as that of its caller in another tenant.
    pub(super) fn requests(self) -> impl Iterator<Item = LimitRequest<'a>> {
        let request = self.request();
        let foreign = self.demand.foreign_caller.as_ref().map(|caller| LimitRequest {
            tenant: &caller.tenant,
            called: &caller.called,
            ..request
        });
        [request].into_iter().chain(foreign)
    }
}

impl LimitPlan {
    /// Describes the limits that apply to a call to any of these trunks, for route tests and
    /// traces.
    #[must_use]
    pub fn applicable_limits<'a>(
        &self,
        request: &LimitRequest<'a>,
        demand: &Demand,
        trunks: impl Iterator<Item = &'a str> + Clone,
    ) -> Vec<String> {
        if demand.bypasses_limits() {
            return Vec::new();
        }
        let classes = self.classes_of(request).filter_map(|at| self.classes.get(at));
        let per_key = self.per_key.iter().filter(|per_key| per_key.matcher.matches(request, None));
        let used: BTreeSet<&str> = trunks.clone().chain([request.trunk]).collect();
        let own = used.into_iter().map(|name| ("trunk", name, self.of_trunk(name)));
        let own =
            [("tenant", request.tenant, self.of_tenant(request.tenant))].into_iter().chain(own);
        let own = own.flat_map(|(kind, name, limits)| {
            let keys = [("cps", limits.cps), ("channels", limits.channels)].into_iter();
            keys.filter_map(move |(key, most)| {
                Some(format!("{key} = {} of {kind} \"{name}\"", most?))
            })
        });
        let trunks = trunks.map(Some).chain([None]);
        let concurrent = self
            .concurrent
            .iter()
            .filter(|concurrent| trunks.clone().any(|to| concurrent.matcher.matches(request, to)));
        classes
            .map(|class| format!("class \"{}\"", class.name))
            .chain(per_key.map(|per_key| {
                format!("\"{}\" for {}", per_key.name, value_of(per_key.by, request, None))
            }))
            .chain(concurrent.map(|concurrent| {
                format!(
                    "concurrent call limit \"{}\" ({})",
                    concurrent.name,
                    holdline_model::counted(concurrent.calls, "call")
                )
            }))
            .chain(own)
            .collect()
    }
}

impl LimitTable {
    /// Decides whether to admit a new call, and takes its tokens if so. A rejection is remembered,
    /// so the same INVITE is rejected again no matter which node proposes it.
    pub fn admit(&mut self, node: NodeId, at: Millis, call: CallId, admit: &Admit) -> LimitVerdict {
        if self.is_unrestricted(&admit.tenant, &admit.demand)
            && admit.side_charges().is_empty()
            && self.rejections.is_empty()
        {
            return LimitVerdict::Admitted(LimitPermit::default());
        }
        self.advance(node, at);
        self.evict(EVICTION_CHECKS);
        if !self.rejections.is_empty()
            && let Some(rejection) = self.rejections.get(InviteDigest::of(admit))
        {
            return LimitVerdict::Rejected(rejection.clone());
        }
        if admit.demand.bypasses_limits() {
            return LimitVerdict::Admitted(LimitPermit::default());
        }
        match self.check_admission(at, call, admit) {
            Ok(mut tokens) => {
                tokens.permit.late_ms = self.clock.late_ms(node, at);
                LimitVerdict::Admitted(self.take(tokens))
            }
            Err(rejection) => self.reject(InviteDigest::of(admit), rejection),
        }
    }

    /// Rejects a new call for a reason outside the limits, and remembers that like their own
    /// rejections. Returns the first rejection of this INVITE.
    pub fn reject_invite(
        &mut self,
        node: NodeId,
        at: Millis,
        admit: &Admit,
        rejection: LimitRejection,
    ) -> LimitRejection {
        self.advance(node, at);
        self.evict(EVICTION_CHECKS);
        let transaction = InviteDigest::of(admit);
        self.rejections.get(transaction).cloned().unwrap_or_else(|| {
            self.reject(transaction, rejection.clone());
            rejection
        })
    }

    /// Checks the current target of a call that has just moved on to it, and takes the tokens.
    /// `is_new_party` is set if it is the first target of a party at another party's expense.
    pub fn dial(
        &mut self,
        node: NodeId,
        at: Millis,
        record: &CallRecord,
        is_new_party: bool,
    ) -> Result<(), LimitRejection> {
        // A new party may have been added to the round of another.
        let newest = record.charged().last().filter(|_| is_new_party);
        let index = newest.map_or(record.attempt, |party| party.tried.start);
        self.dial_target(node, at, record, index, is_new_party)
    }

    /// Like [`LimitTable::dial`], for the target at `index`.
    ///
    /// # Errors
    /// Returns the limit that rejects the target.
    pub fn dial_target(
        &mut self,
        node: NodeId,
        at: Millis,
        record: &CallRecord,
        index: u16,
        is_new_party: bool,
    ) -> Result<(), LimitRejection> {
        let party = record.paying_party(LegId::Outbound(index));
        let tenant = party.map_or(&record.admission.tenant, |party| &party.charge.tenant);
        let demand = party.map_or(&record.admission.demand, |party| &party.charge.demand);
        let is_exempt = party.is_none() && record.admission.demand.bypasses_limits();
        if is_exempt || self.is_unrestricted(tenant, demand) {
            return Ok(());
        }
        let new = party
            .filter(|_| is_new_party)
            .map(|party| (&party.charge, Payer::of_party(record, party)));
        // A call that was admitted before a suspension must not fail over or be redirected after it.
        if new.is_some() || record.targets.get(usize::from(index)).is_some_and(is_trunk) {
            let payer = party
                .map_or_else(|| Payer::of_record(record), |party| Payer::of_party(record, party));
            self.check_suspension(&payer)?;
        }
        self.attempt_at(record, index).map_or(Ok(()), Err)?;
        if let Some((charge, _)) = &new {
            let payer = AdmissionRequest::of_charge(charge);
            let utc = record.admission.utc_offset.to_utc(at);
            self.unaffordable(payer, charge.sell_rate(), utc).map_or(Ok(()), Err)?;
        }
        self.advance(node, at);
        self.evict(EVICTION_CHECKS);
        let mut tokens = AdmissionTokens::default();
        if let Some((charge, _)) = &new {
            tokens = self.check_rate_limits(AdmissionRequest::of_charge(charge).requests())?;
        }
        if let Some(target) = record.targets.get(usize::from(index)) {
            let trunk = self.calls.trunks.resolve(&target.trunk);
            if !self.calls.is_on_trunk(record.call, party.map(|party| party.tried.start), trunk) {
                self.check_cps(TRUNK_CPS, trunk, &mut tokens)?;
            }
        }
        if let Some((charge, payer)) = &new {
            self.check_fraud(at, payer, &charge.demand.called)?;
        }
        self.take(tokens);
        Ok(())
    }

    /// Describes the limits that apply to a call. Takes no tokens.
    #[must_use]
    pub fn applicable_limits(&self, record: &CallRecord) -> Vec<String> {
        let trunks = record.targets.iter().map(|target| target.trunk.as_str());
        let request = AdmissionRequest::of_record(record).request();
        let mut all = self.plan.applicable_limits(&request, &record.admission.demand, trunks);
        let payer = Payer::of_record(record);
        let rules = crate::fraud::matching(&self.plan.customers.fraud, &payer, request.called);
        all.extend(rules.map(|(rule, _)| format!("fraud rule \"{}\"", rule.name)));
        for account in record.payers().filter_map(|payer| self.accounts.get(payer.tenant)) {
            let limits = account.limits;
            all.extend(
                limits
                    .credit
                    .map(|limit| format!("credit limit {limit} (balance {})", account.balance())),
            );
            all.extend(limits.daily.map(|limit| format!("daily limit {limit}")));
        }
        all
    }

    /// Returns a customer because of which a call would be rejected: it is suspended, or its tenant
    /// does not exist.
    #[must_use]
    pub fn suspended_payer(&self, record: &CallRecord) -> Option<Customer> {
        self.suspended_customer(&Payer::of_record(record))
    }

    /// Returns whether a tenant exists and no limit has ever been configured for it, and there is no
    /// suspension.
    fn is_unrestricted(&self, tenant: &Name, demand: &Demand) -> bool {
        self.settings.version == 0
            && !self.is_unknown(tenant)
            && demand.foreign_caller.as_ref().is_none_or(|caller| !self.is_unknown(&caller.tenant))
            && self.suspensions.is_empty()
            && !self.accounts.is_limited(tenant)
    }

    /// Checks the spend limits. Even a throttled emergency call ignores them.
    fn unaffordable(
        &mut self,
        payer: AdmissionRequest<'_>,
        rate: Option<&Rate>,
        utc: Millis,
    ) -> Option<LimitRejection> {
        self.accounts.rejects(payer.tenant, rate.filter(|_| !payer.demand.is_emergency)?, utc)
    }

    /// Checks that each side charge's tenant can pay its minimum, on top of what else it pays for the
    /// call.
    fn check_side_charges(&mut self, admit: &Admit, utc: Millis) -> Result<(), LimitRejection> {
        for charge in admit.side_charges() {
            let Some(rate) = charge.pricing.rate() else { continue };
            let own = admit.sell_rate().filter(|_| admit.tenant == charge.tenant);
            let besides = own.map_or(Money::ZERO, |own| own.charge(1));
            self.accounts
                .rejects_besides(&charge.tenant, rate, besides, utc)
                .map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    fn check_admission(
        &mut self,
        at: Millis,
        call: CallId,
        admit: &Admit,
    ) -> Result<AdmissionTokens, LimitRejection> {
        let payer = Payer::of_admit(admit);
        self.check_suspension(&payer)?;
        let request = AdmissionRequest::new(admit);
        let utc = admit.utc_offset.to_utc(at);
        self.unaffordable(request, admit.sell_rate(), utc).map_or(Ok(()), Err)?;
        self.check_side_charges(admit, utc)?;
        let first = self.first_available_target(call, request, admit)?;
        let mut tokens = self.check_rate_limits(request.requests())?;
        tokens.permit.first = first;
        if let Some(target) = admit.targets.get(usize::from(first)) {
            self.check_cps(TRUNK_CPS, &target.trunk, &mut tokens)?;
        }
        if !self.plan.customers.fraud.is_empty() {
            self.check_fraud(at, &payer, &admit.demand.called)?;
        }
        Ok(tokens)
    }

    /// Returns the index of the first target for which no concurrent call limit is reached and whose
    /// trunk is within its CPS, or the rejection of the first target.
    fn first_available_target(
        &self,
        call: CallId,
        request: AdmissionRequest<'_>,
        admit: &Admit,
    ) -> Result<u16, LimitRejection> {
        let trunks = admit.targets.iter().map(|target| Some(target.trunk.as_str()));
        let nowhere = admit.targets.is_empty().then_some(None);
        let mut first_rejection = None;
        for (at, trunk_out) in (0_u16..).zip(trunks.chain(nowhere)) {
            let too_fast =
                || self.check_cps(TRUNK_CPS, trunk_out?, &mut AdmissionTokens::default()).err();
            let full = self.check_concurrent(call, None, request, trunk_out);
            match full.or_else(too_fast) {
                None => return Ok(at),
                Some(rejection) => first_rejection = first_rejection.or(Some(rejection)),
            }
        }
        first_rejection.map_or(Ok(0), Err)
    }

    /// Adds a token of a tenant's or a trunk's `cps` to `tokens`. A call that leaves on the trunk on
    /// which it arrived takes one token.
    fn check_cps(
        &self,
        limit: &str,
        owner: &str,
        tokens: &mut AdmissionTokens,
    ) -> Result<(), LimitRejection> {
        let Some(shape) = self.plan.cps_shape(limit, owner) else { return Ok(()) };
        let class = Name::from(limit);
        let (key, mut bucket) = self.buckets.peek(&class, shape, owner, self.clock.now_ms());
        let wait_ms = bucket.wait_ms(Tokens::ONE.0, shape);
        if wait_ms > 0 {
            let status = self.plan.status;
            let retry_after_ms = wait_ms.min(MAX_RETRY_AFTER_MS);
            let shortage = LimitReason::Tokens;
            return Err(LimitRejection { class, shortage, status, retry_after_ms });
        }
        bucket.take(Tokens::ONE.0);
        tokens.buckets.push((shape, key, bucket));
        Ok(())
    }

    /// Like [`LimitTable::admit`], but checks only rate limits and does not remember rejections.
    pub fn admit_request(
        &mut self,
        node: NodeId,
        at: Millis,
        request: &LimitRequest<'_>,
    ) -> LimitVerdict {
        self.advance(node, at);
        self.evict(EVICTION_CHECKS);
        match self.check_rate_limits([*request]) {
            Ok(tokens) => LimitVerdict::Admitted(self.take(tokens)),
            Err(rejection) => LimitVerdict::Rejected(rejection),
        }
    }

    fn reject(&mut self, transaction: InviteDigest, rejection: LimitRejection) -> LimitVerdict {
        self.rejections.put(transaction, rejection.clone(), self.clock.now_ms());
        self.dirty.insert(LimitRecord::Rejection(transaction));
        LimitVerdict::Rejected(rejection)
    }

    /// Checks the forms of one request. A class or a bucket that they have in common is charged once.
    fn check_rate_limits<'a>(
        &mut self,
        requests: impl IntoIterator<Item = LimitRequest<'a>>,
    ) -> Result<AdmissionTokens, LimitRejection> {
        let mut tokens = AdmissionTokens::default();
        for (index, request) in requests.into_iter().enumerate() {
            self.add_tokens(&request, index == 0, &mut tokens)?;
        }
        Ok(tokens)
    }

    fn add_tokens(
        &mut self,
        request: &LimitRequest<'_>,
        is_first: bool,
        tokens: &mut AdmissionTokens,
    ) -> Result<(), LimitRejection> {
        let plan = self.plan.clone();
        let now_ms = self.clock.now_ms();
        let cost = plan.cost(request.operation).0;
        for root in &plan.roots {
            let Some(leaf) = plan.leaf(*root, request) else { continue };
            if tokens.classes.iter().any(|(class, _)| *class == leaf) {
                continue;
            }
            let sources = self.levels.find_tokens(&plan, leaf, cost, now_ms).map_err(|short| {
                self.levels.level_mut(short.class, |level| level.rejected += 1);
                short.rejection(&plan)
            })?;
            tokens.permit.hold_ms = tokens.permit.hold_ms.max(sources.hold_ms);
            for at in &sources.marks {
                if let Some(Penalty::Mark { header }) = plan.classes.get(*at).map(|c| &c.penalty) {
                    tokens.mark(header);
                }
            }
            match is_first {
                true => tokens.classes.push((leaf, sources)),
                false => tokens.further_classes.push((leaf, cost)),
            }
        }
        for per_key in &plan.per_key {
            // Per-key limits apply only to calls, because a node cannot lease tokens for every
            // possible key.
            if request.operation != Operation::Invite || !per_key.matcher.matches(request, None) {
                continue;
            }
            let value = value_of(per_key.by, request, None);
            let (key, mut bucket) = self.buckets.peek(&per_key.name, per_key.shape, &value, now_ms);
            let wait_ms = bucket.wait_ms(cost, per_key.shape);
            match &per_key.penalty {
                _ if wait_ms == 0 => {
                    bucket.take(cost);
                    tokens.buckets.push((per_key.shape, key, bucket));
                }
                Penalty::Mark { header } => tokens.mark(header),
                Penalty::Drop { status } | Penalty::Delay { status, .. } => {
                    return Err(LimitRejection {
                        class: per_key.name.clone(),
                        shortage: LimitReason::Tokens,
                        status: *status,
                        retry_after_ms: wait_ms.clamp(1, MAX_RETRY_AFTER_MS),
                    });
                }
            }
        }
        if request.operation == Operation::Invite {
            self.check_cps(TENANT_CPS, request.tenant, tokens)?;
            self.check_cps(TRUNK_CPS, request.trunk, tokens)?;
        }
        Ok(())
    }

    fn take(&mut self, tokens: AdmissionTokens) -> LimitPermit {
        for (leaf, sources) in &tokens.classes {
            self.levels.take(&self.plan, *leaf, sources);
        }
        for (leaf, cost) in tokens.further_classes {
            if let Ok(sources) =
                self.levels.find_tokens(&self.plan, leaf, cost, self.clock.now_ms())
            {
                self.levels.take(&self.plan, leaf, &sources);
            }
        }
        for (shape, key, bucket) in tokens.buckets {
            self.dirty.insert(LimitRecord::Bucket(key.clone()));
            self.buckets.put(shape, key, bucket);
        }
        tokens.permit
    }
}

fn is_trunk(target: &Target) -> bool {
    target.trunk.as_str() != Target::USERS
}

/// The number of eviction checks per admission: more than the number of buckets that an admission
/// can create.
const EVICTION_CHECKS: usize = 3 * holdline_model::limits::MAX_PER_KEY_LIMITS;
