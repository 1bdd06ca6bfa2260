"""A WebSocket client with an .invalid Contact registers, answers a call and receives a BYE.

Expected: The 200 to its REGISTER lists its Contact with expires. INVITE, ACK and BYE use its connection, with its
Contact as Request-URI.
"""
import sip

SOURCE = "re #797, rsipstack #56, kamailio #85, #4404, gosip #21, JsSIP #544"
RFC = "7118 5; 5626 5.3"
SEVERITY = 5
NO_TRUNK = "bc"


def run(t):
    a, w = t.ua("a"), t.ua("b", sip.WebSocketEndpoint)
    account = t.user("b")
    mine = f"{w.own_contact()[:-1]};ob>"
    ok = sip.Registration(w, account).send([f'{mine};reg-id=1;+sip.instance="<urn:uuid:66>";expires=600'], ["Supported: path,gruu,outbound"])
    t.check(ok.status == 200 and any(mine in c and "expires=600" in c for c in ok.list("contact")), f"{ok.start} {ok.list('contact')}")
    out = a.invite(f"sip:{account[0]}@{account[1]}")
    got = w.expect("INVITE")
    t.check(f"<{got.uri}>" == mine, f"Request-URI {got.uri}")
    w.reply(got, 180, tag="x", contact=mine)
    w.reply(got, 200, tag="x", body=sip.sdp(), contact=mine)
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    t.check(f"<{w.expect('ACK').uri}>" == mine, "the ACK's Request-URI is not the Contact")
    t.hang_up(out.leg(ok), sip.callee_leg(w, got, "x"))
