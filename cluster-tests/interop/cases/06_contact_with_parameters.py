"""Contacts with semicolons in the user part and parameters that the phone needs returned.

Expected: In-dialog requests use the exact Contact URI.
"""
from sip import callee_leg

SOURCE = "freeswitch #2824, p5-net-sip #14, SIPp #236"
RFC = "3261 12.2.1.1, 19.1.1"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    mine = f"sip:+4930114;postd=pp22;isub=9@{a.ip}:5060;user=phone;line=k3x%40"
    theirs = f"sip:b;ext=1@{b.ip}:5060;alias={b.ip}~5060~1;ob"
    out = a.invite(t.uri(), contact=f'"Desk" <{mine}>;+sip.instance="<urn:uuid:0000-41>";expires=30')
    got = b.expect("INVITE")
    b.reply(got, 200, tag="x", body=b"v=0\r\n", contact=f'<{theirs}>;+sip.ice;methods="INVITE,BYE"')
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    t.check(b.expect("ACK").uri == theirs, "the ACK's Request-URI is not the callee's Contact")
    leg = callee_leg(b, got, "x")
    leg.bye()
    bye = a.expect("BYE")
    t.check(bye.uri == mine, f"the BYE's Request-URI is {bye.uri}")
    a.reply(bye, 200)
    leg.expect("200 BYE")
