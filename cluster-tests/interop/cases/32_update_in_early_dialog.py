"""After a 180 without SDP, a PBX sends an UPDATE without SDP to change the displayed identity.

Expected: The UPDATE is relayed, answered locally, or deferred with 500 and Retry-After. It never gets 481, because
the dialog exists.
"""
from sip import callee_leg

SOURCE = "Avaya Communication Manager, 'Resend Display UPDATE Once on Receipt of 481 Response': it drops the call; drachtio-srf #36"
RFC = "3261 12.1 (a tag in a 101-199 makes an early dialog); 3311 4, 5.1"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), headers=["Allow: INVITE, ACK, BYE, CANCEL, UPDATE"])
    got = b.expect("INVITE")
    b.reply(got, 180, tag="x", headers=["Allow: INVITE, ACK, BYE, CANCEL, UPDATE"])
    ring = out.expect(180)
    leg, back = out.leg(ring), callee_leg(b, got, "x")
    name = 'P-Asserted-Identity: "Desk 9" <sip:+49309@pbx.example>'
    for side, sender, receiver in (("the caller", leg, b), ("the callee", back, a)):
        sender.send("UPDATE", [name])
        relayed = receiver.poll("UPDATE", 2)
        if relayed:
            t.check(relayed.has("p-asserted-identity"), "P-Asserted-Identity is missing")
            receiver.reply(relayed, 200)
        response = sender.poll(lambda m: m.is_response and m.cseq[1] == "UPDATE", 2)
        t.check(response and response.status != 481, f"{side}'s UPDATE: {response.start if response else 'no response'}")
    b.reply(got, 486, tag="x")
    out.expect("486 INVITE")
