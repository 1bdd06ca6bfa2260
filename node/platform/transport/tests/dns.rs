//! Tests of DNS resolution against a name server on real sockets.

#![allow(clippy::unwrap_used, reason = "tests")]

#[allow(unreachable_pub, reason = "the module is public in its own crate")]
#[path = "../../../../cluster-tests/harness/src/peers/name_server.rs"]
mod name_server;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdline_sip::locate::{CacheOptions, LocateCapabilities, LocateRequest};
use holdline_transport::dns::{DnsOptions, Locator, LocatorOptions, NameServers};
use holdline_types::Transport;
use name_server::NameServer;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

async fn server(ttl_s: u32) -> NameServer {
    NameServer::start("127.0.0.1:0".parse().unwrap(), ttl_s).await.unwrap()
}

fn locator(server: &NameServer, cache: CacheOptions) -> Locator {
    let options = DnsOptions {
        servers: vec![server.address()],
        timeout: Duration::from_millis(200),
        attempts: 0,
    };
    let transports = vec![Transport::Udp, Transport::Tcp, Transport::Tls];
    let capabilities = LocateCapabilities { transports, v4: true, v6: true };
    let options = (
        Arc::new(NameServers::new(&options).unwrap()),
        LocatorOptions { cache, timeout: Duration::from_secs(1), ..LocatorOptions::default() },
    );
    Locator::new(options.0, capabilities, options.1, TaskTracker::new(), CancellationToken::new())
}

async fn find(locator: &Locator, host: &str) -> Result<Vec<String>, String> {
    let request = LocateRequest::name(host, None).unwrap();
    let found = locator.find(&request, Duration::ZERO).await.map_err(|error| error.to_string())?;
    Ok(found.addresses().map(|p| format!("{} {}", p.transport.param(), p.address)).collect())
}

#[tokio::test]
async fn a_domain_is_resolved_through_naptr_srv_and_address_records_and_cached() {
    let server = server(300).await;
    server.naptr("example.test", &[(10, 10, "SIP+D2T", "_sip._tcp.example.test")]);
    server.srv("_sip._tcp.example.test", &[(2, 0, 5062, "b.test"), (1, 0, 5061, "A.test")]);
    server.host("a.test", &["192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap()]);
    server.host("b.test", &["192.0.2.2".parse().unwrap()]);
    let locator = locator(&server, CacheOptions::default());
    let expected = ["tcp 192.0.2.1:5061", "tcp [2001:db8::1]:5061", "tcp 192.0.2.2:5062"];
    assert_eq!(find(&locator, "Example.test").await.unwrap(), expected);
    let mut queries = server.queries();
    queries.sort();
    assert_eq!(
        queries,
        [
            "A a.test",
            "A b.test",
            "AAAA a.test",
            "AAAA b.test",
            "NAPTR example.test",
            "SRV _sip._tcp.example.test"
        ]
    );
    assert_eq!(find(&locator, "example.test").await.unwrap(), expected);
    assert_eq!(server.queries().len(), queries.len(), "the second lookup sends no query");
    let request = LocateRequest::name("example.test", None).unwrap();
    assert_eq!(locator.last(&request).unwrap().unwrap().addresses().count(), 3);
    assert!(locator.is_fresh(&request, Duration::from_secs(250)));
    assert!(!locator.is_fresh(&request, Duration::from_secs(301)));
}

#[tokio::test]
async fn a_missing_domain_is_cached_and_the_error_lists_the_queried_records() {
    let server = server(300).await;
    let locator = locator(&server, CacheOptions::default());
    let why = find(&locator, "no.test").await.unwrap_err();
    assert_eq!(
        why,
        "no.test: no DNS records found (queried NAPTR no.test, SRV _sip._udp.no.test, \
         SRV _sip._tcp.no.test, SRV _sips._tcp.no.test, A/AAAA no.test)"
    );
    let count = server.queries().len();
    assert_eq!(find(&locator, "no.test").await.unwrap_err(), why);
    assert_eq!(server.queries().len(), count);
}

#[tokio::test]
async fn a_peer_with_many_pending_names_leaves_capacity_for_another() {
    let server = server(300).await;
    server.host("h.test", &["192.0.2.1".parse().unwrap()]);
    let locator = locator(&server, CacheOptions::default());
    let request = |host: &str| LocateRequest::name(host, None).unwrap();
    // The queries stay pending, because their tasks do not run before the test awaits something.
    let is_pending = |n: &u32| {
        let request = request(&format!("slow{n}.test:5060"));
        locator.find_for("hostile", &request).now_or_never().is_none()
    };
    assert_eq!((0..1_000).filter(is_pending).count(), Locator::MAX_PER_PEER);
    assert!(locator.find_for("carrier", &request("h.test:5060")).await.is_ok());
}

#[tokio::test]
async fn concurrent_lookups_share_one_query() {
    let server = server(300).await;
    server.host("h.test", &["192.0.2.1".parse().unwrap()]);
    let locator = locator(&server, CacheOptions::default());
    let all = (0..20).map(|_| find(&locator, "h.test:5060"));
    for found in futures::future::join_all(all).await {
        assert_eq!(found.unwrap(), ["udp 192.0.2.1:5060"]);
    }
    assert_eq!(server.queries().len(), 2, "A and AAAA: {:?}", server.queries());
}

#[tokio::test]
async fn expired_records_are_served_for_a_limited_time_while_dns_is_down() {
    let server = server(0).await;
    server.host("h.test", &["192.0.2.1".parse().unwrap()]);
    let cache = CacheOptions {
        min_ttl: Duration::from_millis(100),
        stale: Duration::from_millis(1_500),
        retry: Duration::from_millis(100),
        ..CacheOptions::default()
    };
    let locator = locator(&server, cache);
    let began = tokio::time::Instant::now();
    find(&locator, "h.test:5060").await.unwrap();
    server.drop_queries(true);
    let request = LocateRequest::name("h.test:5060", None).unwrap();
    let mut stale = 0;
    let why = loop {
        assert!(
            began.elapsed() < Duration::from_secs(20),
            "the expired record is served indefinitely"
        );
        if locator.is_fresh(&request, Duration::ZERO) {
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        }
        match find(&locator, "h.test:5060").await {
            Ok(found) => {
                assert_eq!(found, ["udp 192.0.2.1:5060"]);
                stale += 1;
            }
            Err(why) => break why,
        }
    };
    assert!(stale > 0, "the expired record was never served");
    assert!(began.elapsed() >= Duration::from_millis(1_600));
    assert!(why.starts_with("h.test:5060: cannot resolve A/AAAA h.test: "), "{why}");
    // Once the server responds again, the name resolves to its new address.
    server.host("h.test", &["192.0.2.2".parse().unwrap()]);
    server.drop_queries(false);
    loop {
        match find(&locator, "h.test:5060").await {
            Ok(found) => break assert_eq!(found, ["udp 192.0.2.2:5060"]),
            Err(why) => assert!(began.elapsed() < Duration::from_secs(20), "{why}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_host_of_a_row_bypasses_the_cache_and_is_found_by_its_current_address() {
    let server = server(300).await;
    let locator = locator(&server, CacheOptions::default());
    let request = LocateRequest::name("pbx.test:5060", None).unwrap();
    let [old, new] = ["192.0.2.1", "192.0.2.2"].map(|address| address.parse().unwrap());
    for address in [old, new] {
        server.host("pbx.test", &[address]);
        let (outcome, ttl) = locator.find_uncached(&request).await;
        assert!(ttl > Duration::ZERO && !locator.is_fresh(&request, Duration::ZERO));
        assert!(locator.row_hosts().set(&request, &outcome));
        assert_eq!(locator.last(&request), Some(outcome));
        assert_eq!(locator.hosts_at(address), std::slice::from_ref(&request));
    }
    assert!(locator.row_hosts().at(old).is_empty());
    locator.row_hosts().remove(&request);
    assert!(locator.row_hosts().at(new).is_empty() && locator.last(&request).is_none());
}
