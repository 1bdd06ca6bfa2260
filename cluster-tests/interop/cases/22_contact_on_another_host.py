"""The Contact of the 200 is a different host than the one called, and a re-INVITE changes it again.

Expected: ACK and BYE go to the latest Contact, and the route set stays that of the first 200.
"""
SOURCE = "drachtio-server #100, sippy/b2bua #54, siphon #236, #258"
RFC = "3261 12.2.1.1, 12.2.1.2, 13.2.2.4"
SEVERITY = 5


def run(t):
    a, b = t.ua("a"), t.ua("b")
    c, c2 = t.ua("c", port=5070), t.ua("c2", port=5072)
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 200, tag="x", body=b"v=0\r\n", contact=f"<sip:m@{c.ip}:5070>")
    ok = out.expect("200 INVITE")
    leg = out.leg(ok)
    leg.ack()
    c.expect("ACK")
    leg.send("INVITE", body=b"v=0\r\n")
    again = c.expect("INVITE")
    c.reply(again, 200, body=b"v=0\r\n", contact=f"<sip:m2@{c.ip}:5072>", rr=False)
    leg.expect("200 INVITE")
    leg.ack()
    ack = c2.poll("ACK", 2)
    t.check(ack, f"the ACK did not go to the new Contact; the old one received {c.inbox}")
    leg.bye()
    bye = c2.poll("BYE", 2) or c.poll("BYE", 1)
    t.check(bye and bye.conn is c2, "the BYE did not go to the new Contact")
    if bye:
        bye.conn.reply(bye, 200)
        a.expect("200 BYE")
