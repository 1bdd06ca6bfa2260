"""The caller ends a ringing call with BYE instead of CANCEL.

Expected: The BYE gets 200, the INVITE gets 487 and the callee gets a CANCEL.
"""
SOURCE = "janus-gateway #2521 (sent BYE whatever the state)"
RFC = "3261 15, 15.1.2"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 180, tag="x")
    leg = out.leg(out.expect(180))
    leg.bye()
    response = leg.expect(lambda m: m.is_response and m.cseq[1] == "BYE")
    t.check(response.status == 200, f"the BYE gets {response.start}")
    cancel = b.poll("CANCEL", 2)
    t.check(cancel, "the callee received no CANCEL")
    if cancel:
        b.reply(cancel, 200, tag="x")
        b.reply(got, 487, tag="x")
        out.expect("487 INVITE")
