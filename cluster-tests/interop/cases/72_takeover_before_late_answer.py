"""With a late offer, the owner is killed between the 200 and the ACK.

Expected: The callee gets the ACK with the SDP answer.
"""
import threading

from sip import callee_leg, sdp

SOURCE = "case 34 combined with a node failure"
RFC = "3261 13.2.2.4, 13.3.1.4"
SEVERITY = 5
KILLS_NODE = True


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), body=b"")
    got = b.expect("INVITE")
    response = b.reply(got, 200, tag="x", body=sdp(port=41000))
    ok = out.expect("200 INVITE")
    t.kill_owner()
    leg = out.leg(ok)
    leg.ack(sdp(port=43000))  # Lost, and sent again when the 200 is retransmitted.
    acks = []
    callee = threading.Thread(target=lambda: acks.append(b.send_until(response, "ACK", 20, got.src)))
    callee.start()
    while callee.is_alive():
        a.poll("NOTHING", 0.2)
    t.check(acks and acks[0].body == sdp(port=43000), f"the ACK: {acks}")
    t.hang_up(callee_leg(b, got, "x"), leg)
