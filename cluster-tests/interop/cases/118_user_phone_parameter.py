"""A carrier requires user=phone, which the PBX puts in the Request-URI, To and From.

Expected: The parameter is kept in all three, even if rules change the number.
"""
SOURCE = "livekit/sip #615 (Airtel), asterisk-i #75, doubango #477 (IMS), baresip #2468"
RFC = "3261 19.1.1, 19.1.6; SIPconnect 2.0"
SEVERITY = 4


def run(t):
    t.start_cluster(a='inbound.callee = [{ format = "e164", country = 49 }]', b="")
    a, b = t.ua("a"), t.ua("b")
    for number in ("+49305550118", "0305550118"):
        a.invite(t.uri(number) + ";user=phone", frm=f"<sip:+4940555018@{a.ip};user=phone>")
        got = b.expect("INVITE")
        b.reply(got, 180, tag="x")
        for name, value in (("Request-URI", got.uri), ("To", got.get("to")), ("From", got.get("from"))):
            t.check("user=phone" in value, f"dialed {number}: the carrier's {name} is {value}")
