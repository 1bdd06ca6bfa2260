"""A phone on TCP behind NAT loses its node during a call and backs off after one failed reconnect. Meanwhile the other
side puts the call on hold.

Expected: The switch rejects the re-INVITE but keeps the call, because its own takeover broke the flow and media is
unaffected.
"""
import time

from sip import Registration, TcpEndpoint, callee_leg, final, invite_as_user, sdp

SOURCE = "linphone 5.1 (backs off for 60 s); sipgo #188"
RFC = "5626 4.5 (devices wait 30 s and extra); 5057 5.1, 5.2"
SEVERITY = 5


def run(t):
    t.start_cluster(a="", nodes=3)
    a, phone, account, contact = t.ua("a"), t.ua("b", TcpEndpoint), t.user("b"), "<sip:b@192.168.1.44:5060;transport=tcp>"
    Registration(phone, account).send([contact])
    out = invite_as_user(phone, account, f"sip:+33155550144@{account[1]}", contact=contact)
    got = a.expect("INVITE")
    a.reply(got, 200, tag="x", body=sdp())
    out.leg(out.expect("200 INVITE")).ack()
    a.expect("ACK")
    time.sleep(1)
    t.kill_owner("+33155550144")
    other = callee_leg(a, got, "x")
    response = a.send_until(other.make("INVITE", body=sdp(direction="sendonly"), branch="z9hG4bKhold"), final, 45)
    other.ack(branch="z9hG4bKhold")
    bye = a.poll("BYE", 2)
    t.check(response.status not in (408, 481) and not bye, f"the hold gets {response.start}" + (", and the switch hangs up" if bye else ""))
