//! Emergency numbers that are also the names of local users.

use holdline_routing::{NumberEdit, NumberRule, Route, Routing};

use super::registrar_world::*;

/// Calls the registered `user` while there is one emergency route, for `prefix`, and a rule that
/// turns 0911 into 911. Returns where the call goes, and whether it is an emergency call.
fn dial(user: &'static str, prefix: &str) -> (String, bool) {
    let mut world = World::new();
    world.state.put_user(aor(user), "acme", PASSWORD);
    let mut device = Device::new();
    device.user = user;
    for status in [401, 200] {
        let text = device.register().replace("To: <sip:alice", &format!("To: <sip:{user}"));
        let answer = world.answer(&text);
        assert_eq!(answer.status(), Some(status));
        if status == 401 {
            device.challenged(&answer);
        }
    }
    let mut trunks = routing().trunks().to_vec();
    let edit = NumberEdit::Splice { strip: 1, prepend: String::new() };
    trunks[0].policy.inbound.callee = vec![NumberRule { prefix: "0".into(), edit }];
    let carrier = vec!["carrier".into()];
    let route =
        Route { prefix: prefix.into(), trunks: carrier, emergency: true, ..Route::default() };
    world.engine.set_routing(Routing::new(trunks, vec![route]).unwrap().into());
    world.receive_from(CARRIER, &from_carrier("INVITE", user, "e"));
    let record = world.state.calls.values().next().cloned().unwrap();
    (record.targets[0].trunk.to_string(), record.admission.demand.is_emergency)
}

#[test]
fn a_user_cannot_capture_an_emergency_number_that_has_a_route() {
    for (user, prefix) in [("911", "911"), ("112", ""), ("0911", "911")] {
        assert_eq!(dial(user, prefix), ("carrier".to_owned(), true), "{user}");
    }
}

#[test]
fn a_call_to_a_user_is_an_emergency_call_only_for_an_emergency_number_without_a_route() {
    assert_eq!(dial("9111", "911"), (holdline_call::USERS.to_owned(), false));
    assert_eq!(dial("112", "911"), (holdline_call::USERS.to_owned(), true));
}
