//! Tests of anomaly detection, including false positives.

use super::*;

/// Generates ten calls per minute to each of two countries via each of two trunks. Six of the ten
/// are answered, or one while `is_broken`.
fn traffic(minutes: u64, is_broken: impl Fn(u64, &str, &str) -> bool) -> Vec<Cdr> {
    let ways =
        [("+33", "carrier-a"), ("+33", "carrier-b"), ("+49", "carrier-a"), ("+49", "carrier-b")];
    log((0..minutes * 10).flat_map(|n| {
        ways.map(|(to, trunk)| {
            let status = match n % 10 {
                1.. if is_broken(n / 10, to, trunk) => 503,
                0..6 => 200,
                _ => 486,
            };
            call(n * 6_000, to, &[(trunk, status)])
        })
    }))
}

fn anomalies_at(minutes: u64, log: &[Cdr]) -> Vec<String> {
    let found = Node::at(minutes * MINUTE, log).reader().compare(HOUR, None, &[]).unwrap();
    found.anomalies.iter().map(ToString::to_string).collect()
}

#[test]
fn a_failure_is_reported_once_for_the_affected_subject_until_it_ends() {
    let one = traffic(90, |minute, to, trunk| {
        (62..80).contains(&minute) && (to, trunk) == ("+33", "carrier-b")
    });
    assert_eq!(
        anomalies_at(75, &one),
        ["+33 via carrier-b: ASR fell from 60% to 10% since 14:02 UTC, with more 503 responses"]
    );
    assert_eq!(anomalies_at(85, &one), [""; 0]);
    let all = traffic(75, |minute, _, trunk| minute >= 62 && trunk == "carrier-b");
    assert_eq!(
        anomalies_at(75, &all),
        ["carrier-b: ASR fell from 60% to 10% since 14:02 UTC, with more 503 responses"]
    );
}

#[test]
fn a_long_outage_does_not_become_the_baseline() {
    let log = traffic(140, |minute, _, trunk| (20..120).contains(&minute) && trunk == "carrier-b");
    let mut node = Node::at(0, &log);
    let mut known = Vec::new();
    for minute in (5..140).step_by(10) {
        node.advance_to(minute * MINUTE, &log);
        known = node.reader().compare(HOUR, None, &known).unwrap().anomalies;
        assert_eq!(known.len(), usize::from((20..120).contains(&minute)), "{minute}: {known:?}");
    }
}

#[test]
fn noise_small_samples_and_a_burst_of_ringing_calls_are_not_anomalies() {
    for seed in 0..150 {
        let mut draw = rng(seed);
        let calls = 30 + draw(200);
        let asr = 10 + draw(85);
        let random = (0..calls)
            .map(|_| call(draw(HOUR), "+33", &[("a", if draw(100) < asr { 200 } else { 503 })]));
        assert_eq!(anomalies_at(60, &log(random)), [""; 0], "seed {seed}");
    }
    let failing = |last: u64| {
        log((0..60)
            .map(|n| call(n * MINUTE, "+33", &[("a", if n < 60 - last { 200 } else { 503 })])))
    };
    assert_eq!((anomalies_at(60, &failing(4)).len(), anomalies_at(60, &failing(10)).len()), (0, 1));
    let burst = (0..500).map(|n| match n % 5 {
        0 | 1 => call(HOUR - 1_500, "+33", &[("carrier-a", 486)]),
        _ => call(HOUR - 500, "+33", &[("carrier-a", 200)]),
    });
    assert_eq!(anomalies_at(60, &log(burst.chain(traffic(60, |_, _, _| false)))), [""; 0]);
}

#[test]
fn an_increase_in_post_dial_delay_is_an_anomaly() {
    let slow = [("a", 0), ("a", 0), ("a", 0), ("a", 200)];
    let calls = (0..120).map(|n| call(n * 30_000, "+33", &slow[if n < 100 { 3 } else { 0 }..]));
    assert_eq!(
        anomalies_at(60, &log(calls)),
        ["+33 via a: median PDD rose from 0.1 s to 3.2 s since 13:50 UTC"]
    );
}

#[test]
fn packet_loss_from_a_trunk_is_an_anomaly() {
    use holdline_model::media::{CdrMedia, MediaQuality};
    let quality = |lost| MediaQuality { packets: 1_000 - lost, lost, ..MediaQuality::default() };
    let calls = (0..120).map(|n| {
        let mut cdr = call(n * 30_000, "+33", &[("a", 200)]);
        let callee = quality(if n < 100 { 0 } else { 50 });
        let media = CdrMedia { caller: quality(0), callee, ..CdrMedia::default() };
        cdr.details.media = Some(Box::new(media));
        cdr
    });
    assert_eq!(
        anomalies_at(60, &log(calls)),
        ["+33 via a: mean MOS fell from 4.4 to 3.9 since 13:50 UTC"]
    );
}
