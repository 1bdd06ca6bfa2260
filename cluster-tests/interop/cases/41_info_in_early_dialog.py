"""An INFO in the early dialog precedes the answer.

Expected: The INFO is relayed, the ACK has the INVITE's CSeq, and later requests have higher numbers.
"""
from sip import sdp

SOURCE = "JsSIP #464, opensips #3041, kamailio #1359"
RFC = "3261 12.2.1.1, 13.2.2.4"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), cseq=4711)
    got = b.expect("INVITE")
    b.reply(got, 183, tag="x", body=sdp())
    early = out.expect(183)
    leg = out.leg(early)
    leg.send("INFO", body=b"x", ctype="text/plain")
    info = b.expect("INFO")
    b.reply(info, 200)
    leg.expect("200 INFO")
    b.reply(got, 200, tag="x", body=sdp())
    out.expect("200 INVITE")
    leg.ack()
    ack = b.expect("ACK")
    t.check(ack.cseq[0] == got.cseq[0], f"INVITE {got.cseq[0]}, ACK {ack.cseq[0]}")
    leg.bye()
    bye = b.expect("BYE")
    t.check(bye.cseq[0] > info.cseq[0] > got.cseq[0], f"INVITE {got.cseq[0]}, INFO {info.cseq[0]}, BYE {bye.cseq[0]}")
    b.reply(bye, 200)
    leg.expect("200 BYE")
