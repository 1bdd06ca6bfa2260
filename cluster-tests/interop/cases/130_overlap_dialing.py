"""A gateway sends INVITEs with more and more digits and the same Call-ID and From tag, without waiting for responses.

Expected: The switch relays 484 and treats each longer number as a new attempt, even while the previous one is
pending.
"""
from sip import final

SOURCE = "RFC 3578's own flows; no public report was found"
RFC = "3578 3.2, 3.3; 3261 8.2.2.2 (a different CSeq is not a merged request)"
SEVERITY = 2


def run(t):
    t.start_cluster(a="", b="")
    a, b = t.ua("a"), t.ua("b")
    first = a.invite(t.uri("+4930555"))
    b.reply(b.expect("INVITE"), 484, "Address Incomplete", tag="x")
    first.ack_failure(first.expect(484))
    extra = lambda cseq, number: a.invite(t.uri(number), callid=first.callid, tag=first.tag, cseq=cseq)
    extra(2, "+493055501")
    b.reply(b.expect(lambda m: m.method == "INVITE" and "+493055501@" in m.uri), 100)
    extra(3, "+49305550130")
    if not b.poll(lambda m: m.method == "INVITE" and "+49305550130@" in m.uri, 2):
        t.check(False, f"the complete number, sent while a shorter one is pending, gets {a.expect(lambda m: final(m) and m.cseq[0] == 3).start}")
