//! Tests of how a running node follows the rows, and that it arrives where a restarted one does.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;

use holdline_config::TenantRow;
use holdline_model::TrunkKey;
use holdline_model::tenant::{
    MAX_EDITS, TenantBasis, TenantCommand, TenantEdit, TenantRecord, TenantTerms,
};
use holdline_routing::NoNames;
use holdline_runtime::active_config::MAX_PROBED_ROW_TRUNKS;
use holdline_transport::{KnownPeers as _, TrustedSources as _};

use super::super::rows::{Remerge, StaleRows};
use super::*;
use crate::plan::{ConfigChange, PlanContext, Tables, changed_rows};

const DOCUMENT: &str = "[[profile]]\nname = 'basic'\n[profile.trunk]\nprobe = false\n";

/// A node with the steps of its activator, which a test takes one at a time.
struct Running {
    node: Node,
    loader: ConfigLoader,
    active: ActiveConfig,
    remerge: Option<Remerge>,
}

/// Returns a row with one trunk at 192.0.2.0 plus `host`.
fn row(tenant: &str, trunk: &str, host: u32) -> String {
    format!(
        "[[tenant]]\nname = '{tenant}'\nprofile = 'basic'\n\
         [[trunk]]\nname = '{trunk}'\ntenant = '{tenant}'\naddress = '{}'\n",
        address(host)
    )
}

fn address(host: u32) -> IpAddr {
    std::net::Ipv4Addr::from_bits(0xc000_0200 + host).into()
}

impl Running {
    fn new() -> Self {
        let mut node = Node::new();
        node.change(DOCUMENT).unwrap();
        let mut loader = node.loader();
        let active = Arc::unwrap_or_clone(loader.load(None));
        Self { node, loader, active, remerge: None }
    }

    fn edit(&self, text: &str) -> TenantEdit {
        let parsed = TenantRow::parse(text, &self.active.shared).unwrap();
        let text = text.to_owned();
        TenantEdit::Put(TenantRecord {
            name: parsed.row.name,
            version: 0,
            text,
            terms: parsed.terms,
        })
    }

    /// Commits edits, and returns what their action would tell the activator.
    fn commit(&mut self, edits: Vec<TenantEdit>) -> StaleRows {
        let state = self.node.store.reader();
        let revision = state.tenant_index().unwrap().revision;
        let basis = TenantBasis { revision, config_version: state.config().unwrap().version };
        let names = BTreeSet::from_iter(edits.iter().map(|edit| match edit {
            TenantEdit::Put(record) => record.name.clone(),
            TenantEdit::Remove(name) => name.clone(),
        }));
        let change = TenantCommand::Change { basis, edits, at: Millis(1) };
        self.node.apply(&Command::Tenant(Box::new(change)));
        StaleRows::Named { names, revision: revision + 1 }
    }

    fn follow(&mut self, stale: &StaleRows) {
        self.loader.rows.refresh(&mut self.active, stale).unwrap();
    }

    fn put(&mut self, text: &str) {
        let stale = self.commit(vec![self.edit(text)]);
        self.follow(&stale);
    }

    fn activate(&mut self, document: &str) {
        self.node.change(document).unwrap();
        self.remerge.get_or_insert_default().restart(&self.active.shared);
        self.active = Arc::unwrap_or_clone(self.loader.load(Some(Arc::new(self.active.clone()))));
    }

    fn merge_batch(&mut self) {
        let merged = self.loader.rows.merge(&self.active, self.remerge.take().unwrap());
        self.remerge = merged.apply(&mut self.active);
    }

    fn settle(&mut self) {
        while self.remerge.is_some() {
            self.merge_batch();
        }
    }

    fn trunk_at(&self, host: u32) -> Option<&str> {
        let trunk = self.active.routing.source(&address(host).into(), &NoNames);
        assert_eq!(self.active.is_trusted(address(host)), trunk.is_some());
        trunk.map(|trunk| trunk.name.as_str())
    }

    /// Returns the destructive effects of applying a document.
    fn effects(&self, document: &str) -> String {
        let config = Arc::new(Config::from_toml(NODE, &self.node.path("node.toml")).unwrap());
        let active = Arc::new(self.active.clone());
        let context = PlanContext::new(&config, &self.node.store.reader(), &Clock::start(), active);
        let change = ConfigChange::new(NewConfig::Text(document.to_owned()));
        let change = ConfigChange { dry_run: true, ..change };
        change.plan(&context.history(), &context).unwrap().0.effects.join("; ")
    }

    fn assert_equals_restart(&self) {
        assert_eq!(describe(&self.active), describe(&self.node.start()));
    }
}

/// Returns what the lookups of a configuration say about each row.
fn describe(active: &ActiveConfig) -> String {
    let mut text = format!("{} {} {:?}\n", active.revision, active.is_settled, active.watched());
    for row in active.tenants.rows(None) {
        let is_effective = active.tenants.row(&row.name).is_some();
        writeln!(text, "{} {} {is_effective} {:?}", row.name, row.version, row.error).unwrap();
        for trunk in active.tenants.trunks_of(&row.name) {
            let found = active.tenants.trunk(&trunk.name).map(|found| &found.tenant);
            let routed = active.routing.trunk(&trunk.name).map(|own| (&own.tenant, &own.address));
            let tls = active.tls_peer(TrunkKey::of(&trunk.name)).is_some();
            writeln!(text, "  {} {found:?} {routed:?} {tls} {}", trunk.name, trunk.probe).unwrap();
        }
    }
    let trusted = (0..16).filter(|host| active.is_trusted(address(*host)));
    format!("{text}{:?}", Vec::from_iter(trusted))
}

#[tokio::test]
async fn a_row_is_added_changed_and_removed_without_loading_the_document_again() {
    let mut running = Running::new();
    let before = running.active.clone();
    running.put(&row("acme", "pbx", 1));
    assert_eq!((running.trunk_at(1), running.active.revision), (Some("pbx"), 1));
    assert!(running.active.watched().is_empty(), "the trunk has no health state");
    running.put(&row("acme", "pbx", 2));
    assert_eq!([1, 2].map(|host| running.trunk_at(host)), [None, Some("pbx")]);
    running.assert_equals_restart();
    let active = Arc::new(running.active.clone());
    assert!(Arc::ptr_eq(&active, &running.loader.load(Some(Arc::clone(&active)))), "a file check");
    let stale = running.commit(vec![TenantEdit::Remove("acme".into())]);
    running.follow(&stale);
    assert_eq!((running.trunk_at(2), running.active.revision), (None, 3));
    assert!(Arc::ptr_eq(&before.shared, &running.active.shared));
    running.assert_equals_restart();
}

#[tokio::test]
async fn checked_tables_follow_only_the_changed_rows_and_find_their_conflicts() {
    let mut running = Running::new();
    for (tenant, host) in [("a", 1), ("b", 2), ("c", 3), ("z", 4)] {
        running.put(&row(tenant, tenant, host));
    }
    let mut tables = Tables::of(&running.active);
    let imported = TenantRow::parse(&row("imported", "pbx", 9), &running.active.shared).unwrap();
    tables.put(Arc::new(imported.row)).unwrap();

    let before = running.active.tenants.clone();
    let stale =
        running.commit(vec![TenantEdit::Remove("b".into()), TenantEdit::Remove("z".into())]);
    running.follow(&stale);
    running.put(&row("a", "a", 2));
    running.put(&row("d", "d", 1));
    let changed = changed_rows(&before, &running.active.tenants);
    assert_eq!(Vec::from_iter(changed.iter().map(Name::as_str)), ["a", "b", "d", "z"]);
    tables.follow(&running.active.tenants, &changed, Arc::clone).unwrap();
    let names = Vec::from_iter(tables.tenants.rows(None).map(|row| row.name.as_str()));
    assert_eq!(names, ["a", "c", "d", "imported"]);

    let before = running.active.tenants.clone();
    running.put(&row("e", "e", 9));
    let changed = changed_rows(&before, &running.active.tenants);
    tables.follow(&running.active.tenants, &changed, Arc::clone).unwrap_err();
}

#[tokio::test]
async fn a_wide_change_to_many_rows_is_heavy_unless_it_is_a_revert() {
    let mut node = Node::new();
    node.change(DOCUMENT).unwrap();
    let mut pending = node.plan(&DOCUMENT.replace("false", "true")).unwrap();
    pending.config.confirm_by = Some(Millis(60_000));
    node.commit(pending);
    let history = ConfigHistory::read(&node.config, &node.store.reader());
    let is_heavy = |to, rows| crate::ConfigChange::new(to).is_heavy(&history, rows);
    assert!(is_heavy(NewConfig::Text(DOCUMENT.to_owned()), 50_000));
    assert!(!is_heavy(NewConfig::Text(DOCUMENT.to_owned()), 10));
    assert!(!is_heavy(NewConfig::Version(1), 50_000));
}

#[tokio::test]
async fn the_document_overrides_a_row_at_once_and_gives_it_back() {
    let mut running = Running::new();
    running.put(&row("acme", "pbx", 1));
    running.activate(&format!("{DOCUMENT}{}", row("acme", "pbx", 2)));
    assert_eq!([1, 2].map(|host| running.trunk_at(host)), [None, Some("pbx")]);
    running.settle();
    running.assert_equals_restart();
    running.activate(DOCUMENT);
    assert_eq!([1, 2].map(|host| running.trunk_at(host)), [Some("pbx"), None]);
    running.settle();
    running.assert_equals_restart();
}

#[tokio::test]
async fn a_changed_profile_reaches_every_row_although_rows_and_versions_arrive_meanwhile() {
    let mut running = Running::new();
    let named = |number: u32| row(&format!("t{number:03}"), &format!("pbx{number:03}"), number);
    for numbers in Vec::from_iter(1..=300).chunks(MAX_EDITS) {
        let edits = numbers.iter().map(|number| running.edit(&named(*number))).collect();
        let stale = running.commit(edits);
        running.follow(&stale);
    }
    let probing = DOCUMENT.replace("false", "true");
    running.activate(&probing);
    assert!(!running.active.is_settled && running.active.probed_rows().is_empty());
    running.merge_batch();
    assert!(!running.active.is_settled && !running.active.probed_rows().is_empty());
    // The rows that are already merged must follow a rollback too.
    running.activate(DOCUMENT);
    running.settle();
    assert!(running.active.is_settled && running.active.probed_rows().is_empty());

    running.activate(&probing);
    let merged = running.loader.rows.merge(&running.active, running.remerge.take().unwrap());
    running.put(&row("t001", "pbx001", 400));
    running.remerge = merged.apply(&mut running.active);
    running.settle();
    assert_eq!([1, 400].map(|host| running.trunk_at(host)), [None, Some("pbx001")]);
    assert_eq!(running.active.watched().len(), MAX_PROBED_ROW_TRUNKS);
    assert_eq!(running.active.excess_probes(), 300 - MAX_PROBED_ROW_TRUNKS);
    running.assert_equals_restart();
}

#[tokio::test]
async fn a_change_has_the_same_effects_on_rows_that_are_not_merged_yet() {
    let mut running = Running::new();
    running.put(&row("acme", "pbx", 1));
    let limited = DOCUMENT.replace("'basic'\n", "'basic'\ncps = 5\n");
    running.activate(&limited);
    for is_settled in [false, true] {
        assert_eq!(running.active.is_settled, is_settled);
        assert_eq!(running.effects(DOCUMENT), "removes the CPS limit of tenant \"acme\"");
        assert_eq!(running.effects(&limited.replace("cps = 5", "cps = 6")), "");
        running.settle();
    }
}

#[tokio::test]
async fn a_trunk_survives_its_move_to_a_row_that_is_read_ahead_of_its_entry() {
    let mut running = Running::new();
    running.put(&row("old", "pbx", 1));
    let entries = [row("new", "spare", 2), row("old", "other", 3), row("new", "pbx", 1)];
    let entries = entries.map(|text| running.commit(vec![running.edit(&text)]));
    for (stale, revision) in entries.iter().zip(2..) {
        running.follow(stale);
        assert_eq!(running.active.revision, revision);
    }
    assert_eq!(running.active.tenants.trunk("pbx").unwrap().tenant.as_str(), "new");
    running.assert_equals_restart();
}

#[tokio::test]
async fn after_missed_entries_only_the_rows_that_differ_are_parsed() {
    let mut running = Running::new();
    for (tenant, host) in [("same", 1), ("changed", 2), ("removed", 3)] {
        running.put(&row(tenant, tenant, host));
    }
    let same = Arc::clone(running.active.tenants.row("same").unwrap());
    let edits = [row("changed", "changed", 4), row("added", "added", 5)];
    running.commit(edits.iter().map(|text| running.edit(text)).collect());
    running.commit(vec![TenantEdit::Remove("removed".into())]);
    running.follow(&StaleRows::Unknown);
    assert!(Arc::ptr_eq(&same, running.active.tenants.row("same").unwrap()));
    let found = [2, 3, 4, 5].map(|host| running.trunk_at(host));
    assert_eq!(found, [None, None, Some("changed"), Some("added")]);
    running.assert_equals_restart();
}

#[tokio::test]
async fn a_row_from_a_later_release_loses_its_trunks_and_blocks_no_start() {
    let mut running = Running::new();
    running.put(&row("acme", "pbx", 1));
    let text = row("acme", "pbx", 1) + "unknown = 1\n";
    let record =
        TenantRecord { name: "acme".into(), version: 0, text, terms: TenantTerms::default() };
    let stale = running.commit(vec![TenantEdit::Put(record)]);
    running.follow(&stale);
    assert!(running.active.tenants.row("acme").unwrap().error.is_some());
    assert_eq!(running.trunk_at(1), None);
    running.assert_equals_restart();
}

#[test]
fn a_row_is_checked_for_what_its_trunks_need_of_the_node() {
    let running = Running::new();
    let setup = NodeSetup { config: &running.node.config, has_dns: false };
    let problems = |text: &str| {
        setup.row_problems(&TenantRow::parse(text, &running.active.shared).unwrap().row).concat()
    };
    let text = row("acme", "pbx", 1);
    assert_eq!(problems(&text), "");
    assert!(problems(&format!("{text}transport = 'tcp'")).contains("no IPv4 listener"));
    assert!(problems(&text.replace("192.0.2.1", "pbx.invalid")).contains("no name server"));
}
