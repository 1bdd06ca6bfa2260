"""A carrier's edge proxy returns two Record-Route headers and a private Contact.

Expected: ACK and BYE have the Contact as Request-URI and the reversed route set, and are sent to the first route.
"""
SOURCE = "rustpbx #122 (Telnyx), flexisip #202, Twilio 'problem 30', kamailio #2961, sipsak #7"
RFC = "3261 12.1.2, 12.2.1.1"
SEVERITY = 5


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    inner, outer = "<sip:10.255.0.1;r2=on;lr;ftag=Ny>", f"<sip:{b.ip}:5060;r2=on;lr;ftag=Ny>"
    contact = "sip:15163@10.231.144.35:5070;transport=udp"
    b.reply(got, 200, tag="x", body=b"v=0\r\n", headers=[f"Record-Route: {inner}", f"Record-Route: {outer}"], contact=f"<{contact}>")
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    ack = b.expect("ACK")
    out.leg(ok).bye()
    bye = b.expect("BYE")
    for m in (ack, bye):
        t.check(m.uri == contact, f"{m.method}: Request-URI {m.uri}")
        t.check(m.list("route") == [outer, inner], f"{m.method}: Route {m.list('route')}")
    b.reply(bye, 200)
    a.expect("200 BYE")
