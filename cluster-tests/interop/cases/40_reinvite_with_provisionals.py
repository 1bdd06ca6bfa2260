"""The callee responds to a re-INVITE with 100, 180 and then 200.

Expected: The 200 is relayed.
"""
from sip import sdp

SOURCE = "drachtio-server #151"
RFC = "3261 14.2, 17.1.1"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    leg_a, leg_b = t.call(a, b)
    leg_a.send("INVITE", body=sdp())
    again = b.expect("INVITE")
    for status in (100, 180):
        b.reply(again, status)
    leg_a.expect(180)
    b.reply(again, 200, body=sdp())
    leg_a.expect("200 INVITE")
    leg_a.ack()
    b.expect("ACK")
    t.hang_up(leg_b, leg_a)
