"""A carrier's invoice is disputed, so the CDR must show what the carrier was sent, the duration and the release cause.

Expected: The CDR has UTC times, the duration from answer to BYE, the carrier's Call-ID, the number as sent, the
Q.850 cause and the diverting party.
"""
import json
import time

SOURCE = "dsiprouter #675, yeti-web #148, ivozprovider #983, Restcomm-Connect #1902, pk-sbc #166"
RFC = "3326 2; 5806 4; ITU-T Q.850; 3GPP TS 32.298"
SEVERITY = 4


def run(t):
    t.start_cluster(a="", b='outbound.callee = [{ format = "digits", country = 49 }, { prepend = "7701" }]')
    a, b = t.ua("a"), t.ua("b")
    caller, callee = t.call(a, b, "+49305550138", headers=[f"Diversion: <sip:+49405559999@{a.ip}>;reason=no-answer"])
    started = time.time()
    time.sleep(2)
    callee.bye(["Reason: Q.850;cause=41"])
    duration = time.time() - started
    caller.expect("BYE")  # Left without a response, which must not extend the billed duration.
    record, = t.cluster.cdrs()
    text = json.dumps(record)
    t.note(text)
    t.check(abs(record["duration_ms"] / 1000 - duration) < 0.5, f"the call lasted {duration:.2f} s, but the CDR has {record['duration_ms']} ms")
    t.check(record["answered_at"].endswith("Z") and callee.callid in text, "the CDR lacks a UTC answer time or the carrier's Call-ID")
    for what, is_present in (("the number as sent to the carrier", "770149305550138" in text), ("the diverting party", "+49405559999" in text),
                           ("the Q.850 cause", 41 in record.values() or "cause=41" in text), ("the peers' addresses", b.ip in text)):
        t.check_feature(is_present, f"the CDR lacks {what}")
