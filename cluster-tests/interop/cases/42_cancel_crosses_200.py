"""The callee answers just as the caller cancels.

Expected: The caller gets 487 or the 200, and the callee gets an ACK and a BYE, so that neither is left in a dead
call.
"""
from sip import sdp

SOURCE = "sems #71, JsSIP #597, #836, pjproject #1817, livekit/sip #756, linphone-android #137"
RFC = "3261 9.1, 15; 5407 3.1.2"
SEVERITY = 5


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 180, tag="x")
    out.expect(180)
    out.cancel()
    cancel = b.expect("CANCEL")
    b.reply(got, 200, tag="x", body=sdp())
    b.reply(cancel, 481, tag="x")
    out.expect("200 CANCEL")
    final = out.expect(lambda m: m.cseq[1] == "INVITE" and m.status >= 200)
    t.note(f"the caller received {final.start}")
    if final.status == 200:
        out.leg(final).ack()
        out.leg(final).bye()
    else:
        out.ack_failure(final)
    bye = b.expect("BYE")
    b.reply(bye, 200)
    # A peer retransmits its 200 until it is acknowledged.
    ack = b.poll("ACK", 0.3)
    for _ in range(4):
        if ack:
            break
        b.reply(got, 200, tag="x", body=sdp())
        ack = b.poll("ACK", 0.7)
    t.check(ack, "the 200 was never acknowledged")
