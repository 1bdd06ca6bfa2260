use std::fmt::Write as _;

use super::*;

/// Each user and trunk belongs to the tenant that its name starts with. It holds the author's tenant.
struct Tenants(Option<&'static str>);

impl NumberContext for Tenants {
    fn is_carrier(&self, target: &NumberTarget<'_>) -> bool {
        target.to_string() == "trunk:upstream"
    }

    fn author_tenant(&self) -> Option<&str> {
        self.0
    }

    fn tenant_of(&self, target: &NumberTarget<'_>, _: Option<&str>) -> Option<Name> {
        let target = target.to_string();
        ["acme", "beta"]
            .into_iter()
            .find(|tenant| target.contains(&format!(":{tenant}")))
            .map(Name::from)
    }

    fn has_tenant(&self, tenant: &str) -> bool {
        ["acme", "beta"].contains(&tenant)
    }
}

fn plan(
    table: &NumberTable,
    author: Option<&'static str>,
    change: Result<NumberChange, NumberError>,
) -> Result<NumberPlan, String> {
    let id = PageId { change: 0, index: 0 };
    change
        .and_then(|change| change.plan(table, &Tenants(author), |_| id))
        .map_err(|error| error.to_string())
}

fn import(file: &str) -> Result<NumberChange, NumberError> {
    NumberFile::read(file.as_bytes(), "49").map(NumberChange::Import)
}

fn table() -> NumberTable {
    let file = "\u{feff}Number,Tenant,Target\r\n# Berlin\r\n\"+4940100\",\"beta\",\"trunk:beta\"\r\n\
                +49301XX, ,pbx:acme@H\r\n,,\r\n+4950100,acme,number:+4930150";
    plan(&NumberTable::default(), None, import(file)).unwrap().table.unwrap()
}

fn rows(table: &NumberTable) -> String {
    table.entries().map(|entry| format!("{entry}\n")).collect()
}

#[test]
fn an_exported_table_imports_without_a_change() {
    let exported = "+4930100..+4930199,acme,pbx:acme@h\n+4940100,beta,trunk:beta\n\
                    +4950100,acme,number:+4930150\n";
    assert_eq!(rows(&table()), exported);
    let again = plan(&table(), None, import(exported)).unwrap();
    assert!(again.table.is_none() && again.effects.is_empty());
    assert_eq!(again.counts, NumberCounts { unchanged: 102, ..NumberCounts::default() });
}

#[test]
fn a_bad_row_rejects_the_file_and_names_its_line() {
    for (row, error) in [
        ("+4960101", "line 3: expected the three columns"),
        ("030555,,trunk:acme", "line 3: \"030555\" is invalid: expected + and"),
        ("30555100,,trunk:acme", "line 3: \"30555100\" has no +"),
        ("4.96E+09,,trunk:acme", "line 3: \"4.96E+09\" is in scientific notation"),
        ("+4960101-109,,trunk:acme", "line 3: \"+4960101-109\" is invalid"),
        ("+4960101,,acme", "line 3: \"acme\" is invalid: expected user:"),
        ("+49601XX,,trunk:acme", "line 3: +4960100 is also on line 1"),
        ("+4960101,,trunk:gone", "line 3: trunk:gone does not exist"),
        ("+4960101,,trunk:upstream", "line 3: trunk:upstream is a carrier"),
        ("+4960101,beta,trunk:acme", "line 3: trunk:acme does not belong to tenant \"beta\""),
        (
            "+4960101,,trunk:acme trunk:beta",
            "line 3: trunk:beta does not belong to tenant \"acme\"",
        ),
        ("+4960101,,trunk:acme trunk:upstream", "line 3: trunk:upstream is a carrier"),
        ("+4960101,,+4970100 trunk:acme", "line 3: \"+4970100 trunk:acme\" is invalid: a call"),
        ("+4960101,acne,number:+4970100", "line 3: tenant \"acne\" does not exist"),
        ("+4960101,,number:+4970100", "line 3: +4960101 needs a tenant"),
        ("+49401XX,,trunk:acme", "line 3: +4940100 belongs to tenant \"beta\""),
        ("+4930150,,number:+4950100", "line 3: calls to +4930150 would be forwarded in a loop"),
    ] {
        let file = format!("+4960100,,trunk:acme\n\n{row}\n");
        let found = plan(&table(), None, import(&file)).unwrap_err();
        assert!(found.starts_with(error), "{row}: {found}");
    }
    assert!(plan(&table(), None, import(HEADER)).unwrap_err().starts_with("the file has no"));
}

#[test]
fn rerouting_and_removing_are_destructive_and_split_ranges() {
    let rerouted = plan(&table(), None, import("+4930110,,user:acme1@h\n+4930200,,trunk:acme"));
    let NumberPlan { table: next, counts, effects } = rerouted.unwrap();
    assert_eq!(effects, ["reroutes +4930110 from pbx:acme@h to user:acme1@h"]);
    assert_eq!((counts.added, counts.changed, next.unwrap().count()), (1, 1, 6));
    let remove =
        |range: &str| plan(&table(), None, Ok(NumberChange::Remove(range.parse().unwrap())));
    let removed = remove("+4930150..+4940999").unwrap();
    assert_eq!(removed.effects.len(), 3, "two tenants and a forwarded number: {removed:?}");
    assert!(rows(&removed.table.unwrap()).starts_with("+4930100..+4930149,acme,pbx:acme@h\n+4950"));
    assert!(remove("+4990100").is_err());
}

#[test]
fn a_tenant_reroutes_only_its_own_numbers_and_learns_nothing_of_others() {
    let as_acme = |table: &NumberTable, row: &str| plan(table, Some("acme"), import(row));
    assert_eq!(as_acme(&table(), "+4930110,,number:+4970100").unwrap().counts.changed, 1);
    for row in ["+4940100,,trunk:acme", "+4990100,,trunk:acme", "+4930XXX,,trunk:acme"] {
        assert!(as_acme(&table(), row).unwrap_err().contains("not assigned to your tenant"));
    }
    let listed = as_acme(&table(), "+4930110,,trunk:acme1 pbx:acme@h +4970100").unwrap();
    assert!(rows(&listed.table.unwrap()).contains("acme,trunk:acme1 pbx:acme@h number:+4970100\n"));
    assert!(
        as_acme(&table(), "+4930110,,trunk:acme trunk:beta")
            .unwrap_err()
            .contains("does not exist")
    );

    let large = plan(&table(), None, import("+4960XXXXX,,trunk:acme")).unwrap().table.unwrap();
    let mut splits = String::new();
    (0..MAX_TENANT_SPLITS)
        .for_each(|index| writeln!(splits, "+4960{index:05},,user:acme@h").unwrap());
    assert!(as_acme(&large, &splits).unwrap_err().starts_with("your tenant has"));
}

#[test]
fn fuzzed_number_files_cause_no_panic() {
    let file = format!(
        "{HEADER}\n+4930555100,acme,trunk:office +4915112345678\n# A range.\n\
         +4930555200..+4930555299,,\"user:ann@acme.example\"\n"
    );
    holdline_fuzz::text(&[file], 2_000, |file| import(file).is_ok());
}
