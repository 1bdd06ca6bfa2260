"""A PBX has three calls over TCP, and hangs up two just after their node has been paused. The kernel acknowledges both BYEs.
The PBX responds to the switch's OPTIONS with 481 in the first call, and repeats its BYE in the second.

Expected: Both callees are released and both bills end with the takeover. The third call goes on, also when the node returns.
"""
import signal
import time

from audio import say
from peers import Server
from sip import of_call

SOURCE = "Holdline issue 72 (jepsen's menus workload)"
RFC = "3261 12.2.1.2, 17.1.2.2"
SEVERITY = 5

# A takeover takes up to 2.5 s, and the OPTIONS and the end need a commit each.
MAX_SECONDS = 3.5


def run(t):
    t.start_cluster(a='role = "customer"\ntransport = "tcp"\ninbound.caller_ids = ["*"]', b='role = "carrier"', nodes=3)
    pbx, b = t.ua("a", Server), t.ua("b")
    pbx.connect()
    calls = [(*t.call(pbx, b, f"+4930555143{index}"), time.time()) for index in range(3)]
    (forgotten, *_), (repeated, *_), (healthy, healthy_callee, _) = calls
    time.sleep(1)

    def is_in_call(message):
        return any(message.callid == caller.callid for caller, *_ in calls)

    # The admin API of the paused node would not respond.
    paused = t.cluster.processes[t.cluster.hosts[0]]
    t.cluster.live_host = lambda: t.cluster.hosts[1]
    paused.send_signal(signal.SIGSTOP)
    try:
        time.sleep(0.1)
        hung_up = time.time()
        forgotten.bye()
        bye = repeated.bye()
        checks = {}
        for _ in calls:
            check = pbx.expect(lambda message: is_in_call(message) and message.method == "OPTIONS", 10)
            checks[check.callid] = check
            pbx.reply(check, 481 if check.callid == forgotten.callid else 200)
            if check.callid == repeated.callid:
                pbx.send(bye, check.src)
        for _, callee, _ in calls[:2]:
            b.reply(callee.expect("BYE"), 200)
        released = time.time() - hung_up
        repeated.expect("200 BYE")
        cdrs = {cdr["caller_call_id"]: cdr for cdr in t.cluster.cdrs(2)}
        excess = [cdrs[caller.callid]["duration_ms"] / 1000 - (hung_up - answered) for caller, _, answered in calls[:2]]
        say(t, f"the callees were released after {released:.2f} s, and the calls billed {excess[0]:.2f} s and {excess[1]:.2f} s too long")
        t.check(released < MAX_SECONDS, f"the callees were released after {released:.2f} s")
        t.check(all(-0.5 < it < MAX_SECONDS for it in excess), f"the calls were billed too long by {excess} s")

        healthy_callee.send("INFO", body=b"Signal=1\r\n", ctype="application/dtmf-relay")
        info = healthy.expect("INFO")
        t.check(info.cseq[0] > checks[healthy.callid].cseq[0], "the INFO has a lower CSeq number than the OPTIONS")
        pbx.reply(info, 200)
        healthy_callee.expect("200 INFO")
    finally:
        paused.send_signal(signal.SIGCONT)

    # The node now reads both BYEs, and gets its address back.
    t.cluster.wait_ready(t.cluster.hosts[0])
    pbx.expect_none(lambda message: is_in_call(message) and message.method, 4)
    b.expect_none(of_call(healthy_callee.callid, "BYE"))
    t.hang_up(healthy_callee, healthy)
    t.check(len(t.cluster.cdrs(3)) == 3, "the calls do not have one CDR each")
