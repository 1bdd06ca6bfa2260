"""The callee sends BYE right after its 200, before it receives the ACK.

Expected: The callee's BYE gets 200. The caller gets the answer and then the BYE.
"""
from sip import callee_leg, sdp

SOURCE = "imsdroid #495, pjproject #798, #1712"
RFC = "3261 15; 5407 3.1.3, 3.2.3"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 180, tag="x")
    b.reply(got, 200, tag="x", body=sdp())
    leg = callee_leg(b, got, "x")
    leg.bye()
    ok = out.expect(lambda m: m.status >= 200)
    t.check(ok.status == 200, f"the caller received {ok.start}")
    out.leg(ok).ack()
    bye = a.expect("BYE")
    a.reply(bye, 200)
    leg.expect("200 BYE")
