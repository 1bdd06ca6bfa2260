"""Both sides send a re-INVITE at the same time, are rejected, and retry.

Expected: The crossing re-INVITEs get 491, the retries succeed and the call stays up.
"""
import time

from sip import sdp

SOURCE = "drachtio-server #318, JsSIP #771, baresip #2929, opensips #3137, pjproject #1166"
RFC = "3261 14.1, 14.2"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    leg_a, leg_b = t.call(a, b)
    leg_a.send("INVITE", body=sdp(direction="sendonly"))
    leg_b.send("INVITE", body=sdp(direction="recvonly"))
    for me, other in ((leg_a, leg_b), (leg_b, leg_a)):
        crossing = me.poll("INVITE", 1)
        if crossing:
            me.endpoint.reply(crossing, 491)
    for me in (leg_a, leg_b):
        response = me.expect(lambda m: m.is_response and m.cseq[1] == "INVITE" and m.status >= 200)
        t.check(response.status == 491, f"{me.endpoint.name} gets {response.start}")
        me.send("ACK", cseq=response.cseq[0], branch=response.branch)
    time.sleep(0.3)
    for one, other in ((leg_a, leg_b), (leg_b, leg_a)):
        one.send("INVITE", body=sdp(direction="sendonly"))
        again = other.expect("INVITE")
        other.endpoint.reply(again, 200, body=sdp(direction="recvonly"))
        one.expect("200 INVITE")
        one.ack()
        other.expect("ACK")
    t.hang_up(leg_a, leg_b)
