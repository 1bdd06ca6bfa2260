"""A sequence of provisional responses: 181, 182, 183 without SDP, 180, 183 with SDP, 199.

Expected: Every response except 100 is relayed, in order.
"""
import time

from sip import sdp

SOURCE = "SIP.js #193, #502 (early media), imsdroid #549"
RFC = "3261 13.3.1.1, 16.7 step 5; 6228"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), headers=["Supported: 199"])
    got = b.expect("INVITE")
    sent = [(100, b""), (181, b""), (182, b""), (183, b""), (180, b""), (183, sdp()), (199, b"")]
    for status, body in sent:
        b.reply(got, status, tag="x" if status > 100 else None, body=body)
        time.sleep(0.1)
    b.reply(got, 480, tag="x")
    out.expect("480 INVITE")
    responses = [m for m in a.inbox if m.status]
    received = [(m.status, bool(m.body)) for m in responses if m.status > 100]
    t.check(received == [(s, bool(x)) for s, x in sent[1:]], f"the caller received {received}")
