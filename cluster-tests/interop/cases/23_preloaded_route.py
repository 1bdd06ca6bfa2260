"""A phone with an outbound proxy sends an initial INVITE with our address in Route.

Expected: The switch removes the Route, so that none reaches the callee.
"""
SOURCE = "itsbc #12, drachtio-server #39, doubango #55"
RFC = "3261 8.1.2, 16.4"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    for routes in ([f"<sip:{t.node}:5060;lr>"], [f"<sip:{t.node};lr;transport=udp>", f"<sip:{t.node};lr>"], [f"<sip:{t.node}>"]):
        out = a.invite(t.uri(), headers=[f"Route: {route}" for route in routes])
        got = b.expect("INVITE")
        t.check(not got.has("route"), f"Route at the callee: {got.all('route')}")
        b.reply(got, 486, tag="x")
        out.ack_failure(out.expect("486 INVITE"))
