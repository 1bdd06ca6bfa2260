//! Each kind of file, as people save it, gives the same result as a clean one.

use super::*;

/// Runs `holdline KIND import`, or `deck apply`.
pub(super) fn import(cluster: &TestCluster, kind: &str, bytes: &[u8], options: &[&str]) -> Ran {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    let path = file.path().to_str().unwrap();
    let command: &[&str] = match kind {
        "deck" => &["deck", "apply", "retail", path],
        "dispatcher" => &["config", "import", "--algorithm=4", "--dispatcher", path],
        _ => &[kind, "import", path],
    };
    holdline(&[command, options, &["--url", &cluster.url]].concat())
}

/// Returns a table as Windows, spreadsheets, databases and other locales write it.
fn saved(rows: &[&[&str]]) -> Vec<(&'static str, Vec<u8>)> {
    let join = |separator: &str, end: &str, cell: &dyn Fn(usize, &str) -> String| -> String {
        let line = |(line, row): (usize, &&[&str])| {
            row.iter().map(|text| cell(line, text)).collect::<Vec<_>>().join(separator) + end
        };
        rows.iter().enumerate().map(line).collect()
    };
    let quoted = |_, text: &str| format!("\"{}\"", text.replace('"', "\"\""));
    let needed = |line, text: &str| {
        if text.contains([',', '"', ';']) { quoted(line, text) } else { text.to_owned() }
    };
    let german = |line, text: &str| match text {
        "true" => "WAHR".to_owned(),
        _ if text.parse::<f64>().is_ok() => text.trim_prefix('+').replace('.', ","),
        _ => needed(line, text),
    };
    let capitals = |line, text: &str| {
        if line == 0 || text == "true" {
            text.to_uppercase().replace('_', " ")
        } else {
            needed(line, text)
        }
    };
    let reversed: String = rows
        .iter()
        .map(|row| {
            row.iter().rev().map(|text| quoted(0, text)).collect::<Vec<_>>().join(",") + "\n"
        })
        .collect();
    let latin = |text: String| text.chars().map(|c| u8::try_from(c).unwrap()).collect();
    vec![
        ("byte order mark", format!("\u{feff}{}", join(",", "\r\n", &needed)).into()),
        ("all quoted", join(",", "\n", &quoted).into()),
        ("German Excel", latin(join(";", "\r\n", &german))),
        (
            "Unicode text",
            format!("\u{feff}{}", join("\t", "\r\n", &needed))
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect(),
        ),
        ("old Mac", join(",", "\r", &needed).into()),
        ("capitals and empty columns", join(",", ",,\n,,,\n", &capitals).into()),
        (
            "title and total",
            format!(
                "Export of December,,\n\n{}\nTotal: {} rows\n",
                join(",", "\n", &needed),
                rows.len() - 1
            )
            .into(),
        ),
        ("reversed", reversed.into()),
        ("separator line", format!("sep=;\r\n{}", join(";", "\r\n", &needed)).into()),
    ]
}

#[test]
fn every_way_to_save_a_table_gives_the_same_result() {
    let cluster = TestCluster::of(1);
    let kinds: [(&str, &[&[&str]], &str); 5] = [
        (
            "tenant",
            &[
                &["name", "description", "credit_limit", "allow_premium"],
                &["bakery", "Bäckerei \"Müller\", Köln", "1250.5", "true"],
                &["garage", "Straßenwacht Süd", "20", ""],
            ],
            "no changes",
        ),
        (
            "user",
            &[
                &["user", "password", "tenant"],
                &["anna@example.com", "correct\"horse,battery", "acme"],
                &["bernd@example.com", "grüße-aus-köln-4711", ""],
            ],
            "2 unchanged",
        ),
        (
            "number",
            &[
                &["number", "tenant", "target"],
                &["+4930555100", "default", "trunk:carrier-a"],
                &["+4930555101", "acme", "+4915112345678"],
            ],
            "2 unchanged",
        ),
        (
            "deck",
            &[
                &["prefix", "destination", "rate_eur", "increment"],
                &["225", "Côte d'Ivoire", "0.31", "60/60"],
                &["90", "Türkei", "0.045", "1/1"],
            ],
            "no changes",
        ),
        (
            "dispatcher",
            &[
                &["id", "setid", "destination", "flags", "attrs"],
                &["1", "1", "sip:192.0.2.1:5060", "0", ""],
                &["2", "1", "sip:192.0.2.2:5060", "0", ""],
            ],
            "no changes",
        ),
    ];
    for (kind, rows, unchanged) in kinds {
        let files = saved(rows);
        import(&cluster, kind, &files[1].1, &["--yes"]).assert_success();
        for (how, file) in files {
            let ran = import(&cluster, kind, &file, &["--dry-run"]);
            assert!(
                ran.result.is_ok() && ran.out.contains(unchanged),
                "{kind}, {how}: {:?}\n{}",
                ran.result,
                ran.out
            );
        }
    }
    has(&shown(&cluster, &["tenant", "export"]), &["Bäckerei", "credit_limit = 1250.5"]);
    let workbook = include_bytes!("../../../core/deck/tests/rates/files/numbers.xlsx");
    has(
        &import(&cluster, "number", workbook, &[]).out,
        &["ignored columns: Note", "line 3: +4930555100", "1 unchanged"],
    );
}

#[test]
fn a_doubtful_or_oversized_table_is_refused_with_its_cause() {
    let cluster = TestCluster::of(1);
    let many: String = (0..=200_000).map(|n| format!("t{n}\n")).collect();
    for (kind, file, cause) in [
        ("tenant", "name;credit_limit\nbakery;1.000\n", ":2:1: column \"credit_limit\": \"1.000\""),
        ("tenant", &format!("name\n{many}"), "more than 200000 tenants"),
        ("number", "number,target,Status\n+4930555100,trunk:carrier-a,cancelled\n", "not in use"),
        ("tenant", "name,Billing type\nbakery,Prepaid\n", "add a column \"prepaid\""),
        ("tenant", "name,Status\nbakery,On hold\n", "not in use"),
        ("tenant", "name,currency,credit_limit\nbakery,EUR,$50\n", "the tenant's currency"),
        ("tenant", "name,Balance\nbakery,50\n", "tenant top-up"),
        ("user", "user,password\nb@example.com,********\n", "placeholder"),
        ("user", "user,password\nb@example.com,#NAME?\n", "placeholder"),
        ("deck", &",".repeat(3 << 20), "longer than"),
        ("number", &",".repeat(3 << 20), "longer than"),
        ("deck", &format!("prefix,EUR\n{}", ",".repeat(3 << 20)), "longer than"),
        ("user", "%PDF-1.7", "a PDF"),
    ] {
        has(&import(&cluster, kind, file.as_bytes(), &["--dry-run"]).error().1, &[cause]);
    }
}

#[test]
fn a_tenfold_price_needs_a_confirmation_and_a_special_price_is_one_row() {
    let cluster = TestCluster::of(1);
    let run = |line: &str| shown(&cluster, &line.split(' ').collect::<Vec<_>>());
    import(&cluster, "deck", b"prefix,name,EUR\n33,France,0.01\n49,Germany,0.02\n", &[])
        .assert_success();
    let jump = import(&cluster, "deck", b"prefix,name,EUR\n33,France,1\n49,Germany,0.02\n", &[]);
    has(&jump.error().1, &["price of 1 prefix in deck \"retail\" tenfold"]);
    run("deck markup special --base retail");
    for (deck, price) in [("special", "2"), ("special", "0"), ("retail", "0")] {
        let ran = holdline(&["deck", "set", deck, "49", price, "--url", &cluster.url]);
        has(&ran.error().1, &["tenfold"]);
    }
    run("deck set special 49 0.015 1/1");
    run("deck set retail 33 0.012");
    run("deck markup special --base retail --percent 50");
    has(
        &run("deck rates special"),
        &[
            "33 France 0.0180 EUR per minute, billed 60/60",
            "49 Germany 0.0150 EUR per minute, billed 1/1",
        ],
    );
    assert!(!run("deck rates special --search germ").contains("France"));
    run("deck set special 49 --remove");
    has(&run("deck export special"), &["49,\"Germany\",0.0300"]);
}
