"""The first carrier's edge proxy sends 100 Trying and nothing else, because the system behind it is down.

Expected: After a post-dial delay limit, the switch cancels the attempt and tries the next carrier. The CDR,
the trace and the metrics show why.
"""
SOURCE = "GS5 #320, ASTPP #291, dsiprouter #195, siphon #380"
RFC = "3261 16.6 step 11, 16.8; ITU-T E.721"
SEVERITY = 5


def run(t):
    t.start_cluster(a="", b="", c="", route="bc", config="[sip]\ntarget_timeout_ms = 2000\nprogress_timeout_ms = 3000")
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")
    out = a.invite(t.uri("+49305550117"))
    slow = b.expect("INVITE")
    b.reply(slow, 100)
    got = c.poll("INVITE", 12)
    if not t.check_feature(got, f"after 12 s the second carrier has not been tried; the caller has received {[m.status for m in a.inbox] or 'only 100'}"):
        return
    b.reply(b.expect("CANCEL"), 200)
    b.reply(slow, 487, tag="x")
    b.expect("ACK")
    c.reply(got, 486, tag="y")
    out.ack_failure(out.expect("486 INVITE"))
    attempts = t.cluster.cdrs()[0]["attempts"]
    t.check([attempt["end_reason"] == "no_ringing" for attempt in attempts] == [True, False], f"the CDR has {attempts}")
    host = t.cluster.live_host()
    trace = t.cluster.command(host, "call", "trace", "+49305550117").stdout
    t.check("trunk b exceeded the limit on post-dial delay" in trace, f"the verdict does not name the slow trunk: {trace}")
    t.check('reason="post_dial_delay"' in t.cluster.get(host, "/metrics"), "the trunk's failure is not counted")
