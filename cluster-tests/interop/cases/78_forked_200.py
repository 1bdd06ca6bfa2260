"""Two devices behind a trunk both answer.

Expected: The second device gets an ACK and a BYE, and the first call continues.
"""
from sip import callee_leg, sdp

SOURCE = "pjproject #798 (forked 200 OK scenario), SIP.js #944"
RFC = "3261 13.2.2.4"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 200, tag="one", body=sdp(port=41000))
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    t.check(b.expect("ACK").tag("to") == "one", "the ACK went to the wrong fork")
    b.reply(got, 200, tag="two", body=sdp(port=42000))
    bye = b.expect("BYE")
    t.check(bye.tag("to") == "two", f"the BYE went to {bye.tag('to')}")
    b.reply(bye, 200)
    ack = b.poll("ACK", 0.3)
    for _ in range(4):
        if not ack:
            b.reply(got, 200, tag="two", body=sdp(port=42000))
            ack = b.poll("ACK", 0.7)
    t.check(ack and ack.tag("to") == "two", "the second 200 was never acknowledged")
    t.check(not a.poll(("BYE", 200), 0.5), "the second answer reached the caller")
    t.hang_up(out.leg(ok), callee_leg(b, got, "one"))
