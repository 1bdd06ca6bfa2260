"""A phone transfers a carrier's call to a colleague, and the carrier does not support REFER.

Expected: The switch performs the transfer itself: it responds with 202, calls the colleague and sends the carrier a
re-INVITE.
"""
from sip import Registration, callee_leg, final, sdp

SOURCE = "opensips #2112, #196; sbcOS #23; freeswitch #2406 (Teams); libresbc #183"
RFC = "5589 6; 3725 10; SIPconnect 2.0 (call transfer)"
SEVERITY = 5


def run(t):
    t.start_cluster(a="")
    a, b, c, account, other = t.ua("a"), t.ua("b"), t.ua("c"), t.user("b"), t.user("c")
    Registration(b, account).send([b.own_contact()])
    Registration(c, other).send([c.own_contact()])
    out = a.invite(f"sip:{account[0]}@{account[1]}", headers=["Allow: INVITE, ACK, CANCEL, BYE, OPTIONS"])
    got = b.expect("INVITE")
    b.reply(got, 200, tag="x", body=sdp(port=42000))
    out.leg(out.expect("200 INVITE")).ack()
    b.expect("ACK")
    phone = callee_leg(b, got, "x")
    phone.send("REFER", [f"Refer-To: <sip:{other[0]}@{other[1]}>"])
    a.expect_none("REFER")
    response = phone.expect(final)
    if t.check_feature(response.status < 300, f"the phone's REFER gets {response.start}"):
        c.reply(c.expect("INVITE"), 200, tag="y", body=sdp(port=43000))
        a.expect("INVITE")
