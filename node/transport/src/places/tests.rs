use tokio::time::timeout;

use super::*;

const OPTIONS: PlaceOptions =
    PlaceOptions { name: "test", total: 16, per_source: 6, patience: Duration::from_secs(5) };

fn from(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

fn places(options: PlaceOptions) -> ConnectionPlaces {
    ConnectionPlaces::new(options, vec!["10.0.0.0/8".parse().unwrap()])
}

async fn is_lost(place: &ConnectionPlace) -> bool {
    timeout(Duration::from_millis(1), place.lost()).await.is_ok()
}

async fn count_lost(places: &[Arc<ConnectionPlace>]) -> usize {
    let mut lost = 0;
    for place in places {
        lost += usize::from(is_lost(place).await);
    }
    lost
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_idle_connections_does_not_lock_out_another_source() {
    let places = places(OPTIONS);
    let crowd: Vec<_> = (0..100).map(|n| places.take(from(n % 3)).unwrap()).collect();
    assert_eq!(count_lost(&crowd).await, 92, "unauthenticated connections get half of the quota");
    let device = places.take(from(99)).unwrap();
    let more: Vec<_> = (0..100).map(|n| places.take(from(n % 3)).unwrap()).collect();
    assert!(!is_lost(&device).await, "only the flooding sources are evicted");
    device.keep();
    drop((crowd, more));
    tokio::time::sleep(OPTIONS.patience * 2).await;
    assert!(device.is_kept() && !is_lost(&device).await);
}

#[tokio::test(start_paused = true)]
async fn an_unauthenticated_connection_times_out() {
    let places = places(OPTIONS);
    let (silent, known) =
        (places.take(from(1)).unwrap(), places.take([10, 0, 0, 1].into()).unwrap());
    tokio::time::sleep(OPTIONS.patience).await;
    assert!(is_lost(&silent).await && !is_lost(&known).await);
}

#[tokio::test(start_paused = true)]
async fn capacity_is_reserved_for_known_addresses_and_the_quota_is_never_exceeded() {
    let places = places(OPTIONS);
    let keep = |n| places.take(from(n)).inspect(|place| place.keep());
    let mut kept: Vec<_> = (0..14).map(|n| keep(n / 6).unwrap()).collect();
    assert_eq!(keep(9).unwrap_err(), NoPlace::Total);
    kept.push(places.take([10, 0, 0, 1].into()).unwrap());
    kept.push(places.take_for_ours(from(0)).unwrap());
    assert_eq!(places.take([10, 0, 0, 1].into()).unwrap_err(), NoPlace::Total);
    assert_eq!(count_lost(&kept).await, 0, "a trusted connection is never evicted");
    kept.truncate(6);
    assert_eq!(keep(0).unwrap_err(), NoPlace::Source, "the per-source limit applies");
    kept.pop();
    assert!(keep(0).is_ok());
    drop(kept);
    let all: Vec<_> = (0..16).map(|_| places.take([10, 0, 0, 1].into()).unwrap()).collect();
    assert_eq!(places.take_for_ours(from(1)).unwrap_err(), NoPlace::Total);
    drop(all);
}
