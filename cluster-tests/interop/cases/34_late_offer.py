"""An INVITE without SDP, with the offer in the 200 and the answer in the ACK.

Expected: The SDP answer in the ACK is relayed.
"""
from sip import callee_leg, sdp

SOURCE = "meet #934 (Cisco video), CUBE 'delayed offer', jambonz sbc-inbound #179"
RFC = "3261 13.2.1; 3264"
SEVERITY = 5


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), body=b"")
    got = b.expect("INVITE")
    b.reply(got, 180, tag="x")
    b.reply(got, 200, tag="x", body=sdp(port=41000))
    ok = out.expect("200 INVITE")
    t.check(ok.body == sdp(port=41000), "the offer in the 200 was not relayed")
    out.leg(ok).ack(sdp(port=43000))
    ack = b.expect("ACK")
    t.check(ack.body == sdp(port=43000) and ack.get("content-type") == "application/sdp", "the answer in the ACK was not relayed")
    t.hang_up(callee_leg(b, got, "x"), out.leg(ok))
