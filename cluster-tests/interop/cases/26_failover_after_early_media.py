"""The first carrier sends early media and fails, and the second answers.

Expected: The second carrier's response creates a new dialog with a different To tag.
"""
from sip import callee_leg, sdp

SOURCE = "pjproject #1644, #657 (the first SDP is kept), baresip #2819 (hunting)"
RFC = "3261 13.2.1, 12.1.2"
SEVERITY = 4


def run(t):
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")
    out = a.invite(t.uri(t.to_b_or_c))
    got = b.expect("INVITE")
    b.reply(got, 183, tag="one", body=sdp("192.0.2.10", 41000))
    early = out.expect(183)
    b.reply(got, 503, tag="one")
    b.expect("ACK")
    got = c.expect("INVITE")
    c.reply(got, 200, tag="two", body=sdp("192.0.2.20", 42000))
    ok = out.expect("200 INVITE")
    t.check(early.tag("to") != ok.tag("to"), "183 and 200 have different SDP but the same To tag")
    out.leg(ok).ack()
    c.expect("ACK")
    t.hang_up(out.leg(ok), callee_leg(c, got, "two"))
