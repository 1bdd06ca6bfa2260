"""tel: URIs with parameters in the Request-URI, From and P-Asserted-Identity.

Expected: The call is routed by the number, and identities keep their scheme and parameters.
"""
SOURCE = "opensips #2408, kamailio #1173, sipgo #272, heplify-server #30"
RFC = "3966 3, 5.1; 3261 19.1.6"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    me = "<tel:+49-30-1112;isub=4>"
    for uri in (f"tel:{t.to_b};phone-context=ims.example", f"tel:+49-1{t.number:02d}.55"):
        out = a.invite(uri, frm=me, headers=["P-Asserted-Identity: <tel:+49301112;phone-context=ims.example>"])
        got = b.expect("INVITE")
        t.check("tel:+49-30-1112;isub=4" in got.get("from"), f"From at the callee: {got.get('from')}")
        t.check("phone-context" in got.get("p-asserted-identity", ""), "P-Asserted-Identity lost its parameters")
        digits = got.uri.replace("-", "").replace(".", "")
        t.check(f"1{t.number:02d}55" in digits, f"Request-URI at the callee: {got.uri}")
        b.reply(got, 486, tag="x")
        out.ack_failure(out.expect("486 INVITE"))
