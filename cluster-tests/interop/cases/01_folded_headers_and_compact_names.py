"""Folded headers, compact header names, and lists on one line or several.

Expected: The switch parses them normally and relays both identities and all option tags.
"""
SOURCE = "kamailio #2837, sipgo #251, pjproject #940, doubango #485"
RFC = "3261 7.3.1, 7.3.3"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    branch, callid = "z9hG4bKfold1", "fold-1@a"
    raw = (f"INVITE {t.uri()} SIP/2.0\r\nv: SIP/2.0/UDP {a.ip}:5060\r\n\t;branch={branch}\r\n ;rport\r\nMax-Forwards:  70\r\n"
           f"f: \"Desk\r\n 7\"\r\n <sip:+49301110@{a.ip}>;tag=f1\r\nt:\r\n <{t.uri()}>\r\ni: {callid}\r\nCSeq: 9\r\n INVITE\r\n"
           f"m: <sip:a@{a.ip}:5060>\r\nk: replaces\r\nSupported: 100rel,\r\n timer\r\n"
           f"P-Asserted-Identity: <sip:+49301110@pbx.example>,\r\n\t<tel:+49301110>\r\nl: 0\r\n\r\n")
    a.send(raw)
    got = b.expect("INVITE")
    t.check(len(got.list("p-asserted-identity")) == 2, f"P-Asserted-Identity at the callee: {got.all('p-asserted-identity')}")
    t.check({"100rel", "timer", "replaces"} <= set(got.list("supported")), f"Supported at the callee: {got.all('supported')}")
    b.reply(got, 486, tag="x")
    a.expect("486 INVITE")
