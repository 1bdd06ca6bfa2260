//! Profiles, rows, imports and the table of tenants.

use std::sync::Arc;

use holdline_model::limit::Capacity;
use holdline_model::tenant::{MAX_ROW_BYTES, TenantLimits, TenantRecord};
use holdline_model::{Millis, Name};

use super::load_cluster;
use crate::{
    ClusterKey, ConfigEdit, ConfigHistory, ConfigKey, ConfigSection, NewConfig, ParsedRow,
    ResourceChange, SecretCipher, SharedConfig, TenantRow, TenantTable, hide_secrets, rows,
};

const DOCUMENT: &str = r#"[[profile]]
name = "small"
description = "Small offices"
channels = 10
cps = 2
sell_deck = "retail"
inbound = { max_duration_s = 3600, callee = [{ format = "e164", country = 49 }] }
trunk = { channels = 8, codecs = ["PCMA", "G722"], inbound.callee = [{ strip = 1 }, { strip = 2 }] }
domain.srtp = "required"
barring = [{ name = "premium", prefixes = ["+49900"] }]
[[deck]]
name = "retail"
currency = "EUR"
[[trunk]]
name = "carrier"
address = "198.51.100.1"
[[route]]
prefix = ""
trunks = ["carrier"]
"#;

const ACME: &str = r#"[[tenant]]
name = "acme"
profile = "small"
channels = 20
inbound.max_duration_s = 60

[[trunk]]
name = "office"
tenant = "acme"
address = "192.0.2.1"
inbound.callee = [{ strip = 3 }]

[[domain]]
name = "acme.example"
tenant = "acme"

[[application]]
name = "ivr"
tenant = "acme"
url = "https://acme.example/ivr"
"#;

fn document(text: &str) -> Arc<SharedConfig> {
    Arc::new(load_cluster(text).unwrap().0)
}

fn parse(text: &str) -> Result<ParsedRow, String> {
    TenantRow::parse(text, &document(DOCUMENT)).map_err(|error| error.to_string())
}

fn cipher() -> SecretCipher {
    SecretCipher::new(&ClusterKey::first([1; 32]))
}

/// Returns a table with the rows `acme` and `beta`, which both have the application `ivr`.
fn table() -> TenantTable {
    let mut table = TenantTable::new(document(DOCUMENT));
    let beta = ACME.replace("acme", "beta").replace("office", "shop").replace(".2.1", ".2.2");
    for text in [ACME, beta.as_str()] {
        table.put(Arc::new(parse(text).unwrap().row));
    }
    table
}

/// Returns the edit for a command such as `set office channels=1`.
fn edit(section: ConfigSection, line: &str) -> ConfigEdit {
    let mut words = line.split(' ');
    let verb = words.next().unwrap();
    let name = words.next().unwrap().to_owned();
    let keys = words.map(|word| word.split_once('=').unwrap()).map(|(key, text)| {
        (key.to_owned(), (!text.is_empty()).then(|| section.read_value(key, text)))
    });
    let change = match verb {
        "add" => ResourceChange::Add(keys.collect()),
        "set" => ResourceChange::Set(keys.collect()),
        _ => ResourceChange::Remove,
    };
    ConfigEdit { section, name, change }
}

fn split(file: &str) -> Result<Vec<rows::ImportedRow>, crate::ConfigError> {
    rows::split(file.as_bytes()).map(|imported| imported.rows)
}

/// Returns the first error of an import, whether splitting or validating finds it.
fn import_error(file: &str) -> String {
    let document = document(DOCUMENT);
    let invalid = |row: &rows::ImportedRow| {
        TenantRow::parse(&row.text, &document).err().map(|error| row.locate(error))
    };
    match split(file) {
        Ok(rows) => rows.iter().find_map(invalid).expect(file).to_string(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_row_inherits_key_by_key_and_its_terms_have_only_its_own_keys() {
    let ParsedRow { row, terms, .. } = parse(ACME).unwrap();
    let tenant = row.tenant().unwrap();
    assert_eq!(tenant.capacity, Capacity { cps: Some(2), channels: Some(20) });
    assert_eq!(tenant.description, "");
    assert_eq!(tenant.inbound.callee.len(), 1, "a nested table is merged");
    assert_eq!(tenant.inbound.max_duration.unwrap().as_secs(), 60);
    let trunk = &row.resources.trunks[0];
    assert_eq!(trunk.policy.inbound.callee.len(), 1, "a list is replaced");
    assert_eq!((trunk.capacity.channels, trunk.probe), (Some(8), false));
    assert_eq!(trunk.policy.media.codecs, ["PCMA", "G722"]);
    let capacity = Capacity { cps: None, channels: Some(20) };
    assert_eq!(terms.limits, TenantLimits { capacity, ..TenantLimits::default() });
    assert_eq!(terms.trunks, [(Name::from("office"), Capacity::default())]);
    assert_eq!(row.routes().sell.deck.as_deref(), Some("retail"));
}

#[test]
fn a_tenant_means_the_same_in_the_document_and_as_a_row() {
    let row = parse(ACME).unwrap().row.resources;
    let listed = document(&format!("{DOCUMENT}{ACME}"));
    assert_eq!(listed.tenants, row.tenants);
    assert_eq!(listed.trunks[1..], row.trunks[..]);
    assert_eq!(listed.domains, row.domains);
    let carrier =
        document(&format!("{DOCUMENT}{}", ACME.replace("address", "role = 'carrier'\naddress")));
    assert_eq!(carrier.trunks[1].capacity, Capacity::default());
}

#[test]
fn a_mistake_in_a_profile_is_reported_once_at_its_line() {
    for (old, new, expected) in [
        ("cps = 2", "cps = 0", "5:7: profile.cps: 0 is out of range"),
        (
            "channels = 8",
            "tech_prefix = '1'",
            "8:11: profile.trunk.tech_prefix: a profile cannot set",
        ),
        ("channels = 8", "stir.sign = true", "profile.trunk.stir.sign: there is no signing key"),
        ("\"required\"", "\"on\"", "9:15: profile.domain.srtp"),
    ] {
        for tenants in ["", ACME] {
            let error = load_cluster(&(DOCUMENT.replace(old, new) + tenants)).unwrap_err();
            assert!(error.contains(expected) && error.lines().count() == 1, "{error}");
        }
    }
}

#[test]
fn a_profile_has_no_key_that_names_a_file() {
    fn has_file(keys: &[ConfigKey]) -> bool {
        keys.iter().any(|key| key.names_a_file() || has_file(&key.keys))
    }
    assert!(!has_file(ConfigSection::Profile.keys()));
    // A row is checked for the file keys of its tables, and not for those of their subtables.
    for section in [ConfigSection::Trunk, ConfigSection::Application, ConfigSection::Webhook] {
        assert!(!section.keys().iter().any(|key| has_file(&key.keys)), "{section:?}");
    }
}

#[test]
fn a_row_is_rejected_with_the_key_and_the_cause() {
    let in_trunk = |keys: &str| ACME.replace("address =", &format!("{keys}\naddress ="));
    let hook = "[[webhook]]\nname = 'w'\nurl = 'https://h/'\nsecret_file = '/etc/shadow'";
    let barrings: String =
        (0..33).map(|n| format!("[[barring]]\nname = 'b{n}'\nprefixes = ['1']\n")).collect();
    for (text, expected) in [
        (in_trunk("tls_ca = '/ca.pem'"), "trunk.tls_ca: a row cannot name a file"),
        (in_trunk("role = 'carrier'"), "cannot be a carrier"),
        (in_trunk("register = true"), "cannot register"),
        (in_trunk("probe = 'yes'"), "write it as probe = true"),
        (in_trunk("outbound.callee = ['e164']"), "callee = [{ prefix = \"…\", strip = 1 }]"),
        (in_trunk("media = 'direct'"), "trunk.codecs: a list of codecs needs the relay"),
        (in_trunk("media = 'direct'"), "(the value comes from profile \"small\")"),
        (ACME.replace("channels", "currency = 'USD'\nchannels"), "mixed currencies"),
        (ACME.replace("\"small\"", "\"smal\""), "did you mean \"small\"?"),
        (ACME.replace("\"acme\"\naddress", "\"beta\"\naddress"), "not of \"beta\""),
        (ACME.replace("acme", "default"), "cannot be a row"),
        (format!("{ACME}{hook}"), "webhook.secret_file: a row cannot name a file"),
        (format!("{ACME}[[route]]\nprefix = ''"), "belongs in the configuration document"),
        (format!("{ACME}{barrings}"), "33 entries, but the limit is 32"),
        ("#".repeat(MAX_ROW_BYTES + 1), "the limit for a row is 65536"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(expected) && !error.contains("<row>"), "{expected}: {error}");
    }
    for (keys, expected) in
        [("tls_ca = '/ca.pem'", "import:10:10: trunk.tls_ca"), ("media = 'direct'", "import:7:1: ")]
    {
        let row = split(&in_trunk(keys)).unwrap().remove(0);
        let error = TenantRow::parse(&row.text, &document(DOCUMENT)).unwrap_err();
        let error = row.locate(error).to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_row_is_parsed_again_only_if_the_document_changes_what_it_uses() {
    let row = parse(ACME).unwrap().row;
    for (old, new, expected) in [
        ("cps = 2", "cps = 3", true),
        ("G722", "PCMU", true),
        ("EUR", "USD", true),
        ("cps = 2", "cps   =   2 # two", false),
        ("+49900", "+49137", false),
        ("Small", "Tiny", false),
        ("198.51.100.1", "198.51.100.2", false),
    ] {
        let changed = document(&DOCUMENT.replace(old, new));
        assert_eq!(row.is_affected(&document(DOCUMENT), &changed), expected, "{new}");
    }
}

#[test]
fn a_recorder_exists_and_is_not_another_customers() {
    let naming = |name: &str| {
        ACME.replace("channels = 20", &format!("channels = 20\nrecording.recorder = '{name}'"))
    };
    parse(&naming("office")).unwrap();
    assert!(parse(&naming("carier")).unwrap_err().contains("did you mean \"carrier\"?"));
    let row = parse(&naming("carrier")).unwrap().row;
    let renamed = document(&DOCUMENT.replace("\"carrier\"", "\"other\""));
    assert!(row.is_affected(&document(DOCUMENT), &renamed));
    let for_all = format!("{DOCUMENT}{ACME}[recording]\nrecorder = 'office'\n");
    assert!(load_cluster(&for_all).unwrap_err().contains("another customer's"));
}

#[test]
fn a_stored_row_keeps_its_secrets_and_is_unusable_without_its_profile() {
    let acme = Name::from("acme");
    let login = edit(
        ConfigSection::Trunk,
        "set office credentials.username=u credentials.password=hunter2",
    );
    let text = rows::edit(&acme, ACME, &login).unwrap();
    assert_eq!(rows::replace(&text, &hide_secrets(&text)).unwrap(), text);
    let ParsedRow { row, terms, .. } = parse(&text).unwrap();
    let record = TenantRecord { name: acme, version: 7, text: cipher().encrypt(&text), terms };
    let loaded = TenantRow::load(&record, &cipher(), &document(DOCUMENT));
    assert!(loaded.resources == row.resources && !loaded.text.contains("hunter2"));
    let broken = loaded.reload(&cipher(), &document("[sip]"));
    assert!(broken.error.as_ref().unwrap().contains("there is no profile \"small\""));
    assert_eq!((broken.version, broken.profile.as_deref()), (7, Some("small")));
    assert_eq!(broken.routes().barrings.len(), 1, "its calls are barred");
}

#[test]
fn an_edit_of_a_row_names_the_tenant_and_cannot_change_it() {
    let acme = Name::from("acme");
    let edited = |before: &str, section, line: &str| {
        rows::edit(&acme, before, &edit(section, line)).map_err(|error| error.to_string())
    };
    let tenant = edited("", ConfigSection::Tenant, "set acme profile=small").unwrap();
    let barred = edited(&tenant, ConfigSection::Barring, "add b@acme prefixes=+882").unwrap();
    assert!(barred.contains("name = \"b\"") && barred.contains("tenants = [\"acme\"]"), "{barred}");
    assert_eq!(parse(&barred).unwrap().row.resources.barrings[0].name.as_str(), "b@acme");
    let moved = edited(ACME, ConfigSection::Trunk, "set office tenant=beta").unwrap_err();
    assert!(moved.contains("holdline trunk remove office"), "{moved}");
    let inline = "[[tenant]]\nname = \"acme\"\ninbound = { max_duration_s = 60 }\n";
    let reset = edited(inline, ConfigSection::Tenant, "set acme inbound.max_duration_s=");
    assert_eq!(reset.unwrap(), "[[tenant]]\nname = \"acme\"\n");
}

#[test]
fn the_document_overrides_a_row_until_it_drops_the_tenant() {
    let mut table = table();
    let before = table.clone();
    table.set_document(document(&format!("{DOCUMENT}[[tenant]]\nname = 'acme'")));
    assert!(table.row("acme").is_none() && table.stored("acme").is_some());
    assert!(table.trunk("office").is_none() && table.domain("acme.example").is_none());
    assert!(table.names(None).map(Name::as_str).eq(["acme", "beta", "default"]));
    assert!(table.names(Some("beta")).map(Name::as_str).eq(["default"]));
    assert_eq!(table.owners(ConfigSection::Application, "ivr"), [Name::from("beta")]);
    assert_eq!(table.tenants_of_profile("small"), 2);

    let rival = parse(&ACME.replace("\"acme\"", "\"rival\"")).unwrap().row;
    assert!(before.conflict(&rival).unwrap().contains("tenant \"acme\" already uses"));
    assert_eq!(table.conflict(&rival), None);
    table.put(Arc::new(rival));
    assert!(table.conflict_under(document(DOCUMENT)).is_some());
    table.remove("rival");
    table.set_document(document(DOCUMENT));
    assert_eq!(table.trunk("office").unwrap().tenant.as_str(), "acme");
    let applications = table.resources(ConfigSection::Application, None);
    assert!(applications.map(|(name, _)| name.to_string()).eq(["ivr@acme", "ivr@beta"]));
    table.remove("beta");
    assert_eq!(
        (table.row_count(), table.tenants_of_profile("small"), before.row_count()),
        (1, 1, 2)
    );
}

#[test]
fn an_unusable_row_keeps_its_names_so_that_an_edit_can_repair_it() {
    let mut table = table();
    let text = ACME.replace("address =", "unknown = 1\naddress =").into();
    let broken = TenantRow { text, ..parse(ACME).unwrap().row }.reload(&cipher(), table.document());
    table.put(Arc::new(broken));
    assert!(table.unusable().count() == 1 && table.trunk("office").is_none());
    let placed = table.placement(&edit(ConfigSection::Trunk, "set office unknown="), None);
    assert_eq!(placed.unwrap().as_deref(), Some("acme"));
    let rival = parse(&ACME.replace("\"acme\"", "\"rival\"")).unwrap().row;
    assert!(table.conflict(&rival).is_some());
    table.remove("acme");
    assert_eq!(table.conflict(&rival), None);
}

#[test]
fn an_edit_goes_to_the_row_that_has_or_gets_the_resource() {
    use ConfigSection::{Application, Barring, Route, Tenant, Trunk};
    let table = table();
    for (section, line, scope, expected) in [
        (Tenant, "add new profile=small", None, "new"),
        (Tenant, "set acne cps=1", None, "did you mean \"acme\""),
        (Tenant, "set default cps=1", None, "the document"),
        (Tenant, "remove acne", None, "did you mean \"acme\""),
        (Route, "add +1 tenants=acme", None, "the document"),
        (Trunk, "set office cps=1", None, "acme"),
        (Trunk, "set carrier tenant=acme", None, "the document"),
        (Trunk, "add new tenant=beta", None, "beta"),
        (Trunk, "add new tenant=beta tls_ca=/ca.pem", None, "the document"),
        (Trunk, "add office tenant=beta", None, "already exists"),
        (Trunk, "remove office", Some("beta"), "there is no trunk"),
        (Trunk, "remove carrier", Some("beta"), "there is no trunk"),
        (Barring, "add b tenants=acme", None, "acme"),
        (Barring, "add b tenants=acme,beta", None, "the document"),
        (Application, "remove ivr", None, "ivr@acme or ivr@beta"),
        (Application, "remove ivr", Some("beta"), "beta"),
        (Application, "remove ivr@acme", Some("beta"), "there is no application"),
    ] {
        match table.placement(&edit(section, line), scope.map(Name::from).as_ref()) {
            Ok(row) => assert_eq!(row.as_deref().unwrap_or("the document"), expected, "{line}"),
            Err(error) => {
                assert!(
                    expected.contains(' ') && error.to_string().contains(expected),
                    "{line}: {error}"
                );
            }
        }
    }
}

#[test]
fn the_document_may_name_the_trunk_of_a_row_only_in_the_cluster() {
    let text = format!("{DOCUMENT}[[route]]\nprefix = '+4930'\ntrunks = ['office']\n");
    let offline = load_cluster(&text).unwrap_err();
    assert!(offline.contains(":22:11:") && offline.contains("holdline config plan"), "{offline}");
    let stored = SharedConfig::from_stored(&text).unwrap();
    assert_eq!(stored.unknown_names(&stored.defined_names()).len(), 1);
    assert!(stored.unknown_names(&table().defined_names()).is_empty());

    let history = ConfigHistory { versions: Vec::new(), cipher: cipher(), tenants: Some(table()) };
    let plan = |text: String| {
        history.plan(&NewConfig::Text(text), Millis(1)).map_err(|error| error.to_string())
    };
    let misspelled = plan(text.replace("office", "ofice")).unwrap_err();
    assert!(misspelled.contains("there is no trunk \"ofice\""), "{misspelled}");
    let taken = plan(DOCUMENT.replace("carrier", "office")).unwrap_err();
    assert!(taken.contains("the configuration document already uses"), "{taken}");
    let command = plan(text).unwrap().command;
    assert_eq!(command.profiles["small"].trunk.channels, Some(8));
    assert_eq!(command.deck_currencies.len(), 1);
}

#[test]
fn a_profile_or_deck_that_the_document_uses_cannot_be_removed() {
    let text = format!("{DOCUMENT}{ACME}");
    for (section, line, expected) in [
        (ConfigSection::Profile, "remove small", "still used by tenant \"acme\""),
        (ConfigSection::Deck, "remove retail", "still used by profile \"small\""),
    ] {
        let error = edit(section, line).apply(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_import_is_split_by_tenant_in_any_order() {
    let beta = "[[trunk]]\nname = 'shop'\ntenant = 'beta'\naddress = '192.0.2.2'\n[trunk.inbound]\nuser_phone = true\n";
    let tenant = "[[tenant]]\nname = 'beta'\ndescription = '''\n[[trunk]]\n'''\n";
    let rows = split(&format!("# all\n{beta}\n# Acme\n{ACME}\n{tenant}")).unwrap();
    let texts: Vec<_> =
        rows.iter().map(|row| (row.tenant.as_str(), row.line, row.text.clone())).collect();
    assert_eq!(texts, [("beta", 31, format!("{beta}\n{tenant}")), ("acme", 10, ACME.to_owned())]);
}

#[test]
fn a_tenant_repeats_in_csv_for_further_trunks() {
    let file = "\u{feff}name;profile;description;channels;trunk.name;trunk.address;trunk.codecs\r\n\
        acme;small;\"[1]\";20;office;192.0.2.1;PCMA,PCMU\r\n\r\nbeta;;;;;;\r\nacme;small;;;shop;192.0.2.2;\r\n";
    let rows = split(file).unwrap();
    assert_eq!(rows.iter().map(|row| row.line).collect::<Vec<_>>(), [2, 4]);
    let acme = parse(&rows[0].text).unwrap().row.resources;
    assert_eq!((acme.tenants[0].description.as_str(), acme.trunks.len()), ("[1]", 2));
    assert_eq!(acme.trunks[0].policy.media.codecs, ["PCMA", "PCMU"]);
    assert_eq!(split(&rows[0].text).unwrap()[0].text, rows[0].text);
}

#[test]
fn an_error_in_an_import_names_the_line_of_the_file() {
    let first = "[[tenant]]\nname = 'first'\n\n";
    for (file, expected) in [
        (format!("{first}{}", ACME.replace("192.0.2.1", "a b")), "import:13:11: trunk.address"),
        (format!("{first}[[tenant]]\nname = second"), "import:5:1: invalid TOML"),
        (format!("{first}{first}"), "import:4:1: tenant \"first\" is already defined in line 1"),
        (
            format!("{first}[[trunk]]\nname = 'a'"),
            "import:4:1: this trunk does not name one tenant",
        ),
        (format!("{first}[[trunk]]\ntenant = 'x'"), "import:4:1: the file has no [[tenant]] named"),
        (format!("{first}[[route]]\nprefix = ''"), "import:4:1: an import has only the tables"),
        ("name,chanels\n".to_owned(), "import:1:1: unknown column \"chanels\"; did you mean"),
        ("name,cps\r\na,1\r\n\r\nb,many\r\n".to_owned(), "import:4:1: tenant.cps"),
        ("name,cps\na,1\na,2\n".to_owned(), "import:3:1: tenant \"a\" has another cps in line 2"),
        ("name,cps\na,1,2\n".to_owned(), "line 2: the row has more cells"),
        ("name,Max Spend\na,1\n".to_owned(), "unknown column \"Max Spend\""),
        ("name,Blocked\na,no\nb,yes\n".to_owned(), "line 3, column \"Blocked\""),
        ("name,description\na,\"x\nb,y\n".to_owned(), "line 2: a quote is not closed"),
        ("name,cps\n".to_owned(), "is empty"),
    ] {
        let error = import_error(&file);
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn fuzzed_imports_cause_no_panic() {
    let document = load_cluster(DOCUMENT).unwrap().0;
    let csv = "name,profile,trunk.name,trunk.address\nacme,small,office,\"192.0.2.1:5060\"\n";
    holdline_fuzz::text(&[ACME, csv], 300, |file| {
        let Ok(rows) = split(file) else { return false };
        for row in rows {
            _ = TenantRow::parse(&row.text, &document)
                .map_err(|error| row.locate(error).to_string());
        }
        true
    });
}
