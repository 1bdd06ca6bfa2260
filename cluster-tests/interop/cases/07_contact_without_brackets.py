"""Contacts without angle brackets whose parameters contain angle brackets.

Expected: Everything after the first semicolon is a header parameter, and the call succeeds.
"""
from sip import callee_leg

SOURCE = "resiprocate #403, re #156"
RFC = "3261 20, 20.10"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), contact=f'sip:p664@{a.ip}:5060;+g.3gpp.accesstype="cellular";+sip.instance="<urn:gsma:imei:35-0>"')
    got = b.expect("INVITE")
    b.reply(got, 200, tag="x", body=b"v=0\r\n", contact=f'sip:b@{b.ip}:5060;+sip.instance="<urn:gsma:imei:35-1>"')
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    t.check(b.expect("ACK").uri == f"sip:b@{b.ip}:5060", "the ACK's Request-URI is not the Contact's")
    t.hang_up(callee_leg(b, got, "x"), out.leg(ok))
