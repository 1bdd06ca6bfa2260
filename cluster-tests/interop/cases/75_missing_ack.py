"""The caller never acknowledges the 200.

Expected: The switch retransmits the 200 for 32 s and then sends BYE to both sides.
"""
import time

from sip import sdp

SOURCE = "pjproject #1131, #1857, drachtio-server #329, asterisk-i #89"
RFC = "3261 13.3.1.4"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 200, tag="x", body=sdp())
    out.expect("200 INVITE")
    started = time.time()
    bye = b.expect("BYE", 45)
    b.reply(bye, 200)
    t.note(f"the callee received BYE after {time.time() - started:.0f} s")
    t.check(a.poll("BYE", 5), "the caller gets no BYE")
    t.check(a.retransmissions >= 6, f"the 200 was retransmitted only {a.retransmissions} times")
