"""The first carrier's edge proxy sends 100 Trying and nothing else, because the system behind it is down.

Expected: After a post-dial delay limit, the switch cancels the attempt and tries the next carrier.
"""
SOURCE = "GS5 #320, ASTPP #291, dsiprouter #195, siphon #380"
RFC = "3261 16.6 step 11, 16.8; ITU-T E.721"
SEVERITY = 5


def run(t):
    t.start_cluster(a="", b="", c="", route="bc", config="[sip]\ntarget_timeout_ms = 2000\nprogress_timeout_ms = 3000")
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")
    a.invite(t.uri("+49305550117"))
    b.reply(b.expect("INVITE"), 100)
    if t.check_feature(c.poll("INVITE", 12), f"after 12 s the second carrier has not been tried; the caller has received {[m.status for m in a.inbox] or 'only 100'}"):
        b.expect("CANCEL")
