"""Measures the node's CPU time per call with and without signing, on routes with eight failover targets.

Expected: Only the calls that should be signed are. The CPU time that signing adds is in the notes of results.json; it
means something only with a release build and an idle machine.
"""
import glob
import statistics

from sip import final
from stir import Repository

SOURCE = "issue 40"
RFC = "8224 6.1"
SEVERITY = 2
# The speed of a shared host drifts, so that one round has a standard deviation about as large as the limit.
ROUNDS, CALLS, TARGETS = 61, 150, 8


def run(t):
    with Repository(t) as repository:
        repository.issue("ours")
        config = repository.config("ours")
    for prefix, signs in (("+1", "true"), ("+2", "false")):
        names = [f"{signs}-{index}" for index in range(TARGETS)]
        for index, name in enumerate(names):
            config += f'[[trunk]]\nname = "{name}"\naddress = "$b:{5060 + index}"\nsources = []\nstir.sign = {signs}\n'
        config += f'[[route]]\nprefix = "{prefix}"\ntrunks = {names}\n'
    t.start_cluster(a="", route="", config=config)
    a, b = t.ua("a"), t.ua("b")
    threads = f"/proc/{t.cluster.processes[t.cluster.live_host()].pid}/task/*/schedstat"

    def cpu_ns():
        return {path: int(open(path).read().split()[0]) for path in glob.glob(threads)}

    def ms_per_call(number):
        before = cpu_ns()
        for _ in range(CALLS):
            out = a.invite(t.uri(number))
            got = b.expect("INVITE")
            b.reply(got, 603, tag="x")
            out.ack_failure(out.expect(final))
            b.expect("ACK")
            a.inbox.clear()
        t.check(got.has("identity") == number.startswith("+1"), f"the call to {number} has Identity: {got.get('identity')}")
        return sum(ns - before.get(path, 0) for path, ns in cpu_ns().items()) / CALLS / 1e6

    rounds = [(ms_per_call("+12025550101"), ms_per_call("+22025550101")) for _ in range(ROUNDS)]
    added = statistics.median(signed - unsigned for signed, unsigned in rounds)
    t.note(f"signing adds {added:.3f} ms to {statistics.median(it[1] for it in rounds):.3f} ms of CPU per call")
