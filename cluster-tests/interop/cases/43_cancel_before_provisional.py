"""The caller cancels before the callee has sent any response.

Expected: The caller gets 200 and 487. The CANCEL is relayed only after a provisional response from the callee.
"""
SOURCE = "JsSIP #836, restcomm-ios-sdk #296, livekit/sip #371"
RFC = "3261 9.1, 9.2"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    out.cancel()
    out.expect("200 CANCEL")
    b.expect_none("CANCEL", 1)
    b.reply(got, 180, tag="x")
    cancel = b.expect("CANCEL")
    t.check(cancel.branch == got.branch, "the CANCEL's branch differs from the INVITE's")
    b.reply(cancel, 200, tag="x")
    b.reply(got, 487, tag="x")
    b.expect("ACK")
    out.expect("487 INVITE")
