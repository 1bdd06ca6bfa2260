"""An emergency call with SDP and a location in a multipart body.

Expected: The body and its boundary are relayed byte for byte in both directions.
"""
from sip import callee_leg, sdp

SOURCE = "freeswitch #1536, SIPp #862, sofia-sip #121, Teams Direct Routing (emergency)"
RFC = "5621 3; 6442 4"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    body = (b"--b1\r\nContent-Type: application/sdp\r\n\r\n" + sdp() + b"\r\n--b1\r\nContent-Type: application/pidf+xml\r\nContent-ID: <a@b>\r\n\r\n"
            b"<presence entity=\"pres:x\"><pos>52.5 13.4</pos></presence>\r\n--b1--\r\n")
    kind = 'multipart/mixed; boundary="b1"'
    out = a.invite(t.uri(), body=body, ctype=kind, headers=["Geolocation: <cid:a@b>", "Geolocation-Routing: yes", "MIME-Version: 1.0"])
    got = b.expect("INVITE")
    t.check(got.body == body and got.get("content-type") == kind, "the INVITE's body or Content-Type was changed")
    t.check(got.has("geolocation") and got.has("geolocation-routing"), "Geolocation is missing")
    b.reply(got, 183, tag="x", body=body, ctype=kind)
    t.check(out.expect(183).body == body, "the body of the 183 was changed")
    b.reply(got, 200, tag="x", body=body, ctype=kind)
    ok = out.expect("200 INVITE")
    t.check(ok.body == body and ok.get("content-type") == kind, "the body of the 200 was changed")
    out.leg(ok).ack()
    b.expect("ACK")
    t.hang_up(out.leg(ok), callee_leg(b, got, "x"))
