"""An INVITE arrives through two record-routing proxies.

Expected: All responses carry the Record-Route values in the same order, and the BYE to the caller follows them.
"""
from sip import callee_leg, sdp

SOURCE = "kamailio #1215, opensips #1604, SIP.js #237"
RFC = "3261 12.1.1, 16.6 step 4"
SEVERITY = 5


def run(t):
    a, b = t.ua("a"), t.ua("b")
    near, far = f"<sip:{a.ip}:5060;lr;r2=on;did=1.2>", "<sip:10.0.0.5:5060;lr;r2=on;did=1.2>"
    contact = "sip:phone@10.0.0.9:5062"
    out = a.invite(t.uri(), headers=[f"Record-Route: {near},{far}"], contact=f"<{contact}>")
    got = b.expect("INVITE")
    t.check(not got.has("record-route"), "the caller's Record-Route leaked to the callee")
    b.reply(got, 183, tag="x", body=sdp())
    early = out.expect(183)
    b.reply(got, 200, tag="x", body=sdp())
    ok = out.expect("200 INVITE")
    for m in (early, ok):
        t.check(m.list("record-route") == [near, far], f"{m.status}: Record-Route {m.list('record-route')}")
    leg = out.leg(ok)
    leg.target, leg.routes = ok.contact(), []
    leg.ack()
    b.expect("ACK")
    back = callee_leg(b, got, "x")
    back.bye()
    bye = a.expect("BYE")
    t.check(bye.uri == contact and bye.list("route") == [near, far], f"BYE {bye.uri}, Route {bye.list('route')}")
    a.reply(bye, 200)
    back.expect("200 BYE")
