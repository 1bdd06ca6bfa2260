"""A 302 with several Contacts, including q-values, a tel: URI and URI headers, is relayed or followed.

Expected: The caller gets all Contacts unchanged. With `redirect = "follow"`, the switch calls the best routable
Contact and adds the headers from its URI.
"""
SOURCE = "sippy/b2bua #24, libresbc #118, baresip #2596, liblinphone #145"
RFC = "3261 8.1.3.4, 20.10, 21.3"
SEVERITY = 2
TRUNKS = {"c": 'redirect = "follow"'}


def run(t):
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    contacts = ['"Cell, two" <sip:+49171@192.0.2.8;user=phone?Diversion=%3Csip%3A1%40x%3E>;q=0.5;expires=60', "<tel:+49172>;q=1.0", "sip:+49173@192.0.2.9;q=0.25"]
    b.reply(got, 302, tag="x", headers=[f"Contact: {contacts[0]}, {contacts[1]}", f"Contact: {contacts[2]}", "Diversion: <sip:1@x>;reason=unconditional"])
    moved = out.expect(lambda m: m.status > 200)
    t.check(moved.status == 302 and moved.list("contact") == contacts, f"{moved.start}, Contact {moved.list('contact')}")
    t.check(moved.has("diversion"), "Diversion is missing")
    out.ack_failure(moved)
    b.expect("ACK")
    # This trunk's redirects are followed. The best Contact has no route, and the others route to b.
    out = a.invite(t.uri(t.to_c))
    got = c.expect("INVITE")
    c.reply(got, 302, tag="x", headers=["Contact: <sip:+49174@192.0.2.8>;q=0.9, <sip:1" + f"{t.number:02d}" + f"77@{t.node};user=phone?Diversion=%3Csip%3A1%40x%3E>;q=0.5",
                                        f"Contact: <tel:+491{t.number:02d}66>;q=0.7", "Diversion: <sip:1@x>;reason=unconditional"])
    c.expect("ACK")
    got = b.expect("INVITE")
    t.check("66" in got.uri, f"the first Contact tried is {got.uri}")
    t.note(f"Diversion at the new callee: {got.get('diversion')}")
    b.reply(got, 480, tag="x")
    got = b.expect("INVITE")
    t.check("77" in got.uri and "?" not in got.uri, f"the second Contact tried is {got.uri}")
    t.check(got.get("diversion") == "<sip:1@x>", f"the header in the followed Contact's URI was not applied: Diversion {got.get('diversion')}")
    b.reply(got, 486, tag="x")
    out.expect("486 INVITE")
