//! Sell decks and currencies.

use super::load_cluster;

const DOCUMENT: &str = r#"
[[tenant]]
name = "acme"
sell_deck = "retail"

[[trunk]]
name = "carrier"
address = "192.0.2.1:5060"

[[route]]
prefix = ""
trunks = ["carrier"]

[[deck]]
name = "retail"
currency = "EUR"

[[deck]]
name = "carrier"
currency = "eur"
"#;

const DOLLARS: &str = "\n[[tenant]]\nname = \"us\"\ncurrency = \"USD\"\n";

#[test]
fn mixed_currencies_are_an_error() {
    for (old, new, expected) in [
        ("\"eur\"", "\"USD\"", "deck \"carrier\" is in USD, but tenant \"acme\" is billed in EUR"),
        ("\"eur\"", "\"EUR\"\nexchange_rate = \"1.1\"", "is already in EUR"),
        ("\"EUR\"", "\"EUR\"\nexchange_rate = \"1.1\"", "prices are never converted"),
        ("\"acme\"", "\"acme\"\ncurrency = \"USD\"", "its sell deck \"retail\" is in EUR"),
        ("\"eur\"", &format!("\"eur\"{DOLLARS}"), "\"acme\" (EUR) and of tenant \"us\" (USD)"),
        ("name = \"retail\"", "name = \"retial\"", "there is no deck \"retail\""),
    ] {
        let error = load_cluster(&DOCUMENT.replace(old, new)).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn currencies_may_differ_with_an_exchange_rate_or_separate_routes() {
    let converted = DOCUMENT.replace("\"eur\"", "\"USD\"\nexchange_rate = \"0.92\"");
    let (shared, _) = load_cluster(&converted).unwrap();
    let carrier = shared.decks.iter().find(|deck| deck.name.as_str() == "carrier").unwrap();
    let euros = "EUR".parse().ok();
    assert_eq!((shared.currency_of("acme"), shared.cost_currency(carrier)), (euros, euros));

    let separate = DOCUMENT.replace("prefix = \"\"", "prefix = \"\"\ntenants = [\"acme\"]");
    let (shared, _) = load_cluster(&(separate + DOLLARS)).unwrap();
    assert_eq!(shared.currency_of("us"), "USD".parse().ok());
}

#[test]
fn inbound_decks_must_be_in_the_tenants_currency() {
    let with_deck = |keys: &str| format!("{DOCUMENT}\n[[deck]]\nname = \"in\"\n{keys}\n");
    let sold = |keys: &str| {
        with_deck(keys).replace("name = \"acme\"", "name = \"acme\"\ninbound_deck = \"in\"")
    };
    let (shared, warnings) = load_cluster(&sold("currency = \"EUR\"")).unwrap();
    assert!(format!("{warnings:?}").contains("so the calls that it prices are unpriced"));
    let acme = shared.tenants.iter().find(|tenant| tenant.name.as_str() == "acme").unwrap();
    assert_eq!(acme.sell_policy().inbound_deck.as_deref(), Some("in"));
    let error = load_cluster(&sold("currency = \"USD\"")).unwrap_err();
    assert!(error.contains("its inbound deck \"in\" is in USD"), "{error}");
    let error =
        load_cluster(&with_deck("currency = \"USD\"\ninbound_trunks = [\"carrier\"]")).unwrap_err();
    assert!(
        error.contains("deck \"in\" is in USD, but tenant \"acme\" is billed in EUR"),
        "{error}"
    );
}

#[test]
fn a_markup_has_the_rates_and_the_currency_of_its_base() {
    let rates = "0123456789abcdef0123456789abcdef";
    let markup = "base = \"wholesale\"\nmarkup_per_minute = 0.001";
    let document = DOCUMENT.replace("currency = \"EUR\"", markup)
        + &format!("rates = \"{rates}\"\n")
        + "[[deck]]\nname = 'wholesale'\nbase = 'carrier'\nmarkup_percent = 12.5\n";
    let (shared, warnings) = load_cluster(&document).unwrap();
    assert!(!warnings.iter().any(|warning| warning.contains("deck")), "{warnings:?}");
    let retail = shared.decks.iter().find(|deck| deck.name.as_str() == "retail").unwrap();
    let steps = retail.markups.iter().map(|step| format!("{} {}", step.percent, step.per_minute));
    assert_eq!(steps.collect::<Vec<_>>(), ["12.5000 0.0000", "0.0000 0.0010"]);
    assert_eq!(retail.rates, rates.parse().ok());
    assert_eq!(shared.currency_of("acme"), "EUR".parse().ok());
    for (old, new, expected) in [
        ("'carrier'", "'retail'", "is a markup on itself"),
        ("'carrier'", "'gone'", "there is no deck \"gone\""),
        ("12.5", "12.5\ncurrency = 'USD'", "its base is in EUR"),
        ("12.5", "12.5\ntrunks = ['carrier']", "cannot both be set"),
        ("12.5", "1000000", "exceeds the maximum"),
        ("base = 'carrier'", "", "requires \"base\""),
    ] {
        let error = load_cluster(&document.replace(old, new)).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_billing_time_zone_is_resolved_to_offsets() {
    let with = |zone: &str| load_cluster(&format!("{DOCUMENT}[billing]\ntime_zone = '{zone}'\n"));
    assert!(with("Europe/Berlin").unwrap().0.customers.calendar.offsets.len() > 100);
    assert!(with("Europe/Berln").unwrap_err().contains("did you mean \"Europe/Berlin\"?"));
}
