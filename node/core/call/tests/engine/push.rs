//! Push notifications for mobile apps (RFC 8599).

use std::sync::Arc;

use holdline_call::{Addresses, CallPush, Input, MediaRelay, Output};
use holdline_model::Command;
use holdline_sip::message::{HeaderName, Message};

use super::driver::{Decide, SDP, Sent};
use super::registrar_world::{CARRIER, Device, OURS, PHONE, World, addr, from_carrier};

const PUSH: &str = "pn-provider=apns;pn-param=team.app;pn-prid=secret%3Atoken";
const AWAKE: &str = "203.0.113.77:41000";
const DESK: &str = "203.0.113.8:5060";

fn contact(host: &str, params: &str) -> String {
    format!("Contact: <sip:alice@{host};{params}>\r\n")
}

fn caps(response: &Message) -> Vec<String> {
    let caps = response.headers().filter(|header| header.raw_name == "Feature-Caps");
    caps.map(|header| String::from_utf8_lossy(header.value).into_owned()).collect()
}

fn with_webhook() -> World {
    World::with(|options| options.push.providers = vec!["apns".to_owned(), "fcm".to_owned()])
}

/// Registers a device from `peer`, and returns the final response.
fn register(world: &mut World, peer: &str, call_id: &'static str, fields: &str) -> Message {
    let mut device = Device { call_id, ..Device::with(fields) };
    let challenge = world.receive_from(peer, &device.register()).remove(0);
    device.challenged(&challenge);
    world.receive_from(peer, &device.register()).remove(0)
}

/// Returns a world in which Alice's app is asleep, and the command with which another node commits its
/// next REGISTER.
fn asleep() -> (World, Command) {
    let mut world = with_webhook();
    register(&mut world, PHONE, "first", &contact("10.0.0.1", PUSH));
    world.skip(60_000);
    let mut device = Device { call_id: "second", ..Device::with(&contact("10.0.0.2", PUSH)) };
    let challenge = world.receive_from(AWAKE, &device.register()).remove(0);
    device.challenged(&challenge);
    world.decide = super::registrar_world::Decide::Hold;
    world.deliver(AWAKE, device.register());
    let (_, command) = world.held.remove(0);
    world.decide = super::registrar_world::Decide::Commit;
    (world, Command::Register(command))
}

fn call(world: &mut World) {
    (**world).receive(addr(CARRIER), from_carrier("INVITE", "alice", "1"));
}

fn wake(world: &mut World, register: &Command) {
    let Command::Register(mut register) = register.clone() else { panic!() };
    register.epoch = world.epoch;
    world.state.apply(&Command::Register(register));
}

fn pushes(world: &mut World) -> Vec<CallPush> {
    let all = std::mem::take(&mut world.requests).into_iter();
    all.filter_map(|output| if let Output::Push(push) = output { Some(*push) } else { None })
        .collect()
}

fn to_devices(world: &mut World) -> Vec<Sent> {
    world.sent().into_iter().filter(|sent| sent.to != addr(CARRIER)).collect()
}

#[test]
fn supported_services_are_confirmed_and_others_are_rejected_or_ignored() {
    let apns = "*;+sip.pns=\"apns\"";
    let fcm = "*;+sip.pns=\"fcm\"";
    let own_refresh = contact("h", PUSH).replace(">", ">;+sip.pnsreg");
    let proxied =
        contact("h", "pn-provider=acme;pn-prid=1") + "Feature-Caps: *;+sip.pns=\"acme\"\r\n";
    for (fields, status, expected, is_pushed) in [
        (contact("h", PUSH), 200, vec![apns], true),
        (own_refresh, 200, vec!["*;+sip.pns=\"apns\";+sip.pnsreg=\"180\""], true),
        (contact("h", "pn-provider=FCM"), 200, vec![fcm], false),
        (contact("h", "pn-provider"), 200, vec![apns, fcm], false),
        (contact("h", "pn-provider=acme;pn-prid=1"), 555, vec![], false),
        (proxied, 200, vec![], false),
        (contact("h", "ob"), 200, vec![], false),
    ] {
        let mut world = with_webhook();
        let response = register(&mut world, PHONE, "r", &fields);
        assert_eq!(response.status(), Some(status), "{fields}");
        assert_eq!(caps(&response), expected, "{fields}");
        call(&mut world);
        assert_eq!(pushes(&mut world).len(), usize::from(is_pushed), "{fields}");
    }
    assert_eq!(register(&mut World::new(), PHONE, "r", &contact("h", PUSH)).status(), Some(555));
    let mut lenient = World::with(|options| options.push.rejects_unsupported = false);
    let response = register(&mut lenient, PHONE, "r", &contact("h", PUSH));
    assert_eq!((response.status(), caps(&response)), (Some(200), Vec::new()));
    assert_eq!(lenient.contacts(), ["sip:alice@h"]);
}

#[test]
fn only_the_app_itself_sees_its_push_parameters() {
    let mut world = with_webhook();
    let own = register(&mut world, PHONE, "app", &contact("10.0.0.1", PUSH));
    assert_eq!(
        own.list(HeaderName::Contact),
        [format!("<sip:alice@10.0.0.1;{PUSH}>;expires=3600")]
    );
    let other = register(&mut world, DESK, "desk", &contact(DESK, "ob"));
    assert_eq!(other.list(HeaderName::Contact)[0], "<sip:alice@10.0.0.1>;expires=3600");
    call(&mut world);
    assert!(!format!("{:?}", world.record()).contains("secret"));
}

#[test]
fn an_app_that_registers_from_a_new_address_has_one_binding_and_can_remove_it_from_another() {
    let (mut world, again) = asleep();
    wake(&mut world, &again);
    assert_eq!(world.contacts(), ["sip:alice@10.0.0.2"]);
    register(&mut world, PHONE, "third", &(contact("10.0.0.3", PUSH) + "Expires: 0\r\n"));
    assert_eq!(world.contacts(), Vec::<String>::new());
}

#[test]
fn other_devices_ring_while_the_app_wakes_and_the_app_can_still_answer() {
    let (mut world, again) = asleep();
    register(&mut world, DESK, "desk", &contact(DESK, "ob"));
    call(&mut world);
    let [_, desk] = world.expect(["100 INVITE > target0", "INVITE > 203.0.113.8:5060"]);
    let [push] = pushes(&mut world).try_into().unwrap();
    assert_eq!(
        (push.to.prid.as_str(), push.to.param.as_deref()),
        ("secret:token", Some("team.app"))
    );
    world.respond(&desk, 180, "");
    world.pass(3_000);
    world.expect(["180 INVITE > target0"]);
    wake(&mut world, &again);
    world.pass(100);
    let [app] = world.expect(["INVITE > 203.0.113.77:41000"]);
    let invite = app.message();
    assert_eq!(
        (invite.request_uri(), invite.call_id()),
        (Some("sip:alice@10.0.0.2"), &*push.call_id)
    );
    world.respond(&app, 200, SDP);
    world.expect_sent("CANCEL > 203.0.113.8:5060");
    assert!(world.record().answer.is_some());
}

#[test]
fn an_app_that_stays_asleep_is_sent_nothing_however_the_call_ends() {
    let (mut world, _) = asleep();
    call(&mut world);
    world.pass(14_900);
    world.expect(["100 INVITE > target0"]);
    world.pass(100);
    world.expect(["480 INVITE > target0"]);

    let (mut world, again) = asleep();
    call(&mut world);
    (*world).receive(addr(CARRIER), from_carrier("CANCEL", "alice", "1"));
    world.expect(["100 INVITE > target0", "200 CANCEL > target0", "487 INVITE > target0"]);
    wake(&mut world, &again);
    world.take_over();
    world.pass(5_000);
    assert_eq!((to_devices(&mut world), pushes(&mut world).len()), (Vec::new(), 1));

    let (mut world, again) = asleep();
    register(&mut world, DESK, "desk", &contact(DESK, "ob"));
    call(&mut world);
    let [desk] = to_devices(&mut world).try_into().unwrap();
    world.respond(&desk, 200, SDP);
    wake(&mut world, &again);
    world.take_over();
    world.pass(5_000);
    assert!(to_devices(&mut world).iter().all(|sent| sent.to == addr(DESK)));
    assert_eq!(pushes(&mut world).len(), 1);
}

#[test]
fn the_last_address_is_tried_if_the_webhook_fails() {
    let (mut world, _) = asleep();
    call(&mut world);
    let [CallPush { call, attempt, .. }] = pushes(&mut world).try_into().unwrap();
    (*world).input(Input::PushFailed { call, attempt });
    world.expect(["100 INVITE > target0", "INVITE > 203.0.113.5:5062"]);
}

#[test]
fn an_app_that_registered_at_a_lost_address_is_still_woken() {
    let (mut world, again) = asleep();
    let lost = addr("192.0.2.9:5060");
    world.state.locations.values_mut().for_each(|location| location.bindings[0].flow.local = lost);
    world.state.put_user(super::registrar_world::aor("bob"), "acme", "replicates the change");
    let addresses =
        Addresses { lost: [lost].into(), home: Some(addr(OURS)), ..Addresses::default() };
    (*world).input(Input::Addresses(Arc::new(addresses)));
    call(&mut world);
    assert_eq!(pushes(&mut world).len(), 1);
    wake(&mut world, &again);
    world.pass(100);
    world.expect(["100 INVITE > target0", "INVITE > 203.0.113.77:41000"]);
}

#[test]
fn the_app_rings_once_whichever_step_the_owner_dies_after() {
    const STEPS: usize = 7;
    for last in 1..=STEPS {
        let (mut world, again) = asleep();
        (*world).decide = Decide::Withhold;
        let mut notified = Vec::new();
        let mut invites = Vec::new();
        for step in 1..=last {
            let is_last = step == last;
            match step {
                1 => call(&mut world),
                2 | 6 if is_last => world.commit_held_unnotified(),
                3 | 7 => world.commit_held(),
                4 => wake(&mut world, &again),
                5 => world.pass(100),
                _ => {}
            }
            notified.extend(pushes(&mut world));
            invites.extend(to_devices(&mut world));
            assert_eq!((notified.len(), invites.len()), ((step >= 3).into(), (step >= 7).into()));
        }
        world.take_over();
        call(&mut world);
        world.pass(200);
        if last < 4 {
            wake(&mut world, &again);
        }
        world.pass(1_000);
        notified.extend(pushes(&mut world));
        invites.extend(to_devices(&mut world));
        // A successor repeats the notification only while the app is not known to be awake.
        assert_eq!(notified.len(), if (3..6).contains(&last) { 2 } else { 1 }, "step {last}");
        assert!(
            notified
                .iter()
                .all(|push| (push.call, &push.call_id) == (notified[0].call, &notified[0].call_id))
        );
        invites.dedup();
        let [invite] = invites.try_into().unwrap();
        assert_eq!(invite.to, addr(AWAKE), "step {last}");
        world.respond(&invite, 200, SDP);
        world.expect_sent("200 INVITE > target0");
    }
}

fn add_relay(world: &mut World) {
    world.engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
}

#[test]
fn a_call_is_relayed_from_its_start_if_other_devices_ring_while_an_app_wakes() {
    for has_desk in [false, true] {
        let mut world = with_webhook();
        add_relay(&mut world);
        register(&mut world, PHONE, "first", &contact(PHONE, PUSH));
        world.skip(60_000);
        if has_desk {
            register(&mut world, DESK, "desk", &contact(DESK, "ob"));
        }
        call(&mut world);
        assert_eq!(pushes(&mut world).len(), 1);
        assert_eq!(world.record().media.is_some(), has_desk);
    }
}

#[test]
fn an_app_that_wakes_behind_nat_starts_the_relay_only_if_no_other_device_rings() {
    for has_desk in [false, true] {
        let (mut world, again) = asleep();
        if has_desk {
            register(&mut world, DESK, "desk", &contact(DESK, "ob"));
        }
        call(&mut world);
        add_relay(&mut world);
        wake(&mut world, &again);
        world.pass(100);
        world.expect_sent("INVITE > 203.0.113.77:41000");
        assert_eq!(world.record().media.is_some(), !has_desk);
    }
}
