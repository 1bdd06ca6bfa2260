"""The only carrier for a destination returns 503 with Retry-After to a PBX that sends all its calls through us.

Expected: The caller gets 500, or at least no Retry-After. Otherwise it considers the whole switch unavailable.
"""
from sip import final

SOURCE = "sprout #1791, siphon #388, kamailio #4911 (one failure disables a whole destination)"
RFC = "3261 16.7 step 6, 21.5.4"
SEVERITY = 4


def run(t):
    t.start_cluster(a="", b="")
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri("+49305550115"))
    b.reply(b.expect("INVITE"), 503, tag="x", headers=["Retry-After: 300"])
    response = out.expect(final)
    out.ack_failure(response)
    t.check(response.status != 503 or not response.has("retry-after"), f"the caller gets {response.start} with Retry-After: {response.get('retry-after')}")
