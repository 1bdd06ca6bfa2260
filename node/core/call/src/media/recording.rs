//! Plans the recordings that the configuration asks for, with each admission and each further party
//! (docs/concepts/internals/recording.md). The record then says which of them start.
//!
//! Invariant: a tenant's policy records only calls in which that tenant has a party or an application, or
//! that it forwards.

use std::time::Duration;

use holdline_model::limit::Demand;
use holdline_model::number::PhoneNumber;
use holdline_model::program::Dialect;
use holdline_model::recording::{RecordingSettings, RecordingSource};
use holdline_model::{
    Admit, CallRecord, CallTerms, Dial, Name, NewRecording, PlannedRecording, RecordedParty, Side,
    Target, TransferKind,
};
use holdline_registrar::Directory;
use holdline_routing::{RecordingMode, Routing, TrunkRole};

use crate::transfer::link;

/// Collects the recordings for the parties of one admission or one `Dial`.
#[derive(Debug)]
struct Plan<'a> {
    routing: &'a Routing,
    directory: &'a dyn Directory,
    is_emergency: bool,
    /// Whether some party is a tenant's, and not a carrier.
    has_customer: bool,
    planned: Vec<PlannedRecording>,
}

/// Adds the recordings by policy to a new call.
pub(crate) fn prepare(routing: &Routing, directory: &dyn Directory, admit: &mut Admit) {
    let terms = admit.terms.as_deref();
    let is_rejected = admit.targets.is_empty() && admit.program.is_none();
    // A test call is hung up at its answer.
    let is_test = terms.is_some_and(|terms| terms.max_duration == Some(Duration::ZERO));
    if !routing.has_recording() || is_rejected || is_test {
        return;
    }
    let mut plan = Plan::new(routing, directory, &admit.demand);
    let calling = Vec::from_iter(admit.demand.caller.parse::<PhoneNumber>());
    let called = called_numbers(&admit.demand, terms);
    let caller = || RecordedParty::End(Side::Caller);
    if !admit.is_placed() {
        let foreign = admit.demand.foreign_caller.as_ref();
        let tenant = foreign.map_or(&admit.tenant, |caller| &caller.tenant);
        plan.add_peer(caller(), &admit.trunk, Some(tenant), &calling);
    }
    if let Some(program) = admit.program.as_deref() {
        let numbers = if admit.is_placed() { &calling } else { &called };
        plan.add_tenant(RecordedParty::End(program.anchor()), &program.tenant, numbers, None);
    }
    if terms.is_some_and(|terms| terms.decision.has_foreign_caller) {
        plan.add_tenant(RecordedParty::End(Side::Callee), &admit.tenant, &called, None);
    }
    plan.add_targets(&admit.targets, &called);
    if !plan.has_customer {
        plan.add_tenant(caller(), admit.owner(), &called, None);
    }
    admit.recordings.extend(plan.planned);
}

/// Returns the recordings by policy for a party that a transfer, a forward or a script dials.
pub(crate) fn of_party(
    routing: &Routing,
    directory: &dyn Directory,
    record: &CallRecord,
    party: &Dial,
) -> Vec<PlannedRecording> {
    // The recordings of a dead server go on with its replacement.
    if !routing.has_recording() || party.is_rescue() {
        return Vec::new();
    }
    let demand = &record.admission.demand;
    let charge = party.transfer.as_ref().and_then(|transfer| transfer.charge.as_ref());
    let mut plan = Plan::new(routing, directory, demand);
    plan.is_emergency |= charge.is_some_and(|charge| charge.demand.is_emergency);
    let mut called = called_numbers(demand, record.terms());
    // The party that forwards has never been connected, so its tenant may have no recording yet.
    if let Some(charge) = charge.filter(|charge| charge.kind == TransferKind::Forward) {
        let reached = RecordedParty::Dialed(party.targets.iter().map(RecordedParty::key).collect());
        let trunk =
            routing.trunk(&charge.trunk).filter(|trunk| trunk.is_customer_of(&charge.tenant));
        let mode = trunk.and_then(|trunk| trunk.policy.recording);
        plan.add_tenant(reached, &charge.tenant, &called, mode);
    }
    // An application's parties answer for the number that the caller has dialed.
    if !party.is_scripted() {
        called.clear();
    }
    called.extend(charge.and_then(|charge| charge.demand.called.parse::<PhoneNumber>().ok()));
    plan.add_targets(&party.targets, &called);
    plan.planned
}

/// Returns the called number, and the one that was dialed if the call is forwarded.
fn called_numbers(demand: &Demand, terms: Option<&CallTerms>) -> Vec<PhoneNumber> {
    let received = terms.and_then(|terms| terms.decision.received_to.as_deref());
    let forwarded = demand.foreign_caller.as_ref().map(|caller| caller.called.clone());
    let all = [Some(demand.called.clone()), forwarded, received.map(Routing::number)];
    all.into_iter().flatten().filter_map(|number| number.parse::<PhoneNumber>().ok()).collect()
}

impl<'a> Plan<'a> {
    fn new(routing: &'a Routing, directory: &'a dyn Directory, demand: &Demand) -> Self {
        let is_emergency = demand.is_emergency;
        Self { routing, directory, is_emergency, has_customer: false, planned: Vec::new() }
    }

    fn add_targets(&mut self, targets: &[Target], numbers: &[PhoneNumber]) {
        // The other call of a link has its own recordings.
        for target in targets.iter().filter(|target| !link::is_link(target)) {
            let user = target.user.as_ref().and_then(|user| self.directory.user(user).ok()?);
            let party = RecordedParty::Dialed(vec![RecordedParty::key(target)]);
            self.add_peer(party, &target.trunk, user.as_ref().map(|user| &user.tenant), numbers);
        }
    }

    /// Plans for a trunk, or else for a user of `tenant`. A carrier is recorded only by its own key.
    fn add_peer(
        &mut self,
        party: RecordedParty,
        trunk: &Name,
        tenant: Option<&Name>,
        numbers: &[PhoneNumber],
    ) {
        let routing = self.routing;
        match (routing.trunk(trunk), tenant) {
            (Some(trunk), _) if trunk.role == TrunkRole::Carrier => {
                self.add(party, &trunk.tenant, trunk.policy.recording.unwrap_or_default());
            }
            (Some(trunk), _) => {
                self.add_tenant(party, &trunk.tenant, numbers, trunk.policy.recording)
            }
            (None, Some(tenant)) => self.add_tenant(party, tenant, numbers, None),
            (None, None) => {}
        }
    }

    fn add_tenant(
        &mut self,
        party: RecordedParty,
        tenant: &Name,
        numbers: &[PhoneNumber],
        trunk: Option<RecordingMode>,
    ) {
        self.has_customer = true;
        let mode = self.routing.recording_of(tenant).mode(numbers, trunk);
        self.add(party, tenant, mode);
    }

    fn add(&mut self, party: RecordedParty, tenant: &Name, mode: RecordingMode) {
        if mode == RecordingMode::Off {
            return;
        }
        // Nothing may delay or end an emergency call.
        let is_required = mode == RecordingMode::Required && !self.is_emergency;
        let is_alike = |own: &&mut PlannedRecording| {
            own.recording.tenant == *tenant && own.is_required == is_required
        };
        for known in self.planned.iter_mut().filter(is_alike) {
            match (&mut known.party, &party) {
                (RecordedParty::End(_), _) => return,
                (RecordedParty::Dialed(keys), RecordedParty::Dialed(added)) => {
                    keys.retain(|key| !added.contains(key));
                    return keys.extend_from_slice(added);
                }
                (RecordedParty::Dialed(_), RecordedParty::End(_)) => {}
            }
        }
        let policy = self.routing.recording_of(tenant);
        let settings = RecordingSettings {
            channels: policy.channels(),
            announcement: policy.announcement().filter(|_| !self.is_emergency).cloned(),
            ..RecordingSettings::default()
        };
        let recording = NewRecording {
            tenant: tenant.clone(),
            source: RecordingSource::Policy,
            dialect: Dialect::default(),
            settings,
        };
        let recorder = policy.recorder().cloned();
        self.planned.push(PlannedRecording { party, recording, recorder, is_required });
    }
}
