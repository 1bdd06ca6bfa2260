"""One INVITE arrives twice through different proxies, and the caller later retries.

Expected: The second copy gets 482 and only one call is placed. A retry with the next CSeq is a new call.
"""
SOURCE = "pjproject #378, #3541, JsSIP #617"
RFC = "3261 8.2.2.2"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 180, tag="x")
    twin = a.invite(t.uri(), callid=out.callid, tag=out.tag, branch="z9hG4bKotherway")
    loop = a.expect(lambda m: m.branch == "z9hG4bKotherway" and m.status >= 180)
    t.check(loop.status == 482, f"the second copy gets {loop.start}")
    twin.ack_failure(loop)
    b.expect_none("INVITE", 0.5)
    b.reply(got, 486, tag="x")
    out.ack_failure(out.expect("486 INVITE"))
    b.expect("ACK")
    again = a.invite(t.uri(), callid=out.callid, tag=out.tag, cseq=2)
    got = b.expect("INVITE")
    b.reply(got, 486, tag="x")
    again.expect("486 INVITE")
