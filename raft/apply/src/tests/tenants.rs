//! The rows of tenants. After every command, a table that is loaded from the stored records must equal
//! the live one, so each test also covers a crash between any two of its steps.

use std::assert_matches;
use std::collections::BTreeMap;

use holdline_limit::{LimitRecord, LimitTable, TableChange};
use holdline_model::access::{AccessCommand, AccessRole, ApiToken, AuthToken};
use holdline_model::balance::TopUp;
use holdline_model::delivery::{Queue, QueueId, WebhookFilter};
use holdline_model::event::EventType;
use holdline_model::limit::{ApiRate, Capacity};
use holdline_model::prompt::{PromptChunk, PromptCommand, PromptIndex, PromptRecord};
use holdline_model::tenant::*;
use holdline_model::{Keyed, Keyspace, Rejection, SetConfig, State as _, TrunkIdentity};

use super::balance::{PER_SECOND, admission, cents};
use super::*;

const AT: Millis = Millis(2_000);

struct World {
    cluster: Cluster,
    disk: BTreeMap<LimitRecord, TableChange>,
    /// The limit records that the last command wrote.
    written: Vec<LimitRecord>,
    /// The last version that was accepted.
    document: SetConfig,
}

impl World {
    /// Returns a cluster whose document has the tenant `default` and the profile `small`.
    fn new() -> Self {
        let document = config::command(config::version(0));
        let cluster = Cluster::new();
        let mut world = Self { cluster, disk: BTreeMap::new(), written: Vec::new(), document };
        let configured = world.configure(|set| {
            set.tenants.0.insert("default".into());
            set.profiles.insert("small".into(), ProfileTerms::default());
        });
        assert_eq!(configured, Ok(()));
        world
    }

    fn run(&mut self, command: &Command) -> Reply {
        self.cluster.actions.clear();
        let reply = self.cluster.run(command);
        self.written.clear();
        for (record, change) in self.cluster.state.limits.take_changes() {
            self.written.push(record.clone());
            self.disk.remove(&record);
            self.disk.extend(change.map(|change| (record, change)));
        }
        let mut loaded = LimitTable::restore(self.disk.values().cloned()).unwrap();
        self.all::<TenantRecord>().into_iter().for_each(|record| loaded.restore_row(record));
        loaded.restore_revision(self.index().revision);
        self.all::<ApiToken>().iter().for_each(|token| loaded.tokens_mut().add(token));
        self.cluster.state.calls.values().for_each(|call| loaded.restore_call(call));
        assert_eq!(&loaded, self.table());
        reply
    }

    /// Also checks that a rejected command changes nothing.
    fn commit(&mut self, command: &Command) -> Result<(), Rejection> {
        let before = self.cluster.state.clone();
        let outcome = self.run(command).entry().unwrap().map(drop);
        assert!(outcome.is_ok() || self.cluster.state == before, "{outcome:?}");
        outcome
    }

    fn configure(&mut self, change: impl FnOnce(&mut SetConfig)) -> Result<(), Rejection> {
        let config = config::version(self.document.config.version + 1);
        let mut set = SetConfig { config, tenant_revision: None, ..self.document.clone() };
        change(&mut set);
        self.commit(&Command::SetConfig(Box::new(set.clone())))?;
        self.document = set;
        Ok(())
    }

    fn set_profile(&mut self, change: impl FnOnce(&mut ProfileTerms)) -> Result<(), Rejection> {
        self.configure(|set| change(set.profiles.get_mut("small").unwrap()))
    }

    fn tenant(&mut self, command: TenantCommand) -> Result<(), Rejection> {
        self.commit(&Command::Tenant(Box::new(command)))
    }

    fn basis(&self) -> TenantBasis {
        TenantBasis {
            revision: self.index().revision,
            config_version: self.document.config.version,
        }
    }

    fn edit(&mut self, edits: Vec<TenantEdit>) -> Result<(), Rejection> {
        self.tenant(TenantCommand::Change { basis: self.basis(), edits, at: AT })
    }

    fn stage(&mut self, change: u64, index: u32, edit: TenantEdit) -> Result<(), Rejection> {
        self.tenant(TenantCommand::Stage { change, index, edits: vec![edit], at: AT })
    }

    fn commit_import(&mut self, change: u64, chunks: u32) -> Result<(), Rejection> {
        self.tenant(TenantCommand::Commit { change, chunks, basis: self.basis(), at: AT })
    }

    fn top_up(&mut self, amount: i128) {
        let key = self.cluster.index.to_string();
        let note = String::new();
        let actor = String::new();
        let top_up =
            TopUp { tenant: "acme".into(), key, amount: cents(amount), note, actor, at: AT };
        self.commit(&Command::TopUp(Box::new(top_up))).unwrap();
    }

    /// Gives the tenant `acme` an API token and an auth token.
    fn grant(&mut self) {
        let token = AuthToken { tenant: "acme".into(), encrypted: vec![1] };
        for command in [
            AccessCommand::PutToken { token: api_token("acme", 0), replaces: None },
            AccessCommand::PutAuthToken { token, is_rotation: false },
        ] {
            self.commit(&Command::Access(Box::new(command))).unwrap();
        }
    }

    fn credentials(&self) -> usize {
        self.all::<ApiToken>().len() + self.all::<AuthToken>().len()
    }

    /// Places a call of the tenant `acme` from the trunk `in`. Returns the limit that rejects it.
    fn dial(&mut self, nonce: u64) -> Option<Name> {
        let admit = CallChange::Admit(admission(nonce, PER_SECOND));
        let reply = self.run(&call_command(CallId { nonce, ..CALL }, 1, 1, AT.0, admit));
        assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
        if let Reply::Limited(rejection) = reply { Some(rejection.class) } else { None }
    }

    fn table(&self) -> &LimitTable {
        &self.cluster.state.limits
    }

    fn index(&self) -> TenantIndex {
        self.cluster.state.keyed(&[]).unwrap().unwrap_or_default()
    }

    fn all<R: Keyed>(&self) -> Vec<R> {
        let all = self.cluster.state.scan_keyed::<R>(&[], usize::MAX).unwrap();
        all.into_iter().map(|(_, record)| record).collect()
    }

    fn has_chunks(&self) -> bool {
        let mut keyspaces = self.cluster.state.keyed.keys().map(|(keyspace, _)| *keyspace);
        keyspaces.any(|one| matches!(one, Keyspace::TenantChunks | Keyspace::TenantOutlines))
    }
}

/// Returns a row with the profile `small`.
fn row(name: &str, change: impl FnOnce(&mut TenantRecord)) -> TenantEdit {
    let terms = TenantTerms { profile: Some("small".into()), ..TenantTerms::default() };
    let mut record = TenantRecord { name: name.into(), version: 0, text: String::new(), terms };
    change(&mut record);
    TenantEdit::Put(record)
}

fn plain(name: &str) -> TenantEdit {
    row(name, |_| {})
}

fn webhook(name: &str) -> WebhookFilter {
    WebhookFilter { name: name.into(), tenant: None, events: EventType::ALL.to_vec() }
}

fn api_token(tenant: &str, number: usize) -> ApiToken {
    let mut digest = [0; 32];
    digest[..8].copy_from_slice(&(number as u64).to_be_bytes());
    ApiToken {
        name: "portal".into(),
        role: AccessRole::Admin,
        tenant: Some(tenant.into()),
        digest,
        is_certificate: false,
        created_at: AT,
        created_by: "root".into(),
        expires_at: None,
    }
}

const fn channels(channels: u32) -> Capacity {
    Capacity { cps: None, channels: Some(channels) }
}

#[test]
fn a_change_needs_the_current_basis_and_names_its_rows() {
    let mut world = World::new();
    let first = world.basis();
    world.edit(vec![plain("acme"), plain("globex")]).unwrap();
    let names = [Name::from("acme"), Name::from("globex")].into();
    assert_eq!(world.cluster.actions, [Action::TenantsChanged { revision: 1, names }]);
    let second = world.basis();
    assert_eq!(
        world.configure(|set| set.tenant_revision = Some(0)),
        Err(Rejection::TenantsChanged)
    );
    assert_eq!(world.configure(|set| set.tenant_revision = Some(1)), Ok(()));
    for basis in [TenantBasis { config_version: 2, ..first }, second] {
        let stale = TenantCommand::Change { basis, edits: vec![plain("late")], at: AT };
        assert_eq!(world.tenant(stale), Err(Rejection::TenantsChanged));
    }
    world.edit(vec![plain("globex")]).unwrap();
    let versions: Vec<_> = world.all::<TenantRecord>().iter().map(|row| row.version).collect();
    assert_eq!(versions, [1, 2]);
}

#[test]
fn edits_are_bounded() {
    let mut world = World::new();
    let long = |name: &str, bytes: usize| row(name, |row| row.text = "x".repeat(bytes));
    for (edits, limit) in [
        (vec![plain("a"); MAX_EDITS + 1], MAX_EDITS),
        (vec![long("a", MAX_ROW_BYTES + 1)], MAX_ROW_BYTES),
        (vec![long("a", MAX_ROW_BYTES); 5], MAX_CHUNK_BYTES),
        (vec![plain(&"a".repeat(65))], 64),
    ] {
        let error = world.edit(edits).unwrap_err().to_string();
        assert!(error.contains(&format!("limit of {limit} ")), "{error}");
    }
    let foreign = row("acme", |row| row.terms.webhooks = vec![webhook("crm@globex")]);
    for edit in [plain("default"), foreign] {
        assert_matches!(world.edit(vec![edit]), Err(Rejection::OutOfBounds { .. }));
    }
    let unknown = row("acme", |row| row.terms.profile = Some("large".into()));
    assert_matches!(world.edit(vec![unknown]), Err(Rejection::UnknownProfile { .. }));
}

#[test]
fn the_number_of_rows_is_checked_by_what_a_change_adds() {
    let outline = |number: usize, is_put: bool| {
        let row = is_put.then_some(RowOutline { profile: None, sell_deck: None, currency: None });
        EditOutline { tenant: format!("{number:06}").into(), row }
    };
    let table = LimitTable::default();
    let mut edits: Vec<_> = (0..=MAX_TENANTS).map(|number| outline(number, true)).collect();
    assert_matches!(table.check_rows(&edits), Err(Rejection::OverLimit { .. }));
    edits.extend([outline(0, false), outline(1, true)]);
    assert!(table.check_rows(&edits).is_ok());
}

#[test]
fn the_limits_of_a_row_override_those_of_its_profile_key_by_key() {
    let mut world = World::new();
    let acme = row("acme", |row| {
        row.terms.limits.capacity.cps = Some(70);
        row.terms.limits.api_burst = Some(7);
        row.terms.trunks = vec![("in".into(), Capacity::default()), ("wide".into(), channels(9))];
    });
    world.edit(vec![acme]).unwrap();
    let changed = world.set_profile(|profile| {
        profile.limits.capacity = Capacity { cps: Some(1), channels: Some(2) };
        profile.limits.api_requests_per_second = Some(3);
        profile.trunk = channels(1);
    });
    changed.unwrap();
    let plan = world.table().plan();
    assert_eq!(plan.of_tenant("acme"), Capacity { cps: Some(70), channels: Some(2) });
    assert_eq!(plan.api_rate("acme"), ApiRate { per_second: 3, burst: 7 });
    assert_eq!([plan.of_trunk("in"), plan.of_trunk("wide")], [channels(1), channels(9)]);
    assert_eq!([world.dial(1), world.dial(2)], [None, Some("trunk.channels".into())]);
    world.set_profile(|profile| profile.trunk = Capacity::default()).unwrap();
    assert_eq!([world.dial(3), world.dial(4)], [None, Some("tenant.channels".into())]);
}

#[test]
fn a_lower_limit_in_a_profile_writes_only_the_accounts_that_have_calls() {
    let mut world = World::new();
    world.set_profile(|profile| profile.limits.credit_limit = Some(cents(1_000))).unwrap();
    world.edit(vec![plain("acme"), plain("idle")]).unwrap();
    world.top_up(1);
    assert_eq!(world.dial(1), None);
    world.set_profile(|profile| profile.limits.credit_limit = Some(cents(2_000))).unwrap();
    assert_eq!(world.written, [LimitRecord::Tenants]);
    world.set_profile(|profile| profile.limits.credit_limit = Some(cents(0))).unwrap();
    assert_eq!(world.written, [LimitRecord::Account("acme".into()), LimitRecord::Tenants]);
    assert!(world.cluster.actions.contains(&Action::ReservationsRevoked));
    let accounts = world.table().accounts();
    assert_eq!(accounts.revocations(), BTreeMap::from([("acme".into(), world.cluster.index)]));
    assert_eq!(accounts.get(&"idle".into()).unwrap().limits.credit, Some(cents(0)));
    assert!(world.dial(2).is_some(), "the first call has reserved the only cent");
}

#[test]
fn no_row_profile_or_deck_changes_the_currency_of_a_balance() {
    let mut world = World::new();
    let dollar = "USD".parse().unwrap();
    world
        .configure(|set| _ = set.deck_currencies.insert("retail".into(), "EUR".parse().unwrap()))
        .unwrap();
    world.set_profile(|profile| profile.limits.sell_deck = Some("retail".into())).unwrap();
    world.edit(vec![plain("acme")]).unwrap();
    world.top_up(5);
    let in_dollars = row("acme", |row| row.terms.limits.currency = Some(dollar));
    world.stage(7, 0, in_dollars.clone()).unwrap();
    for outcome in [
        world.edit(vec![in_dollars.clone()]),
        world.commit_import(7, 1),
        world.set_profile(|profile| profile.limits.currency = Some(dollar)),
        world.configure(|set| _ = set.deck_currencies.insert("retail".into(), dollar)),
    ] {
        assert_matches!(outcome, Err(Rejection::CurrencyInUse { .. }));
    }
    world.edit(vec![TenantEdit::Remove("acme".into())]).unwrap();
    assert!(world.edit(vec![in_dollars.clone()]).is_err(), "the balance outlasts the tenant");
    world.top_up(-5);
    assert_eq!(world.edit(vec![in_dollars]), Ok(()));
}

#[test]
fn a_tenant_that_moves_between_its_row_and_the_document_keeps_everything() {
    let mut world = World::new();
    world.edit(vec![row("acme", |row| row.terms.limits.capacity = channels(1))]).unwrap();
    world.grant();
    world.top_up(500);
    assert_eq!(world.dial(1), None);
    world.configure(|set| _ = set.tenants.0.insert("acme".into())).unwrap();
    assert_eq!(world.dial(2), None, "the document sets no limit");
    world.configure(|set| _ = set.tenants.0.remove("acme")).unwrap();
    assert_eq!(world.dial(3), Some("tenant.channels".into()));
    world.configure(|set| _ = set.tenants.0.insert("acme".into())).unwrap();
    world.edit(vec![TenantEdit::Remove("acme".into())]).unwrap();
    assert_eq!(world.credentials(), 2);
    assert_eq!(world.table().calls_to_end().count(), 0);
    assert_eq!(world.table().accounts().get(&"acme".into()).unwrap().balance(), cents(500));
}

#[test]
fn removing_a_row_ends_its_calls_and_revokes_its_tokens_for_good() {
    let mut world = World::new();
    assert_eq!(world.dial(1), Some("suspension".into()));
    world.edit(vec![plain("acme")]).unwrap();
    world.grant();
    assert_eq!(world.dial(2), None);
    world.edit(vec![TenantEdit::Remove("acme".into())]).unwrap();
    assert_eq!(world.table().calls_to_end().count(), 1);
    assert_eq!(world.dial(3), Some("suspension".into()));
    world.edit(vec![plain("acme")]).unwrap();
    assert_eq!(world.credentials(), 0);
}

#[test]
fn a_trunk_that_moves_into_a_row_is_not_taken_for_renamed() {
    let mut world = World::new();
    let trunk = |name: &str| vec![TrunkIdentity { name: name.into(), address: "h".into() }];
    world.configure(|set| set.trunks = trunk("in")).unwrap();
    world.configure(|set| set.trunks = trunk("carrier")).unwrap();
    assert_eq!(world.table().trunks().resolve("in"), "carrier");
    world
        .edit(vec![row("acme", |row| row.terms.trunks = vec![("in".into(), channels(1))])])
        .unwrap();
    assert_eq!(world.table().trunks().resolve("in"), "in");
}

#[test]
fn a_profile_that_a_row_or_a_committed_import_names_cannot_be_removed() {
    let mut world = World::new();
    let in_use = Err(Rejection::ProfileInUse { profile: "small".into(), tenants: 1 });
    world.stage(7, 0, plain("acme")).unwrap();
    world.commit_import(7, 1).unwrap();
    assert_eq!(world.configure(|set| set.profiles.clear()), in_use);
    world.tenant(TenantCommand::Continue { change: 7, at: AT }).unwrap();
    world.configure(|set| _ = set.tenants.0.insert("acme".into())).unwrap();
    assert_eq!(world.configure(|set| set.profiles.clear()), in_use, "even if it is overridden");
    world.stage(8, 0, plain("globex")).unwrap();
    world.edit(vec![row("acme", |row| row.terms.profile = None)]).unwrap();
    assert_eq!(world.configure(|set| set.profiles.clear()), Ok(()));
    assert_matches!(world.commit_import(8, 1), Err(Rejection::UnknownProfile { .. }));
}

#[test]
fn a_committed_import_rolls_forward_whatever_is_retransmitted() {
    let mut world = World::new();
    let names = ["a", "b", "c"];
    let retransmit = |world: &mut World| {
        let before = world.cluster.state.clone();
        world.stage(7, 0, plain("other")).unwrap();
        world.commit_import(7, 3).unwrap();
        world.tenant(TenantCommand::Discard { change: 7 }).unwrap();
        assert_eq!(world.cluster.state, before);
    };
    assert_eq!(world.stage(7, 1, plain("b")), Err(Rejection::TenantsNotStaged));
    for (index, name) in (0..).zip(names) {
        assert_eq!(world.commit_import(7, 3), Err(Rejection::TenantsNotStaged));
        world.stage(7, index, plain(name)).unwrap();
        world.tenant(TenantCommand::Continue { change: 7, at: AT }).unwrap();
    }
    world.stage(8, 0, plain("rival")).unwrap();
    world.commit_import(7, 3).unwrap();
    for (revision, name) in (0..).zip(names) {
        assert!(!world.table().tenants().has(name));
        retransmit(&mut world);
        for outcome in [
            world.edit(vec![plain("rival")]),
            world.commit_import(8, 1),
            world.configure(|set| set.tenant_revision = Some(revision)),
        ] {
            assert_eq!(outcome, Err(Rejection::TenantsChanged));
        }
        world.tenant(TenantCommand::Continue { change: 7, at: AT }).unwrap();
        assert!(world.table().tenants().has(name));
    }
    retransmit(&mut world);
    world.tenant(TenantCommand::Continue { change: 7, at: AT }).unwrap();
    world.tenant(TenantCommand::Discard { change: 8 }).unwrap();
    assert_eq!(world.index(), TenantIndex { revision: 3, finished: vec![7], ..Default::default() });
    assert!(!world.has_chunks());
}

#[test]
fn the_events_of_a_tenant_go_to_the_webhooks_of_its_effective_row() {
    let mut world = World::new();
    let hooked =
        |name: &str| row(name, |row| row.terms.webhooks = vec![webhook(&qualified("crm", name))]);
    world.edit(vec![hooked("acme"), hooked("globex")]).unwrap();
    world.dial(1);
    world.configure(|set| _ = set.tenants.0.insert("acme".into())).unwrap();
    world.dial(2);
    let queues = world.all::<Queue>().into_iter().map(|queue| (queue.id, queue.pending.len));
    assert_eq!(queues.collect::<Vec<_>>(), [(QueueId::Webhook("crm@acme".into()), 1)]);
}

#[test]
fn more_tenants_can_have_a_token_than_the_shared_pool_holds() {
    let mut cluster = Cluster::new();
    for number in 0..=ApiToken::MAX_SHARED {
        let token = api_token(&number.to_string(), number);
        let put = Command::Access(Box::new(AccessCommand::PutToken { token, replaces: None }));
        assert_matches!(cluster.run(&put), Reply::At(_));
    }
}

/// Returns a prompt whose last chunk has one byte.
fn prompt(tenant: &str, name: &str, upload: u64, chunks: u32) -> PromptRecord {
    let bytes = (chunks - 1) * (32 << 10) + 1;
    let tenant = tenant.into();
    PromptRecord { tenant, name: name.into(), hash: [0; 32], bytes, upload, uploaded_at: AT }
}

impl World {
    fn upload(&mut self, prompt: &PromptRecord, index: u16) -> Result<(), Rejection> {
        let length = if index + 1 == prompt.chunks() { 1 } else { 32 << 10 };
        let chunk = PromptChunk(vec![0; length].into());
        let stage = PromptCommand::Stage { prompt: prompt.clone(), index, chunk };
        self.commit(&Command::Prompt(Box::new(stage)))
    }

    /// Returns the number of chunks that are stored, and of those that are counted.
    fn prompt_chunks(&self) -> [usize; 2] {
        let counted = self.all::<PromptIndex>().pop().unwrap_or_default().chunks;
        [self.all::<PromptChunk>().len(), counted as usize]
    }
}

#[test]
fn a_prompt_is_replaced_by_its_last_chunk_and_removed_with_its_tenant() {
    let mut world = World::new();
    let first = prompt("acme", "hello", 1, 1);
    assert_matches!(world.upload(&first, 0), Err(Rejection::UnknownTenant { .. }));
    world.edit(vec![plain("acme"), plain("acme2")]).unwrap();
    world.upload(&first, 0).unwrap();
    let second = prompt("acme", "hello", 2, 3);
    assert_eq!(world.upload(&second, 1), Err(Rejection::PromptNotStaged));
    for index in [0, 0, 1, 0] {
        world.upload(&second, index).unwrap();
    }
    assert_eq!(world.all::<PromptRecord>(), [first]);
    for index in [2, 2, 0] {
        world.upload(&second, index).unwrap();
    }
    assert_eq!(world.all::<PromptRecord>(), [second]);
    assert_eq!(world.prompt_chunks(), [3, 3]);
    let kept = prompt("acme2", "hello", 3, 1);
    world.upload(&kept, 0).unwrap();
    world.upload(&prompt("acme", "unfinished", 4, 2), 0).unwrap();
    world.edit(vec![TenantEdit::Remove("acme".into())]).unwrap();
    assert_eq!(world.all::<PromptRecord>(), [kept]);
    assert_eq!(world.prompt_chunks(), [1, 1]);
}

#[test]
fn prompts_and_unfinished_uploads_are_bounded() {
    let mut world = World::new();
    world.edit(vec![plain("acme")]).unwrap();
    let numbered = |upload: u64, chunks| prompt("acme", &upload.to_string(), upload, chunks);
    assert_matches!(world.upload(&numbered(0, 513), 0), Err(Rejection::OutOfBounds { .. }));
    for upload in 1..=5 {
        world.upload(&numbered(upload, 2), 0).unwrap();
    }
    assert_eq!(world.prompt_chunks(), [4, 8]);
    assert_eq!(world.upload(&numbered(1, 2), 1), Err(Rejection::PromptNotStaged));
    let late = PromptRecord { uploaded_at: AT.plus_ms(600_000), ..prompt("default", "a", 6, 1) };
    world.upload(&late, 0).unwrap();
    assert_eq!(world.prompt_chunks(), [1, 1]);
    for upload in 100..356 {
        world.upload(&numbered(upload, 1), 0).unwrap();
    }
    assert_matches!(world.upload(&numbered(356, 1), 0), Err(Rejection::OverLimit { .. }));
    world.upload(&prompt("acme", "100", 357, 1), 0).unwrap();
}
