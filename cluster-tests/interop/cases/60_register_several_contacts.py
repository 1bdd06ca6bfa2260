"""REGISTER with two Contacts and separate expiries, removal of one, the wildcard, and a too short expiry.

Expected: A Contact's expires parameter overrides the header, the 200 lists all bindings, and * with Expires 0
removes them all.
"""
from sip import Registration

SOURCE = "sems #566, flexisip #11, #186, opensips #2722, #3804, rsipstack #93, pjproject #371"
RFC = "3261 10.2.1.1, 10.2.2, 10.3"
SEVERITY = 4
NO_TRUNK = "bc"


def run(t):
    b = t.ua("b")
    phone = Registration(b, t.user("b"))
    one, two = f"sip:b@{b.ip}:5060;line=a1", f"sip:b@{b.ip}:5064;transport=udp"
    ok = phone.send([f'"Desk" <{one}>;expires=120;q=0.7, <{two}>;q=0.3;methods="INVITE,BYE"'], ["Expires: 600"])
    have = ok.list("contact")
    t.check(ok.status == 200 and len(have) == 2, f"{ok.start}, Contact {have}")
    at = lambda uri, ok: next((c for c in ok.list("contact") if f"<{uri}>" in c), "")
    t.check("expires=120" in at(one, ok) and "expires=600" in at(two, ok), f"expiries: {have}")
    ok = phone.send([f"<{two}>;expires=0"], ["Expires: 600"])
    t.check(ok.status == 200 and len(ok.list("contact")) == 1 and at(one, ok), f"after removing one binding: {ok.start} {ok.list('contact')}")
    ok = phone.send([f"<{one}>"], ["Expires: 0"])
    t.check(ok.status == 200 and not ok.list("contact"), f"after Expires 0: {ok.start} {ok.list('contact')}")
    phone.send([f"<{one}>", f"<{two}>"])
    bad = phone.send(["*"], ["Expires: 60"])
    t.check(bad.status == 400, f"* without Expires 0: {bad.start}")
    ok = phone.send(["*"], ["Expires: 0"])
    t.check(ok.status == 200 and not ok.list("contact"), f"after *: {ok.start} {ok.list('contact')}")
    brief = phone.send([f"<{one}>;expires=20"])
    t.check(brief.status == 423 and brief.has("min-expires"), f"20 s: {brief.start}")
