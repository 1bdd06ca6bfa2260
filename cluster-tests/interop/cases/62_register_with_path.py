"""A user registers through an edge proxy with Path and is then called.

Expected: The 200 echoes the Path. The INVITE goes to the edge proxy with the Path as Route and the Contact as
Request-URI.
"""
from sip import Registration

SOURCE = "sprout #639, #2095, flexisip #263, opensips #1756, pjproject #1020"
RFC = "3327 5.3, 5.5; 3261 16.12"
SEVERITY = 4
NO_TRUNK = "bc"


def run(t):
    a, edge = t.ua("a"), t.ua("b")
    account = t.user("b")
    path = f"<sip:token=@{edge.ip}:5060;lr;received=sip:198.51.100.7:1024;ob>"
    contact = "sip:b@10.0.0.77:5062;line=z9"
    ok = Registration(edge, account).send([f"<{contact}>;reg-id=1;+sip.instance=\"<urn:uuid:62>\""], [f"Path: {path}", "Supported: path, outbound, gruu"])
    t.check(ok.status == 200 and ok.get("path") == path, f"{ok.start}, Path {ok.get('path')}")
    out = a.invite(f"sip:{account[0]}@{account[1]}")
    got = edge.expect("INVITE")
    t.check(got.uri == contact and got.list("route") == [path], f"INVITE {got.uri}, Route {got.list('route')}")
    edge.reply(got, 486, tag="x")
    out.expect("486 INVITE")
