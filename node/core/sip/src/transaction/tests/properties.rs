//! Properties that hold for every state machine and every sequence of inputs.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// Long enough for all timers of a transaction to expire.
const LONG_MS: u64 = 200_000;

/// Applies the inputs with their delays, then runs all timers. `drained` selects whether outputs
/// are polled after each input.
fn check<M: TransactionMachine>(mut machine: M, inputs: &[(u64, M::Input)], drained: bool) {
    let mut ms = 0;
    let mut over = false;
    for (wait_ms, input) in inputs {
        ms += wait_ms;
        let is_timer = format!("{input:?}") == format!("{:?}", M::TIMER);
        machine.feed(t(ms), input.clone());
        if is_timer {
            assert!(machine.timer().is_none_or(|due| due > t(ms)), "{machine:?}");
        }
        if drained {
            let outputs = drain(&mut machine);
            assert!(outputs.len() <= 4, "{outputs:?}");
            assert!(!over || outputs.is_empty(), "output after termination: {outputs:?}");
            over |= ended_last(&outputs, M::TERMINATED);
            assert!(!over || machine.timer().is_none(), "{machine:?}");
        }
    }
    // Without polling, events accumulate, but at most one of each kind.
    assert!(drain(&mut machine).len() <= 8);
    let firings = run(&mut machine, ms + LONG_MS);
    // In the worst case, T2 = T1, there are 64 transmissions in 64×T1, and termination adds two
    // events.
    assert!(firings.len() <= 66, "{firings:?}");
    assert_eq!(machine.timer(), None, "{machine:?}");
}

/// Returns whether termination was reported, and asserts that it is the last output.
fn ended_last<O: PartialEq + Debug>(outputs: &[O], terminated: O) -> bool {
    let reported = outputs.iter().filter(|output| **output == terminated).count();
    assert!(reported <= 1, "{outputs:?}");
    assert!(reported == 0 || outputs.last() == Some(&terminated), "{outputs:?}");
    reported == 1
}

/// Generates delays near the timer values, so that inputs arrive just before, at and after a timer.
fn wait_ms() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), 0..600_u64, 0..5_001_u64, 0..40_000_u64, Just(500), Just(32_000)]
}

fn timers() -> impl Strategy<Value = TimerConfig> {
    prop_oneof![
        Just(TimerConfig::default()),
        (1..1_000_u32, 0..4_000_u32, 1..5_000_u32).prop_map(|(t1, more, t4)| TimerConfig::new(
            t1,
            t1 + more,
            t4
        )
        .unwrap()),
    ]
}

fn response() -> impl Strategy<Value = ResponseClass> {
    prop_oneof![
        Just(ResponseClass::Provisional),
        Just(ResponseClass::Success),
        Just(ResponseClass::Failure)
    ]
}

fn invite_client_input() -> impl Strategy<Value = InviteClientInput> {
    prop_oneof![
        4 => Just(InviteClientInput::Timer),
        4 => response().prop_map(InviteClientInput::Response),
        2 => Just(InviteClientInput::Ack(msg("ACK"))),
        1 => Just(InviteClientInput::Ack(Bytes::new())),
        1 => Just(InviteClientInput::CancelSent),
        1 => Just(InviteClientInput::TransportError),
    ]
}

fn invite_server_input() -> impl Strategy<Value = InviteServerInput> {
    prop_oneof![
        4 => Just(InviteServerInput::Timer),
        4 => Just(InviteServerInput::Invite),
        2 => Just(InviteServerInput::Ack),
        2 => Just(InviteServerInput::Provisional(msg("180"))),
        1 => any::<bool>()
            .prop_map(|until_ack| InviteServerInput::Success { response: msg("200"), until_ack }),
        1 => Just(InviteServerInput::Failure(msg("486"))),
        1 => Just(InviteServerInput::TransportError),
    ]
}

fn non_invite_client_input() -> impl Strategy<Value = NonInviteClientInput> {
    prop_oneof![
        4 => Just(NonInviteClientInput::Timer),
        2 => response().prop_map(NonInviteClientInput::Response),
        1 => Just(NonInviteClientInput::TransportError),
    ]
}

fn non_invite_server_input() -> impl Strategy<Value = NonInviteServerInput> {
    prop_oneof![
        4 => Just(NonInviteServerInput::Timer),
        4 => Just(NonInviteServerInput::Request),
        1 => Just(NonInviteServerInput::Provisional(msg("100"))),
        1 => Just(NonInviteServerInput::Final(msg("200"))),
        1 => Just(NonInviteServerInput::TransportError),
    ]
}

/// Creates an INVITE client transaction with the constructor selected by `way`.
fn invite_client(way: u8, timers: TimerConfig, reliable: bool, at: Millis) -> InviteClient {
    match way {
        0 => InviteClient::new(T0, timers, reliable, msg("INVITE")),
        1 => InviteClient::recover_calling(T0, timers, reliable, msg("INVITE"), at),
        2 => InviteClient::recover_proceeding(timers, reliable),
        3 => InviteClient::recover_completed(T0, timers, reliable, msg("ACK"), at),
        _ => InviteClient::recover_accepted(T0, timers, reliable),
    }
}

/// Creates an INVITE server transaction with the constructor selected by `way`.
fn invite_server(way: u8, timers: TimerConfig, reliable: bool, at: Millis) -> InviteServer {
    match way {
        0 => InviteServer::new(timers, reliable),
        1 => InviteServer::recover_proceeding(T0, timers, reliable, msg("183"), at),
        2 => InviteServer::recover_completed(T0, timers, reliable, msg("486"), at),
        _ => InviteServer::recover_accepted(T0, timers, reliable, msg("200"), T0, at),
    }
}

proptest! {
    #[test]
    fn invite_client_keeps_its_invariants_for_any_inputs(
        (way, timers, reliable, drained) in (0..5_u8, timers(), any::<bool>(), any::<bool>()),
        at_ms in 0..400_u64,
        inputs in vec((wait_ms(), invite_client_input()), 0..30),
    ) {
        check(invite_client(way, timers, reliable, t(at_ms)), &inputs, drained);
    }

    #[test]
    fn invite_server_keeps_its_invariants_for_any_inputs(
        (way, timers, reliable, drained) in (0..4_u8, timers(), any::<bool>(), any::<bool>()),
        at_ms in 0..400_u64,
        inputs in vec((wait_ms(), invite_server_input()), 0..30),
    ) {
        check(invite_server(way, timers, reliable, t(at_ms)), &inputs, drained);
    }

    #[test]
    fn non_invite_client_keeps_its_invariants_for_any_inputs(
        (recovered, timers, reliable, drained) in
            (any::<bool>(), timers(), any::<bool>(), any::<bool>()),
        at_ms in 0..400_u64,
        inputs in vec((wait_ms(), non_invite_client_input()), 0..30),
    ) {
        let client = if recovered {
            NonInviteClient::recover_trying(T0, timers, reliable, msg("BYE"), t(at_ms))
        } else {
            NonInviteClient::new(T0, timers, reliable, msg("BYE"))
        };
        check(client, &inputs, drained);
    }

    #[test]
    fn non_invite_server_keeps_its_invariants_for_any_inputs(
        (recovered, timers, reliable, drained) in
            (any::<bool>(), timers(), any::<bool>(), any::<bool>()),
        inputs in vec((wait_ms(), non_invite_server_input()), 0..30),
    ) {
        let server = if recovered {
            NonInviteServer::recover_completed(T0, timers, reliable, msg("200"))
        } else {
            NonInviteServer::new(timers, reliable)
        };
        check(server, &inputs, drained);
    }

    /// Timer A doubles, so the seventh transmission is the last before 64×T1 for any T1.
    #[test]
    fn an_invite_without_a_response_is_sent_seven_times(timers in timers()) {
        let mut client = InviteClient::new(T0, timers, UDP, msg("INVITE"));
        prop_assert_eq!(drain(&mut client).len(), 1);
        let retransmitted = run(&mut client, 64 * u64::from(timers.t1_ms()) - 1);
        prop_assert_eq!(retransmitted.len(), 6);
        let t1_ms = u64::from(timers.t1_ms());
        for (n, (ms, _)) in retransmitted.iter().enumerate() {
            prop_assert_eq!(*ms, t1_ms * ((1 << (n + 1)) - 1));
        }
    }
}
