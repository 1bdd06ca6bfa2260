"""A PBX calls through a carrier that wants signed calls and has no TCP port. The node then restarts without its key.

Expected: secsipidx accepts the signature, whose attestation follows from the number table. An INVITE that the signature
takes past 1,300 bytes arrives. A certificate that expires soon raises an alarm. Without the key, the node starts, raises
an alarm, and sends calls unsigned.
"""
import os
import time

from stacks import wait
from stir import Repository, claims

SOURCE = "issue 40"
RFC = "8224 6.1; 8225; 8588; 3261 18.1.1"
SEVERITY = 5


def run(t):
    with Repository(t) as repository:
        repository.issue("ours", days=1)
        repository.issue("other")
        t.start_cluster(a='role = "customer"\ninbound.caller_ids = ["*"]', b="stir.sign = true",
                        config=repository.config("ours") + "[alarms]\nraise_after_ms = 1000\n")
        a, b, host = t.ua("a"), t.ua("b"), t.cluster.live_host()
        t.cluster.command(host, "number", "add", "+49305550001", "trunk:a").check_returncode()

        def call(number, headers=()):
            a.invite(t.uri("+49405550160"), frm=f"<sip:{number}@{a.ip}>", headers=headers)
            got = b.expect("INVITE")
            b.reply(got, 180, tag="x")
            return got

        for number, attest in (("+49305550001", "A"), ("+49305550002", "B")):
            got = call(number, [f"X-Padding: {'x' * 300}"])
            identity = got.get("identity")
            t.check(len(got.raw) > 1300 > len(got.raw) - len(identity), f"the INVITE has {len(got.raw)} bytes")
            t.check(repository.is_accepted("ours", identity), f"secsipidx rejects {identity}")
            t.check(not repository.is_accepted("other", identity), "secsipidx accepts the signature for another key")
            signed = claims(identity)
            t.check((signed["attest"], signed["orig"], signed["dest"]) == (attest, {"tn": number[1:]}, {"tn": ["49405550160"]}), f"{signed}")
            t.check(abs(signed["iat"] - time.time()) < 10, f"iat is {signed['iat']}")
        has_alarm = lambda *words: wait(lambda: all(it in t.cluster.get(host, "/v1/alarms") for it in words), 30)
        t.check(has_alarm("certificate_expiring", "ours.pem"), "no alarm for the expiring certificate")
        t.cluster.kill(host)
        os.remove(f"{t.directory}/ours.key")
        t.cluster.start(host)
        t.cluster.wait_ready(host)
        t.check(has_alarm("resource_unusable", "ours.key"), "no alarm for the missing key")
        a.invite(t.uri("+49405550999"))
        got = b.expect(lambda m: m.method == "INVITE" and "+49405550999" in m.start)
        t.check(not got.has("identity"), "the call is signed without a key")
