//! What breaks away, and what only seems to.

use super::*;

/// Ten calls a minute to each of two countries by each of two trunks: six are answered, or one where it is broken.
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

fn told(minutes: u64, log: &[Cdr]) -> Vec<String> {
    let found = Node::at(minutes * MINUTE, log).reading().compare(HOUR, None, &[]).unwrap();
    found.breakaways.iter().map(ToString::to_string).collect()
}

#[test]
fn one_fault_is_named_once_by_what_it_has_hit_and_not_when_it_is_over() {
    let one = traffic(90, |minute, to, trunk| {
        (62..80).contains(&minute) && (to, trunk) == ("+33", "carrier-b")
    });
    assert_eq!(told(75, &one), ["+33 by carrier-b: ASR 60 → 10 %, 503 since 14:02 UTC"]);
    assert_eq!(told(85, &one), [""; 0]);
    let all = traffic(75, |minute, _, trunk| minute >= 62 && trunk == "carrier-b");
    assert_eq!(told(75, &all), ["carrier-b: ASR 60 → 10 %, 503 since 14:02 UTC"]);
}

#[test]
fn an_outage_does_not_become_normal_by_lasting() {
    let log = traffic(140, |minute, _, trunk| (20..120).contains(&minute) && trunk == "carrier-b");
    let (mut node, mut known) = (Node::at(0, &log), Vec::new());
    for minute in (5..140).step_by(10) {
        node.go_on(minute * MINUTE, &log);
        known = node.reading().compare(HOUR, None, &known).unwrap().breakaways;
        assert_eq!(known.len(), usize::from((20..120).contains(&minute)), "{minute}: {known:?}");
    }
}

#[test]
fn chance_few_calls_and_a_burst_that_still_rings_are_no_breakaway() {
    for seed in 0..150 {
        let mut draw = rng(seed);
        let (calls, asr) = (30 + draw(200), 10 + draw(85));
        let random = (0..calls)
            .map(|_| call(draw(HOUR), "+33", &[("a", if draw(100) < asr { 200 } else { 503 })]));
        assert_eq!(told(60, &log(random)), [""; 0], "seed {seed}");
    }
    let failing = |last: u64| {
        log((0..60)
            .map(|n| call(n * MINUTE, "+33", &[("a", if n < 60 - last { 200 } else { 503 })])))
    };
    assert_eq!((told(60, &failing(4)).len(), told(60, &failing(10)).len()), (0, 1));
    let burst = (0..500).map(|n| match n % 5 {
        0 | 1 => call(HOUR - 1_500, "+33", &[("carrier-a", 486)]),
        _ => call(HOUR - 500, "+33", &[("carrier-a", 200)]),
    });
    assert_eq!(told(60, &log(burst.chain(traffic(60, |_, _, _| false)))), [""; 0]);
}

#[test]
fn calls_that_ring_late_are_one() {
    let slow = [("a", 0), ("a", 0), ("a", 0), ("a", 200)];
    let calls = (0..120).map(|n| call(n * 30_000, "+33", &slow[if n < 100 { 3 } else { 0 }..]));
    assert_eq!(told(60, &log(calls)), ["+33 by a: PDD 0.1 → 3.2 s since 13:50 UTC"]);
}
