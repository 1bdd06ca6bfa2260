"""Both sides refresh the session with unchanged SDP. The caller prefers the other law of G.711, and the callee has its own number for events.

Expected: The caller is sent no changed SDP, and audio and events go on, also with the numbers of the first offer.
"""
from rtp import PCMA, RELAY, Stream, call, check_audio, reinvite, target

SOURCE = "gateways that repeat their last SDP in each refresh"
RFC = "4028 7.4; 3264 8, 8.3.2"
SEVERITY = 4


def run(t):
    t.start_cluster(a=RELAY, b="")
    a, b, one, other = t.ua("a"), t.ua("b"), Stream(t, "a"), Stream(t, "b")
    offer, answer = one.sdp(["0 PCMU/8000", *PCMA]), other.sdp(["8 PCMA/8000", "96 telephone-event/8000"])
    caller, callee, got, ok = call(t, a, b, offer, answer)
    one.to, other.to = target(ok), target(got)
    relayed, response = reinvite(caller, callee, offer, answer)
    t.check((relayed.body, response.body) == (got.body, ok.body), "the caller's refresh changes the SDP")
    check_audio(t, one, other, "after the caller's refresh")
    relayed, _ = reinvite(callee, caller, answer, one.sdp(version=2))
    t.check(relayed.body == ok.body, "the callee's refresh changes the caller's SDP")
    check_audio(t, one, other, "after the callee's refresh")
    for number in (96, 101):
        packet = other.reaches(one, number)
        t.check(packet and packet[1] == 101, f"the caller does not receive the events with payload type {number}")
