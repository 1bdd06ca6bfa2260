"""ACK and BYE are sent to the dialed URI with a Route that the sender made up.

Expected: The switch matches the dialog by Call-ID and tags.
"""
from sip import sdp

SOURCE = "SIPp's built-in uac (ignores Record-Route and Contact), flexisip #202 (ACK to the route instead of the Contact)"
RFC = "3261 12.2.2, 12 (a dialog is Call-ID and tags)"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 200, tag="x", body=sdp())
    ok = out.expect("200 INVITE")
    leg = out.leg(ok)
    leg.target, leg.routes = t.uri(), [f"<sip:{t.node}:5060;lr>", "<sip:10.4.4.4;lr>"]
    leg.ack()
    b.expect("ACK")
    leg.bye()
    bye = b.expect("BYE")
    b.reply(bye, 200)
    leg.expect("200 BYE")
