"""A request without Max-Forwards.

Expected: The switch accepts the request and adds Max-Forwards, so that a loop between two switches ends.
"""
SOURCE = "baresip/re #1217"
RFC = "3261 16.3 step 3, 16.6 step 3"
SEVERITY = 2


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), max_forwards=None)
    got = b.expect("INVITE")
    t.check(0 < int(got.get("max-forwards", 0)) <= 70, f"Max-Forwards at the callee: {got.get('max-forwards')}")
    b.reply(got, 486, tag="x")
    out.ack_failure(out.expect("486 INVITE"))
    out = a.invite(t.uri(), max_forwards="7")
    got = b.expect("INVITE")
    t.check(got.get("max-forwards") == "6", f"Max-Forwards 7 was relayed as {got.get('max-forwards')}")
    b.reply(got, 486, tag="x")
    out.expect("486 INVITE")
