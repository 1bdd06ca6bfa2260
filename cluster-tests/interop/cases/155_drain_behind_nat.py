"""A site is drained while baresip and Linphone talk through its relay from behind a NAT, over UDP and TCP.

Expected: The audio moves to another site with a gap of at most 100 ms. The drain waits for the phones, which only the
drained node reaches, and names them. The BYE of either phone reaches the other, and the drain then completes.
"""
import nat

SOURCE = "baresip 1.0, Linphone 5.1"
RFC = "3261 12.2, 14; 4787 4.1"
SEVERITY = 5


def run(t):
    kinds = [(11, transport, caller) for transport in ("udp", "tcp") for caller in ("baresip", "linphone")]
    with nat.calls_behind_nat(t, *kinds) as calls:
        nat.drain(t, 11, calls)
        for call, (_, _, caller) in zip(calls, kinds):
            call.check(call.has_left(11), "the audio is still relayed by the drained node")
            call.hang_up(caller)
        nat.finish_drain(t, 11)
