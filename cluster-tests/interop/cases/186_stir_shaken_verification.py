"""A carrier sends calls that secsipidx has signed, and one whose certificate server never responds.

Expected: Valid calls pass with verstat, after one download. A future date, attestation Z and a certificate without
TNAuthList are rejected, although secsipidx accepts them. The slow server delays only its own call. CDRs and statistics
show the results.
"""
import json
import time

from sip import final
from stacks import wait
from stir import Repository

SOURCE = "issue 40"
RFC = "8224 6.2; 8226 9; 8588"
SEVERITY = 5
ORIG, DEST = "12025550100", "49305550161"


def run(t):
    with Repository(t) as repository:
        repository.issue("theirs")
        repository.issue("plain", extensions="")
        t.start_cluster(a='stir.verify = "require"', b="", config=repository.config("theirs"))
        a, b = t.ua("a"), t.ua("b")
        sign = lambda name="theirs", **options: repository.sign(name, ORIG, DEST, **options)
        call = lambda *headers: a.invite(t.uri(f"+{DEST}"), frm=f"<sip:+{ORIG}@{a.ip}>", headers=headers)

        slow_identity, identities = sign(url=repository.url("hang")), [sign() for _ in range(5)]
        started, slow = time.time(), call(slow_identity)
        for identity in identities:
            call(identity)
        for _ in identities:
            got = b.expect("INVITE")
            b.reply(got, 603, tag="x")
            t.check("verstat=TN-Validation-Passed" in got.get("from"), f"the callee gets From: {got.get('from')}")
        t.check(time.time() - started < 1.7, "the slow server delays other calls")
        t.check(slow.expect(final).status == 436 and time.time() - started < 3, "no 436 within the fetch timeout")
        t.check(sorted(repository.requests) == ["/hang", "/theirs.pem"], f"the downloads are {repository.requests}")

        for what, status, headers in (("a future date", 438, [sign(ahead=3600)]), ("attestation Z", 438, [sign(attest="Z")]),
                                      ("no TNAuthList", 437, [sign("plain")]), ("no signature", 428, []),
                                      ("another key", 438, [sign("plain", url=repository.url("theirs.pem"))]),
                                      ("an internal address", 436, [sign(url="https://127.0.0.2/a.pem")])):
            response = call(*headers).expect(final)
            t.check(response.status == status, f"{what}: {response.start}")
            t.note(f"{what}: {response.start}")

        cdrs = t.cluster.cdrs(12)
        t.check(sorted(it["stir_result"] for it in cdrs) == ["A"] * 5 + ["failed"] * 6 + ["unsigned"], f"{cdrs}")
        t.note(str({it["stir_failure"] for it in cdrs}))
        counts = lambda: json.loads(t.cluster.get(t.cluster.live_host(), "/v1/stats?by=trunk_in"))["total"]["stats"]["stir_results"]
        expected = [{"result": "A", "count": 5}, {"result": "failed", "count": 6}, {"result": "unsigned", "count": 1}]
        t.check(wait(lambda: counts() == expected, 10), f"the statistics have {counts()}")
        t.note(t.cluster.command(t.cluster.live_host(), "stats", "--by", "trunk_in").stdout)
