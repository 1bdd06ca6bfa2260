//! Call admission. All limits are checked first; tokens are taken only if every check passes.

use std::net::IpAddr;

use holdline_model::limit::{
    Demand, LimitPermit, LimitReason, LimitRejection, LimitRequest, LimitVerdict, Operation,
};
use holdline_model::{Admit, CallId, CallRecord, Charge, Millis, Name, NodeId, Rate, UtcOffset};

use super::LimitTable;
use crate::bucket::Bucket;
use crate::change::LimitRecord;
use crate::per_key::{BucketKey, value_of};
use crate::plan::{LimitPlan, Penalty, truncate};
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
    /// For each per-key limit: its index, the bucket's key, and the bucket after the deduction.
    buckets: Vec<(usize, BucketKey, Bucket)>,
    permit: LimitPermit,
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
}

impl LimitPlan {
    /// Describes the limits that apply to a call to any of these trunks, for route tests and
    /// traces.
    #[must_use]
    pub fn applicable_limits<'a>(
        &self,
        request: &LimitRequest<'_>,
        demand: &Demand,
        trunks: impl Iterator<Item = &'a str> + Clone,
    ) -> Vec<String> {
        if demand.bypasses_limits() {
            return Vec::new();
        }
        let classes = self.classes_of(request).filter_map(|at| self.classes.get(at));
        let per_key = self.per_key.iter().filter(|per_key| per_key.matcher.matches(request, None));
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
                    "concurrent call limit \"{}\" ({} calls)",
                    concurrent.name, concurrent.calls
                )
            }))
            .collect()
    }
}

impl LimitTable {
    /// Decides whether to admit a new call, and takes its tokens if so. A rejection is remembered,
    /// so the same INVITE is rejected again no matter which node proposes it.
    pub fn admit(&mut self, node: NodeId, at: Millis, call: CallId, admit: &Admit) -> LimitVerdict {
        if self.settings.version == 0 && !self.accounts.is_limited(&admit.tenant) {
            return LimitVerdict::Admitted(LimitPermit::default());
        }
        self.advance(node, at);
        self.evict(EVICTION_CHECKS);
        let transaction = InviteDigest::of(admit);
        if let Some(rejection) = self.rejections.get(transaction) {
            return LimitVerdict::Rejected(rejection.clone());
        }
        let request = AdmissionRequest::new(admit).request();
        if admit.demand.bypasses_limits() {
            return LimitVerdict::Admitted(LimitPermit::default());
        }
        let (payer, utc) = (AdmissionRequest::new(admit), admit.utc_offset.to_utc(at));
        if let Some(rejection) = self.unaffordable(payer, admit.sell_rate(), utc) {
            return self.reject(transaction, rejection);
        }
        match self.first_available_target(call, &request, admit).and_then(|first| {
            let mut tokens = self.check_rate_limits(&request)?;
            tokens.permit.first = first;
            tokens.permit.late_ms = self.clock.late_ms(node, at);
            Ok(tokens)
        }) {
            Ok(tokens) => LimitVerdict::Admitted(self.take(tokens)),
            Err(rejection) => self.reject(transaction, rejection),
        }
    }

    /// Takes the tokens for a party that is dialed at another party's expense, or returns the
    /// rejection. [`LimitTable::attempt`] checks its concurrent call limits.
    pub fn charge(
        &mut self,
        node: NodeId,
        (at, utc_offset): (Millis, UtcOffset),
        charge: &Charge,
    ) -> Option<LimitRejection> {
        let (payer, utc) = (AdmissionRequest::of_charge(charge), utc_offset.to_utc(at));
        if let Some(rejection) = self.unaffordable(payer, charge.sell_rate(), utc) {
            return Some(rejection);
        }
        if self.settings.version == 0 {
            return None;
        }
        match self.admit_request(node, at, &AdmissionRequest::of_charge(charge).request()) {
            LimitVerdict::Admitted(_) => None,
            LimitVerdict::Rejected(rejection) => Some(rejection),
        }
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

    /// Describes the limits that apply to a call. Takes no tokens.
    #[must_use]
    pub fn applicable_limits(&self, record: &CallRecord) -> Vec<String> {
        let trunks = record.targets.iter().map(|target| target.trunk.as_str());
        let request = AdmissionRequest::of_record(record).request();
        self.plan.applicable_limits(&request, &record.admission.demand, trunks)
    }

    /// Returns the index of the first target for which no concurrent call limit is reached, or the
    /// rejection of the first target.
    fn first_available_target(
        &self,
        call: CallId,
        request: &LimitRequest<'_>,
        admit: &Admit,
    ) -> Result<u16, LimitRejection> {
        let trunks = admit.targets.iter().map(|target| Some(target.trunk.as_str()));
        let nowhere = admit.targets.is_empty().then_some(None);
        let mut first_rejection = None;
        for (at, trunk_out) in (0_u16..).zip(trunks.chain(nowhere)) {
            match self.calls.rejects(&self.plan, (call, None), request, trunk_out) {
                None => return Ok(at),
                Some(rejection) => first_rejection = first_rejection.or(Some(rejection)),
            }
        }
        first_rejection.map_or(Ok(0), Err)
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
        match self.check_rate_limits(request) {
            Ok(tokens) => LimitVerdict::Admitted(self.take(tokens)),
            Err(rejection) => LimitVerdict::Rejected(rejection),
        }
    }

    fn reject(&mut self, transaction: InviteDigest, rejection: LimitRejection) -> LimitVerdict {
        self.rejections.put(transaction, rejection.clone(), self.clock.now_ms());
        self.dirty.insert(LimitRecord::Rejection(transaction));
        LimitVerdict::Rejected(rejection)
    }

    fn check_rate_limits(
        &mut self,
        request: &LimitRequest<'_>,
    ) -> Result<AdmissionTokens, LimitRejection> {
        let mut tokens = AdmissionTokens::default();
        let (plan, now_ms) = (self.plan.clone(), self.clock.now_ms());
        let cost = plan.cost(request.operation).0;
        for root in &plan.roots {
            let Some(leaf) = plan.leaf(*root, request) else { continue };
            let sources = self.levels.find_tokens(&plan, leaf, cost, now_ms).map_err(|short| {
                self.levels.level_mut(short.class, |level| level.rejected += 1);
                short.rejection(&plan)
            })?;
            tokens.permit.hold_ms = tokens.permit.hold_ms.max(sources.hold_ms);
            for at in &sources.marks {
                if let Some(Penalty::Mark { header }) = plan.classes.get(*at).map(|c| &c.penalty) {
                    tokens.permit.marks.push(header.clone());
                }
            }
            tokens.classes.push((leaf, sources));
        }
        for (at, per_key) in plan.per_key.iter().enumerate() {
            // Per-key limits apply only to calls, because a node cannot lease tokens for every
            // possible key.
            if request.operation != Operation::Invite || !per_key.matcher.matches(request, None) {
                continue;
            }
            let value = value_of(per_key.by, request, None);
            let (key, mut bucket) = self.buckets.peek(per_key, &value, now_ms);
            let wait_ms = bucket.wait_ms(cost, per_key.shape);
            match &per_key.penalty {
                _ if wait_ms == 0 => {
                    bucket.take(cost);
                    tokens.buckets.push((at, key, bucket));
                }
                Penalty::Mark { header } => tokens.permit.marks.push(header.clone()),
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
        Ok(tokens)
    }

    fn take(&mut self, tokens: AdmissionTokens) -> LimitPermit {
        for (leaf, sources) in &tokens.classes {
            self.levels.take(&self.plan, *leaf, sources);
        }
        for (at, key, bucket) in tokens.buckets {
            if let Some(per_key) = self.plan.per_key.get(at) {
                self.dirty.insert(LimitRecord::Bucket(key.clone()));
                self.buckets.put(per_key, key, bucket);
            }
        }
        tokens.permit
    }
}

/// The number of eviction checks per admission: more than the number of buckets that an admission
/// can create.
const EVICTION_CHECKS: usize = 2 * holdline_model::limits::MAX_PER_KEY_LIMITS;
