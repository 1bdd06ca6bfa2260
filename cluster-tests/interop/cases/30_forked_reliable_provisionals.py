"""Two devices behind a trunk each send a reliable 183 with RSeq 1.

Expected: Each PRACK reaches the device whose response it acknowledges.
"""
from sip import callee_leg, sdp

SOURCE = "pjproject #798 (its prack_fork.xml), SIP.js #502"
RFC = "3262 3, 4"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), headers=["Supported: 100rel"])
    got = b.expect("INVITE")
    number = 1
    for tag, port in (("one", 41000), ("two", 42000)):
        b.reply(got, 183, tag=tag, body=sdp(port=port), headers=["Require: 100rel", "RSeq: 1"])
        early = out.expect(183)
        number += 1
        leg = out.leg(early)
        leg.send("PRACK", [f"RAck: {early.get('rseq')} 1 INVITE"], cseq=number)
        prack = b.expect("PRACK")
        t.check(prack.tag("to") == tag, f"the PRACK for '{tag}' went to '{prack.tag('to')}'")
        b.reply(prack, 200)
        leg.expect("200 PRACK")
    b.reply(got, 200, tag="two")
    ok = out.expect("200 INVITE")
    leg = out.leg(ok)
    leg.number = number
    leg.ack()
    t.check(b.expect("ACK").tag("to") == "two", "the ACK went to the wrong fork")
    t.hang_up(leg, callee_leg(b, got, "two"))
