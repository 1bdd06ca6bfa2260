//! Tests that the screen follows the emergency numbers and routes of the active configuration.

use std::time::Duration;

use holdline_config::SharedConfig;
use holdline_guard::{BanScope, MeterRate, SourceLimitOptions};
use holdline_model::{Millis, Transport};

use super::*;

/// Returns a protection with a ban and a limit of one request per source.
fn strict() -> Arc<Protection> {
    let limiter = SourceLimitOptions {
        transactions: Some(MeterRate::new(1, 1)),
        exempt: Some(MeterRate::new(1, 1_000)),
        ban_after: None,
        ..SourceLimitOptions::default()
    };
    let config = ProtectionConfig {
        logins: holdline_model::limit::LoginLimit::default(),
        source_limit: Some(limiter),
        ban_for: Duration::from_secs(60),
        allow: Vec::new(),
        emergencies: EmergencyRates {
            per_source: MeterRate::new(1_000_000, 1_000),
            per_tenant: MeterRate::new(1_000_000, 1_000),
        },
        overload: None,
    };
    let (protection, _events) =
        Protection::new(NodeId(1), Clock::start(), config, 1, NonceKey::new([7; 32]), 7);
    protection.registered.set(Box::new(AllRegistered)).unwrap();
    let mut bans = Bans::clone(&protection.bans.load());
    let now = protection.clock.now();
    let ban = holdline_guard::Ban {
        block: "198.51.100.66".parse().unwrap(),
        until: now.plus_ms(60_000),
        at: now,
        by: NodeId(1),
        reason: holdline_guard::BanReason::Operator,
        scope: BanScope::New,
        lifted: false,
    };
    bans.add(now, ban).unwrap();
    protection.bans.store(Arc::new(bans));
    protection
}

fn invite(number: &str) -> bytes::Bytes {
    format!(
        "INVITE sip:{number}@h SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.9;branch=z9hG4bKx\r\n\
         From: <sip:a@192.0.2.9>;tag=f\r\nTo: <sip:{number}@h>\r\nCall-ID: x\r\nCSeq: 1 INVITE\r\n\
         Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
    )
    .into()
}

fn passes_from(protection: &Protection, source: &str, number: &str) -> bool {
    let source = (source.parse::<IpAddr>().unwrap(), 5060).into();
    protection.screen().passes(Transport::Udp, source, &invite(number))
}

fn passes(protection: &Protection, number: &str) -> bool {
    passes_from(protection, "198.51.100.7", number)
}

/// Treats every user as registered at every address.
#[derive(Debug)]
struct AllRegistered;

impl emergency::RegisteredSources for AllRegistered {
    fn tenant_at(
        &self,
        _now: Millis,
        _user: &holdline_model::Aor,
        _source: IpAddr,
    ) -> Option<Name> {
        Some("acme".into())
    }
}

#[test]
fn emergency_numbers_and_routes_bypass_source_limits_and_bans() {
    let trunk = "[[trunk]]\nname = 'a'\naddress = '192.0.2.1'\n[[route]]\ntrunks = ['a']\n";
    for (more, expected) in [
        ("prefix = ''\n", &["112"][..]),
        ("prefix = ''\n[emergency]\nnumbers = ['1055', '911*']\n", &["1055", "112", "9112"]),
        ("prefix = '1055'\nemergency = true\n", &["1055", "112"]),
        ("prefix = ''\nemergency = true\nfrom_trunks = ['a']\n", &["112"]),
    ] {
        let protection = strict();
        let (shared, _) = SharedConfig::from_toml(&[trunk, more].concat(), "c".as_ref()).unwrap();
        protection.routing.store(Arc::new(shared.routing().unwrap()));
        let passes_both = |number: &&str| {
            // Exhaust the burst allowance of the source.
            for _ in 0..10 {
                passes(&protection, "0");
            }
            let limiter = passes(&protection, number);
            assert_eq!(passes_from(&protection, "198.51.100.66", number), limiter, "{number}");
            limiter
        };
        let numbers = ["1055", "112", "9112", "911234567890", "+4969"].into_iter();
        assert_eq!(numbers.filter(passes_both).collect::<Vec<_>>(), expected, "{more}");
    }
}
