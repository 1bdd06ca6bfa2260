"""The owner is killed after a reliable 183 reaches the caller and before the PRACK.

Expected: The new owner relays the PRACK, and the call is answered and billed.
"""
import threading

from sip import callee_leg, sdp

SOURCE = "a PRACK flow combined with a node failure"
RFC = "3262 3, 4"
SEVERITY = 4
KILLS_NODE = True


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), headers=["Supported: 100rel"])
    got = b.expect("INVITE")
    reliable = b.reply(got, 183, tag="x", body=sdp(port=41000), headers=["Require: 100rel", "RSeq: 12"])
    early = out.expect(183)
    t.kill_owner()
    leg = out.leg(early)
    prack = leg.make("PRACK", [f"RAck: {early.get('rseq')} 1 INVITE"])
    # Both sides keep retransmitting: the callee its 183 and the caller its PRACK.
    received = []
    callee = threading.Thread(target=lambda: received.append(b.send_until(reliable, "PRACK", 15, got.src)) or b.reply(received[0], 200))
    callee.start()
    a.send_until(prack, "200 PRACK", 15)
    callee.join()
    t.check(received and received[0].get("rack", "").startswith("12 "), f"RAck at the callee: {received and received[0].get('rack')}")
    b.reply(got, 200, tag="x")
    out.expect("200 INVITE", 10)
    leg.ack()
    b.expect("ACK", 10)
    t.hang_up(leg, callee_leg(b, got, "x"))
