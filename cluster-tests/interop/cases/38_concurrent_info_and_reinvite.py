"""DTMF digits in INFO requests and a re-INVITE, sent back to back.

Expected: All requests are relayed and each gets its own response.
"""
from sip import sdp

SOURCE = "opensips #679"
RFC = "6086 4.2.1; 3261 12.2"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    leg_a, leg_b = t.call(a, b)
    digit = b"Signal=5\r\nDuration=160\r\n"
    leg_a.send("INFO", body=digit, ctype="application/dtmf-relay")
    leg_a.send("INVITE", body=sdp(direction="sendonly"))
    leg_a.send("INFO", body=digit, ctype="application/dtmf-relay")
    first, change, second = b.expect("INFO"), b.expect("INVITE"), b.expect("INFO")
    t.check(first.body == digit and first.get("content-type") == "application/dtmf-relay", "the digit was changed")
    b.reply(change, 200, body=sdp(direction="recvonly"))
    b.reply(second, 200)
    b.reply(first, 200)
    for response in ("200 INVITE", "200 INFO", "200 INFO"):
        leg_a.expect(response)
    leg_a.ack()
    b.expect("ACK")
    t.hang_up(leg_a, leg_b)
