"""A proxy PBX forwards our INVITE back to us for another number, with the same Call-ID, From tag and CSeq.

Expected: The spiral is a new call rather than a loop, and its ACK and BYE pass through the switch twice.
"""
from sip import sdp

SOURCE = "jambonz sbc-outbound #173, sbc-inbound #211, sprout #1100, pjproject #378"
RFC = "3261 6 (spiral), 8.2.2.2, 16.3"
SEVERITY = 4


def run(t):
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    # Act as a stateless proxy: add a Via and change the Request-URI.
    head, rest = got.raw.split(b"\r\n", 1)
    b.send(f"INVITE sip:{t.to_c}@{t.node} SIP/2.0\r\nVia: {b.via('z9hG4bKproxy1')}\r\n".encode() + rest)
    there = c.poll("INVITE", 3)
    if not t.check(there, f"the forwarded call was rejected: {[m.start for m in b.inbox]}"):
        return
    for status, body in ((180, b""), (200, sdp())):
        c.reply(there, status, tag="z", body=body)
        back = b.expect(lambda m: m.status == status)
        lines = back.raw.split(b"\r\n")
        first = next(i for i, line in enumerate(lines) if line.lower().startswith(b"via:"))
        b.send(b"\r\n".join(lines[:first] + lines[first + 1:]))
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    t.check(c.poll("ACK", 3), "the ACK did not reach the final callee")
    out.leg(ok).bye()
    a.expect("200 BYE")
    bye = c.poll("BYE", 3)
    t.check(bye, "the BYE did not reach the final callee")
    if bye:
        c.reply(bye, 200)
