"""The caller requires 100rel and the callee does not support it.

Expected: The 420 names the extension, so that the caller can retry without it. Alternatively, the switch handles
PRACK itself.
"""
SOURCE = "siphon #417, pocket-dial #172, baresip #2128"
RFC = "3261 8.2.2.3 (420 MUST have Unsupported), 8.1.3.5"
SEVERITY = 2


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), headers=["Require: 100rel"])
    got = b.expect("INVITE")
    t.check("100rel" in got.list("require"), "Require: 100rel was not relayed")
    b.reply(got, 420, tag="x", headers=["Unsupported: 100rel"])
    bad = out.expect(lambda m: m.status > 200)
    t.check(bad.status == 420 and "100rel" in bad.list("unsupported"), f"the caller gets {bad.start}, Unsupported: {bad.get('unsupported')}")
    out.ack_failure(bad)
    # Preconditions need 100rel (RFC 3312 section 11). See case 137 for a call that has both.
    out = a.invite(t.uri(), headers=["Require: precondition"])
    bad = out.expect(lambda m: m.status > 200)
    t.check(bad.status == 420 and "precondition" in bad.list("unsupported"), f"precondition: {bad.start}, {bad.get('unsupported')}")
