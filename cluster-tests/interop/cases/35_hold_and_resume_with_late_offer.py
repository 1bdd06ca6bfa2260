"""Cisco-style hold from both sides: a=inactive, then a re-INVITE without SDP to resume.

Expected: Each SDP body is relayed in the corresponding message.
"""
from sip import sdp

SOURCE = "freeswitch #1257, #846, #323; JsSIP #612; CUBE mid-call documents"
RFC = "6337 5.1, 5.3; 3264 8.4"
SEVERITY = 5


def run(t):
    a, b = t.ua("a"), t.ua("b")
    legs = t.call(a, b)
    for one, other in (legs, legs[::-1]):
        one.send("INVITE", body=sdp(direction="inactive"))
        held = other.expect("INVITE")
        t.check(held.body == sdp(direction="inactive"), "the SDP of the hold was changed")
        other.endpoint.reply(held, 200, body=sdp(port=42000, direction="inactive"))
        one.expect("200 INVITE")
        one.ack()
        other.expect("ACK")
        one.send("INVITE")
        back = other.expect("INVITE")
        t.check(not back.body, "a body was added to the re-INVITE")
        other.endpoint.reply(back, 200, body=sdp(port=42000))
        t.check(one.expect("200 INVITE").body == sdp(port=42000), "the offer was not relayed")
        one.ack(sdp(port=40002))
        ack = other.expect("ACK")
        t.check(ack.body == sdp(port=40002), "the answer in the ACK was not relayed")
    t.hang_up(*legs)
