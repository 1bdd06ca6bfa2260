"""A REFER with Replaces, where each party knows only its own dialog.

Expected: The transfer target gets an INVITE that replaces the dialog it knows.
"""
import re
from urllib.parse import quote, unquote

from sip import callee_leg, sdp

SOURCE = "drachtio-srf #34, itsbc #8, opensips #2068, sipsorcery #211, baresip #3367"
RFC = "3891 3, 4; 5589 7"
SEVERITY = 5


def run(t):
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")
    a1, b1 = t.call(a, b)
    b2, c2 = t.call(b, c, number=t.to_c, tag="ct")
    tag = lambda header: re.search("tag=([^;>]+)$", header).group(1)
    name = f"{b2.callid};to-tag={tag(b2.remote)};from-tag={tag(b2.local)}"
    b1.send("REFER", [f"Refer-To: <sip:{t.to_c}@{t.node}?Replaces={quote(name, safe='')}>"])
    refer = a.expect("REFER")
    a.reply(refer, 202)
    b1.expect("202 REFER")
    uri, fields = re.search("<([^?>]+)[?]([^>]+)>", refer.get("refer-to")).groups()
    out = a.invite(uri, headers=["Replaces: " + unquote(fields.split("=", 1)[1]), "Require: replaces"])
    got = c.expect("INVITE")
    named = dict(p.split("=") for p in got.get("replaces", ";x=").split(";")[1:])
    t.check(got.get("replaces", "").split(";")[0] == c2.callid and named.get("to-tag") == "ct" and named.get("from-tag") == tag(c2.remote),
         f"Replaces is {got.get('replaces')}, but the transfer target's dialog is {c2.callid}, {tag(c2.remote)}")
    c.reply(got, 200, tag="new", body=sdp())
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    c.expect("ACK")
    t.hang_up(c2, b2)
    t.hang_up(b1, a1)
    t.hang_up(out.leg(ok), callee_leg(c, got, "new"))
