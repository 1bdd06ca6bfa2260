"""A PBX sends a re-INVITE right after the ACK. The owner relays it and is killed, and the other side accepts it.

Expected: That 200 is acknowledged, whichever response the sender gets. Otherwise the call ends after 32 s.
"""
import threading
import time

from sip import final, sdp

SOURCE = "freeswitch #999 (re-INVITEs in quick succession), combined with a node failure"
RFC = "3261 13.3.1.4, 14.2"
SEVERITY = 5


def run(t):
    t.start_cluster(a="", b="", nodes=3)
    a, b = t.ua("a"), t.ua("b")
    caller, callee = t.call(a, b, "+49305550141")
    again = callee.send("INVITE", body=sdp(port=42002), branch="z9hG4bKfirst")
    got = a.expect("INVITE")
    t.cluster.kill(t.cluster.hosts[0])
    t.trace("==", "", "the owner is killed", b"")
    statuses, send_now = [], a.send
    a.send = lambda *what: time.sleep(0.1) or send_now(*what)  # Simulate 100 ms of latency from the caller.

    def sender():
        """Acknowledges a rejection and retries once after a short delay (RFC 3261 section 14.1)."""
        raw, branch = again, "z9hG4bKfirst"
        for _ in range(2):
            response, end = None, time.time() + 20
            while not response and time.time() < end:  # Retransmit rapidly to hit the moment of takeover.
                b.send(raw)
                response = b.poll(lambda m: final(m) and m.cseq == (callee.invited, "INVITE"), 0.02)
            statuses.append(response.status)
            callee.ack(branch=branch if response.status >= 300 else None)
            if response.status < 300:
                return
            b.poll("nothing", 1)
            raw, branch = callee.make("INVITE", body=sdp(port=42002), branch="z9hG4bKsecond"), "z9hG4bKsecond"

    thread = threading.Thread(target=sender)
    thread.start()
    ok, pause, end, ack = a.reply(got, 200, body=sdp()), 0.5, time.time() + 32, None
    while not ack and time.time() < end:
        ack = a.poll(lambda m: m.method == "INVITE" or m.method == "ACK" and m.cseq[0] == got.cseq[0], pause)
        if ack and ack.method == "INVITE":
            a.reply(ack, 200, body=sdp())
            ack = None
        a.send(ok)
        pause = min(2 * pause, 4)
    thread.join()
    t.check(ack, f"the caller's 200 was not acknowledged within 32 s, so it hangs up; the re-INVITE's sender received {statuses}")
