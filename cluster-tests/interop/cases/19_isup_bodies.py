"""A SIP-I trunk sends ISUP alongside SDP in the INVITE and responses, and alone in the BYE.

Expected: Binary bodies are relayed, including the REL in the BYE, which carries the release cause.
"""
from sip import callee_leg, sdp

SOURCE = "freeswitch #1816, siphon #317, #316"
RFC = "3204 5; 3398 8.2.6; ITU-T Q.1912.5 profile C"
SEVERITY = 2


def run(t):
    a, b = t.ua("a"), t.ua("b")
    isup = "application/isup;version=itu-t92+;base=itu-t92+"
    part = lambda octets: (b"--sonus\r\nContent-Type: application/sdp\r\n\r\n" + sdp() + b"\r\n--sonus\r\nContent-Type: " + isup.encode() +
                           b"\r\nContent-Disposition: signal;handling=optional\r\n\r\n" + octets + b"\r\n--sonus--\r\n")
    iam, acm, rel = b"\x01\x00\x48\x00\x0a\x03\x02\r\n\r\n\xff\x00", b"\x06\x12\x14", b"\x0c\x02\x00\x02\x84\x9f"
    out = a.invite(t.uri(), body=part(iam), ctype="multipart/mixed;boundary=sonus")
    got = b.expect("INVITE")
    t.check(got.body == part(iam), "the IAM was changed")
    b.reply(got, 200, tag="x", body=part(acm), ctype="multipart/mixed;boundary=sonus")
    ok = out.expect("200 INVITE")
    t.check(ok.body == part(acm), "the ANM was changed")
    out.leg(ok).ack()
    b.expect("ACK")
    leg = callee_leg(b, got, "x")
    leg.bye(body=rel, ctype=isup)
    bye = a.expect("BYE")
    t.check(bye.body == rel, f"the REL in the BYE was relayed as {bye.body!r}")
    a.reply(bye, 200)
    leg.expect("200 BYE")
