//! What decides a price or bars a call is understood, or the file is refused.

use super::*;

fn settled(file: impl AsRef<[u8]>, layout: Value) -> Result<RateTable, String> {
    let layout = serde_json::from_value(layout).unwrap();
    let imported = import(file.as_ref(), layout, None, at(TODAY)).and_then(DeckImport::settled);
    imported.map(|deck| deck.table).map_err(|error| error.to_string())
}

fn price(table: &RateTable, number: &str, seconds: u32) -> String {
    let tariff = lookup(table, number, TODAY).unwrap().tariff;
    if tariff.status == RateStatus::Priced {
        tariff.price(Interstate, seconds).to_string()
    } else {
        "blocked".into()
    }
}

#[test]
fn the_exports_of_other_switches_are_understood() {
    let yeti = "Id,Enabled,Prefix,Rate group name,Reject calls,Initial interval,Next interval,Initial rate,Next rate,\
        Connect fee,Valid from\n1,true,33,Gold,false,60,60,0.02,0.02,0.0,2026-01-01 00:00:00 UTC\n\
        2,true,33899,Gold,true,1,1,0.0,0.0,0.0,2026-01-01 00:00:00 UTC\n";
    let astpp = "Code,Destination,Connection Cost(USD),Grace Time,Cost / Min(USD),Initial Increment,Increment,Rate Group,\
        Status,Created Date\n33,France,0.0100,0,0.0120,60,1,default,Active,2026-03-01 10:00:00\n";
    let pence = "Destination,Prefix,Rate (ppm),Connection (ppc)\nFrance,33,0.5,2\n";
    for (file, currency, number, seconds, expected) in [
        (yeti, "EUR", "+331", 60, "0.0200"),
        (yeti, "EUR", "+338991", 60, "blocked"),
        (astpp, "USD", "+331", 90, "0.0280"),
        (pence, "GBP", "+331", 60, "0.0250"),
        ("Prefix;Preis (öre/min)\n46;25\n", "SEK", "+461", 60, "0.2500"),
        ("Prefix,Rate (GBp)\n33,1.45\n", "GBP", "+331", 60, "0.0145"),
        ("Prefix,Rate (GBX)\n33,1.45\n", "GBP", "+331", 60, "0.0145"),
        ("Prefix,Rate (€c)\n33,1.45\n", "EUR", "+331", 60, "0.0145"),
        ("Prefix,Rate (USc)\n33,1.45\n", "USD", "+331", 60, "0.0145"),
        (
            "Prefix,Rate\n33,1.2\n\nAll prices in euro cents\nBilling 1/1\n",
            "EUR",
            "+331",
            30,
            "0.0060",
        ),
        ("Prefix,Rate per 6s\n33,0.01\n", "EUR", "+331", 60, "0.1000"),
        ("Prefix,Rate,Increment,Minimal Time\n33,0.06,1,30\n", "EUR", "+331", 10, "0.0300"),
        (
            ",Prefix,Rate,Mobile,Unit,Calls\n0,33,0.1,N,60s,0\n1,336,0.2,Y,minute,1\n2,34,0.1,N,,7\n",
            "EUR",
            "+331",
            60,
            "0.1000",
        ),
        ("Prefix,Rate per hour\n33,1.20\n", "EUR", "+331", 60, "0.0200"),
        ("Prefix,Rate,Allowed\n33,0.1,WAHR\n338,0.1,FALSCH\n", "EUR", "+3381", 60, "blocked"),
    ] {
        let table = settled(file, json!({"currency": currency})).expect(file);
        assert_eq!(price(&table, number, seconds), expected, "{file}");
    }
}

fn assert_doubted(file: &str, cause: &str, option: Value, expected: &str) {
    let error = settled(file, json!({"currency": "EUR"})).map(drop).expect_err(file);
    assert!(error.contains(cause), "{file}: {error}");
    let mut layout = option;
    layout["currency"] = "EUR".into();
    assert_eq!(price(&settled(file, layout).expect(file), "+331", 61), expected, "{file}");
}

#[test]
fn an_unclear_unit_note_or_flag_is_doubted() {
    for (file, cause, option, expected) in [
        ("Prefix,Rate (p)\n33,2\n", "--scale", json!({"scale": "0.01"}), "0.0400"),
        (
            "Rates are per second\nPrefix,Rate\n33,0.001\n",
            "--scale 60",
            json!({"scale": "60"}),
            "0.1200",
        ),
        (
            "Prefix,Rate,RateUnit\n33,0.001,1s\n",
            "not for a minute",
            json!({"scale": "60", "ignore": "RateUnit"}),
            "0.1200",
        ),
        (
            "Prefix,Rate,Charge type\n33,0.1,minute\n34,0.1,call\n",
            "line 3",
            json!({"ignore": "Charge type"}),
            "0.2000",
        ),
        (
            "Prefix,Rate,Increment (min)\n33,0.1,1\n",
            "minutes or seconds",
            json!({"increment": "60/60", "ignore": "Increment (min)"}),
            "0.2000",
        ),
        (
            "Connection fee: 0.05 per call\nPrefix,Rate\n33,0.1\n",
            "--ignore \"Connection\"",
            json!({"ignore": "Connection"}),
            "0.2000",
        ),
        (
            "Prefix,Rate,Actif\n33,0.1,VRAI\n34,0.1,FAUX\n",
            "line 3, column \"Actif\"",
            json!({"ignore": "Actif"}),
            "0.2000",
        ),
        (
            "Action,Prefix,Rate\nA,33,0.1\nD,34,0.1\n",
            "may delete",
            json!({"ignore": "Action"}),
            "0.2000",
        ),
    ] {
        assert_doubted(file, cause, option, expected);
    }
}

#[test]
fn a_doubt_names_its_cause_and_an_option_settles_it() {
    let a2billing = "dialprefix,destination,buyrate,buyrateinitblock,buyrateincrement,rateinitial,initblock,billingblock\n\
        33,France,0.01,1,1,0.03,60,60\n";
    let selling = json!({"columns": {"rate": "rateinitial", "minimum": "initblock", "increment": "billingblock"}});
    for (file, cause, option, expected) in [
        (a2billing, "line 2, column \"billingblock\"", selling, "0.0600"),
        (
            "Prefix,Rate\n81,8\n33,\"1,250\"\n",
            "line 3, column \"Rate\": \"1,250\"",
            json!({"decimal": "point"}),
            "2500.0000",
        ),
        ("Prefix;Rate\n33;1.250\n", "--decimal", json!({"decimal": "point"}), "2.5000"),
        ("Prefix,CPM\n33,2\n", "--scale", json!({"scale": "0.01"}), "0.0400"),
        (
            "Prefix,Rate,Grace Time\n34,0.1,0\n33,0.1,5\n",
            "line 3, column \"Grace Time\"",
            json!({"ignore": "Grace Time"}),
            "0.2000",
        ),
        (
            "Prefix,First price,Next price\n33,0.2,0.1\n",
            "\"First price\"",
            json!({"ignore": ["first price"]}),
            "0.2000",
        ),
        (
            "Prefix,Rate,Gold\n33,0.1,0.3\n",
            "\"Gold\"",
            json!({"columns": {"rate": "Gold"}}),
            "0.6000",
        ),
        (
            "Prefix,Rate,Status\n33,0.1,0\n34,0.1,1\n",
            "may or may not bar",
            json!({"ignore": "Status"}),
            "0.2000",
        ),
        (
            "Prefix,Rate,Reject\n33,0.1,maybe\n",
            "neither yes nor no",
            json!({"ignore": "Reject"}),
            "0.2000",
        ),
        (
            "Prefix,Rate,Increment\n34,0.6,1/1\n33,0.6,\n",
            "line 3: the row has no increment",
            json!({"increment": "1/1"}),
            "0.6100",
        ),
        (
            "Billing 1/1; USA 6/6\nPrefix,Rate\n33,0.6\n",
            "several increments",
            json!({"increment": "6/6"}),
            "0.6600",
        ),
        ("Prefix,Rate (cents),Setup\n33,10,1\n", "has no unit", json!({"scale": "0.01"}), "0.2100"),
        (
            "Prefix,Rate,Date\n33,0.1,\n33,0.2,2/1/2027\n",
            "--dates",
            json!({"dates": "day_first"}),
            "0.2000",
        ),
        (
            "Prefix,Rate,Date,Time Zone\n33,0.1,2026-01-01,CET\n",
            "--time-zone",
            json!({"time_zone": "UTC"}),
            "0.2000",
        ),
        (
            "Prefix,Peak,Off-peak\n33,0.2,0.1\n",
            "--peak",
            json!({"peak": "mon-fri 07:00-19:00", "time_zone": "UTC"}),
            "0.2000",
        ),
    ] {
        assert_doubted(file, cause, option, expected);
    }
    assert!(settled("Prefix,Rate\n33,0.1\n", json!({})).unwrap_err().contains("--currency"));
}

#[test]
fn harmless_columns_raise_no_doubt() {
    let file = "Id,Prefix,Destination,Old rate,Current rate,New rate (EUR),Difference,ASR,Comment,Rate code\n\
        7,33,France,0.3,0.2,0.1,0.1,55.5,increase,1001\n";
    assert_eq!(price(&settled(file, json!({})).unwrap(), "+331", 60), "0.1000");
}

#[test]
fn a_deck_that_has_had_other_increments_needs_them_stated() {
    let old = read("code,EUR,increment\n33,0.1,1/1\n").unwrap().table;
    let next = import(b"code,EUR\n33,0.1\n", DeckLayout::default(), Some(&old), at(TODAY)).unwrap();
    assert!(next.settled().unwrap_err().to_string().contains("has had 1/1"));
}

#[test]
fn workbooks_are_read_as_they_are_shown() {
    let zeros = settled(include_bytes!("files/city-codes.xlsx"), json!({})).unwrap();
    assert_eq!(
        ["+39061", "+39021", "+39392"].map(|to| price(&zeros, to, 60)),
        ["0.0060", "0.0020", "0.0500"]
    );
    let merged = settled(include_bytes!("files/merged.xlsx"), json!({})).unwrap();
    assert_eq!(["+3371", "+341"].map(|to| price(&merged, to, 60)), ["0.0300", "0.0100"]);
    let joined = settled(include_bytes!("files/prices-and-codes.xlsx"), json!({})).unwrap();
    assert_eq!(
        ["+331", "+3361", "+3371"].map(|to| price(&joined, to, 60)),
        ["0.0100", "0.0300", "0.0300"]
    );
}

#[test]
fn the_first_rows_are_shown_as_they_were_understood() {
    let report = read("Name;Code;Rate (pence);Takt\nUK;44, 447;1,5;30/6\n").unwrap().report;
    assert_eq!(report.preview, ["line 2: +44 and 1 more (UK): 0.0150 GBP per minute, billed 30/6"]);
}
