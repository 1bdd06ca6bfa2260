"""The ACK for the 200 is lost and the caller immediately sends a re-INVITE.

Expected: The call stays up, the re-INVITE is relayed or deferred, and the callee gets its ACK.
"""
from sip import callee_leg, sdp

SOURCE = "pjproject #1725, #1455"
RFC = "5407 3.1.4, 3.1.5; 3261 14.2"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 200, tag="x", body=sdp(port=42000))
    ok = out.expect("200 INVITE")
    leg = out.leg(ok)
    leg.send("INVITE", body=sdp(direction="sendonly"))
    t.check(b.poll("ACK", 3), "the callee's 200 was not acknowledged")
    again = b.poll("INVITE", 2)
    if again:
        b.reply(again, 200, body=sdp(direction="recvonly"))
    response = leg.poll(lambda m: m.is_response and m.cseq == (2, "INVITE") and m.status >= 200, 3)
    t.check(response and response.status in (200, 491, 500), f"the re-INVITE gets {response and response.start}")
    t.note(f"re-INVITE before the ACK: {response and response.start}")
    leg.ack(cseq=1)
    if response and response.status == 200:
        leg.ack(cseq=2)
        b.expect("ACK")
    t.hang_up(callee_leg(b, got, "x"), leg)
