"""A phone with a private Contact address is called, answers and receives a BYE.

Expected: Requests go to the source address of its REGISTER, with its full Contact as Request-URI.
"""
from sip import Registration, callee_leg, sdp

SOURCE = "drachtio-server #100, kamailio #3189, Restcomm sbc #19, p5-net-sip #14 (Snom's line)"
RFC = "3261 12.2.1.1; 3581; 5626 5.3"
SEVERITY = 5
NO_TRUNK = "bc"


def run(t):
    a, b = t.ua("a"), t.ua("b", port=40123)
    account = t.user("b")
    contact = "sip:b@192.168.7.20:5060;line=q1w2e3"
    ok = Registration(b, account).send([f"<{contact}>"])
    t.check(ok.status == 200, f"REGISTER: {ok.start}")
    out = a.invite(f"sip:{account[0]}@{account[1]}")
    got = b.expect("INVITE")
    t.check(got.uri == contact, f"Request-URI {got.uri}")
    b.reply(got, 200, tag="x", body=sdp(), contact=f"<{contact}>")
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    t.check(b.expect("ACK").uri == contact, "the ACK's Request-URI is not the Contact")
    t.hang_up(out.leg(ok), callee_leg(b, got, "x"))
