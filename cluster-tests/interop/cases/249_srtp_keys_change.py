"""A peer changes its SRTP key in an offer, in an answer and in an ACK. Its sequence numbers wrap under the first key, and each new key restarts its rollover counter.

Expected: The audio goes on with each new key, and the previous one stops working.
"""
from rtp import PCMA, RELAY, Key, Stream, call, check_audio, reinvite, target

SOURCE = "SBCs and phones that make a new key for each re-INVITE"
RFC = "4568 7.1.4; 3711 3.3.1"
SEVERITY = 4


def run(t):
    t.start_cluster(a=RELAY, b="")
    a, b, secure, plain = t.ua("a"), t.ua("b"), Stream(t, "a"), Stream(t, "b")
    secure.key, secure.index = Key(), 0xFFFF - 3
    sdp = lambda version: secure.sdp(PCMA, secure.key.line(), profile="RTP/SAVP", version=version)
    caller, callee, got, ok = call(t, a, b, sdp(1), plain.sdp())
    secure.to, plain.to, secure.peer_key = target(ok), target(got), Key.of(ok)
    for when in ("before the wrap", "after the wrap"):
        check_audio(t, secure, plain, when)

    def in_ack(answer):
        caller.send("INVITE")
        b.reply(callee.expect("INVITE"), 200, body=plain.sdp())
        caller.expect("200 INVITE")
        caller.ack(answer)
        callee.expect("ACK")

    ways = {"an offer": lambda body: reinvite(caller, callee, body, plain.sdp()), "an answer": lambda body: reinvite(callee, caller, plain.sdp(), body), "an ACK": in_ack}
    for version, (where, send) in enumerate(ways.items(), 2):
        old, new = secure.key, Key()
        secure.key, secure.index = new, secure.index & 0xFFFF
        send(sdp(version))
        check_audio(t, secure, plain, f"with a new key in {where}")
        secure.key = old
        t.check(not secure.reaches(plain, timeout=0.3), f"the key from before {where} still works")
        secure.key = new
