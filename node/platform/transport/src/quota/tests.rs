use tokio::time::timeout;

use super::*;

const OPTIONS: QuotaOptions = QuotaOptions {
    name: "test",
    total: 16,
    per_source: 6,
    unauthenticated_timeout: Duration::from_secs(5),
};

fn from(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

fn quota(options: QuotaOptions) -> ConnectionQuota {
    ConnectionQuota::new(options, vec!["10.0.0.0/8".parse().unwrap()])
}

async fn is_revoked(permit: &ConnectionPermit) -> bool {
    timeout(Duration::from_millis(1), permit.revoked()).await.is_ok()
}

async fn count_revoked(permits: &[Arc<ConnectionPermit>]) -> usize {
    let mut revoked = 0;
    for permit in permits {
        revoked += usize::from(is_revoked(permit).await);
    }
    revoked
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_idle_connections_does_not_lock_out_another_source() {
    let quota = quota(OPTIONS);
    let flood: Vec<_> = (0..100).map(|n| quota.acquire(from(n % 3)).unwrap()).collect();
    assert_eq!(
        count_revoked(&flood).await,
        92,
        "unauthenticated connections get half of the quota"
    );
    let device = quota.acquire(from(99)).unwrap();
    let more: Vec<_> = (0..100).map(|n| quota.acquire(from(n % 3)).unwrap()).collect();
    assert!(!is_revoked(&device).await, "only the flooding sources are evicted");
    device.mark_trusted();
    drop((flood, more));
    tokio::time::sleep(OPTIONS.unauthenticated_timeout * 2).await;
    assert!(device.is_trusted() && !is_revoked(&device).await);
}

#[tokio::test(start_paused = true)]
async fn an_unauthenticated_connection_times_out() {
    let quota = quota(OPTIONS);
    let silent = quota.acquire(from(1)).unwrap();
    let known = quota.acquire([10, 0, 0, 1].into()).unwrap();
    tokio::time::sleep(OPTIONS.unauthenticated_timeout).await;
    assert!(is_revoked(&silent).await && !is_revoked(&known).await);
}

#[tokio::test(start_paused = true)]
async fn capacity_is_reserved_for_known_addresses_and_the_quota_is_never_exceeded() {
    let quota = quota(OPTIONS);
    let trust = |n| quota.acquire(from(n)).inspect(|permit| permit.mark_trusted());
    let mut trusted: Vec<_> = (0..14).map(|n| trust(n / 6).unwrap()).collect();
    assert_eq!(trust(9).unwrap_err(), QuotaExceeded::Total);
    trusted.push(quota.acquire([10, 0, 0, 1].into()).unwrap());
    trusted.push(quota.acquire_outbound(from(0)).unwrap());
    assert_eq!(quota.acquire([10, 0, 0, 1].into()).unwrap_err(), QuotaExceeded::Total);
    assert_eq!(count_revoked(&trusted).await, 0, "a trusted connection is never evicted");
    trusted.truncate(6);
    assert_eq!(trust(0).unwrap_err(), QuotaExceeded::Source, "the per-source limit applies");
    trusted.pop();
    assert!(trust(0).is_ok());
    drop(trusted);
    let all: Vec<_> = (0..16).map(|_| quota.acquire([10, 0, 0, 1].into()).unwrap()).collect();
    assert_eq!(quota.acquire_outbound(from(1)).unwrap_err(), QuotaExceeded::Total);
    drop(all);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_reported_for_a_minute() {
    let unauthenticated_timeout = Duration::from_secs(5);
    let options = QuotaOptions { name: "test", total: 2, per_source: 1, unauthenticated_timeout };
    let quota = ConnectionQuota::new(options, Vec::new());
    let [first, second, third] = [1, 2, 3].map(|host| IpAddr::from([192, 0, 2, host]));
    let trusted = |peer| quota.acquire(peer).inspect(|permit| permit.mark_trusted());
    let _held = [first, second].map(|peer| trusted(peer).unwrap());
    assert_eq!(quota.refusals(), Refusals::default());
    trusted(first).unwrap_err();
    assert_eq!(quota.refusals(), Refusals { at_total: false, of_source: Some(first) });
    tokio::time::sleep(REFUSED_FOR).await;
    trusted(third).unwrap_err();
    assert_eq!(quota.refusals(), Refusals { at_total: true, of_source: None });
}
