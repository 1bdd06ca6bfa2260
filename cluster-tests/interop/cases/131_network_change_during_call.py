"""A softphone changes networks during a call, registers again and sends a re-INVITE from its new address.

Expected: The other side's BYE reaches the new address through NAT, over both UDP and TCP.
"""
from sip import Endpoint, Registration, TcpEndpoint, callee_leg, invite_as_user, sdp

SOURCE = "drachtio-server #418, #55; drachtio-srf #193; pjproject #2659"
RFC = "3261 12.2.2; 6141 4; 5626 5.3"
SEVERITY = 4


def run(t):
    t.start_cluster(a="")
    a, account = t.ua("a"), t.user("b")
    for kind in (Endpoint, TcpEndpoint):
        old, new = t.ua("b", kind, 0), t.ua("c", kind, 0)
        contact = lambda host: f"<sip:b@{host}:5060;transport={kind.transport.lower()}>"
        Registration(old, account).send([contact("192.168.1.31")])
        out = invite_as_user(old, account, f"sip:+33155550131@{account[1]}", contact=contact("192.168.1.31"))
        got = a.expect("INVITE")
        a.reply(got, 200, tag="x", body=sdp())
        phone = out.leg(out.expect("200 INVITE"))
        phone.ack()
        a.expect("ACK")
        Registration(new, account).send([contact("10.64.0.31")])
        phone.endpoint, phone.contact = new, contact("10.64.0.31")
        phone.send("INVITE", body=sdp("10.64.0.31"))
        a.reply(a.expect("INVITE"), 200, body=sdp())
        phone.expect("200 INVITE")
        phone.ack()
        a.expect("ACK")
        t.hang_up(callee_leg(a, got, "x"), phone)
