//! The OPTIONS to a trunk whose connection was lost with a failed node.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::Input;
use holdline_model::{EndReason, Flow, Transport};
use holdline_routing::{DialogKeepalive, Routing, Trunk, TrunkPolicy};

use super::driver::*;

/// The caller's end of its first connection, and of one that its host opens later.
const PORTS: [u16; 2] = [49_152, 49_153];

/// Returns routing in which one timeout of a keepalive ends the call.
fn with_keepalive(is_on: bool) -> Arc<Routing> {
    let plain = routing_over(Transport::Udp);
    let trunks = plain.trunks().iter().cloned().map(|trunk| {
        let keepalive =
            DialogKeepalive { interval: Duration::from_secs(900), failures: NonZeroU16::MIN };
        let alive = is_on.then_some(keepalive);
        Trunk { policy: TrunkPolicy { alive, ..TrunkPolicy::default() }, ..trunk }
    });
    Arc::new(Routing::new(trunks.collect(), routes()).unwrap())
}

fn from_port(port: u16) -> Flow {
    Flow::new(Transport::Tcp, switch(), SocketAddr::new(caller().ip(), port))
}

/// Returns a world with an idle call from a customer over TCP to a carrier over UDP.
fn idle_call(has_keepalive: bool) -> World {
    let over_tcp = |text: String| text.replace("SIP/2.0/UDP", "SIP/2.0/TCP");
    let mut world = World::new();
    world.engine.set_routing(with_keepalive(has_keepalive));
    world.receive_over(from_port(PORTS[0]), over_tcp(invite("1")));
    let relayed = world.sent().pop().unwrap().message();
    world.receive(target(0), response(&relayed, 200, SDP));
    let ok = world.sent().remove(0).message();
    world.receive_over(from_port(PORTS[0]), over_tcp(request_from_caller("ACK", 1, &ok, "")));
    for _ in 0..60 {
        world.pass(1_000);
        world.in_service();
    }
    world.sent();
    assert_eq!(world.engine.idle_calls(), 1);
    world
}

fn taken_over(address: SocketAddr) -> Input {
    Input::TakenOver(vec![address].into())
}

fn expect_check(world: &mut World) -> Sent {
    world.pass(1);
    let mut sent = world.sent();
    assert_eq!(sent.len(), 1, "the side over UDP is not asked");
    let check = sent.remove(0);
    assert!(check.summary().starts_with("OPTIONS"), "{}", check.summary());
    assert_eq!(check.flow.transport, Transport::Tcp);
    check
}

#[test]
fn a_481_after_the_takeover_of_a_connections_address_ends_the_call() {
    for is_successor in [false, true] {
        let mut world = idle_call(true);
        let now = world.now;
        if is_successor {
            world.replace_engine(|engine| {
                engine.set_routing(with_keepalive(true));
                engine.handle(now, taken_over(switch()));
            });
        } else {
            world.input(taken_over(switch()));
        }
        let check = expect_check(&mut world);
        world.receive_over(from_port(caller().port()), response(&check.message(), 481, ""));
        assert_eq!(world.summaries(), ["BYE > target0"]);
        let cdr = world.cdr();
        assert_eq!((cdr.cause.reason, cdr.ended_at), (EndReason::CallerGone, now.plus_ms(1)));
    }
}

#[test]
fn silence_another_status_and_another_agents_481_change_nothing() {
    let own = caller().port();
    for outcome in [None, Some((own, 200)), Some((own, 408)), Some((PORTS[1], 481))] {
        let mut world = idle_call(true);
        world.input(taken_over(switch()));
        let check = expect_check(&mut world);
        if let Some((port, status)) = outcome {
            world.receive_over(from_port(port), response(&check.message(), status, ""));
        }
        world.pass(120_000);
        assert_eq!(world.summaries(), Vec::<String>::new(), "{outcome:?}");
        assert_eq!(world.engine.idle_calls(), 1, "{outcome:?}");
        world.pass(720_000);
        let keepalives = world.sent();
        assert!(keepalives.iter().any(|sent| sent.flow.transport == Transport::Tcp), "{outcome:?}");
    }
}

#[test]
fn other_addresses_and_trunks_without_a_keepalive_are_not_checked() {
    for (has_keepalive, address) in [(true, second_address()), (false, switch())] {
        let mut world = idle_call(has_keepalive);
        world.input(taken_over(address));
        world.pass(10_000);
        assert_eq!(world.summaries(), Vec::<String>::new());
    }
}
