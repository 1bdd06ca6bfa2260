"""A STIR/SHAKEN signing service returns a 302 with the carrier as Contact and the signature in Identity.

Expected: The INVITE to the carrier carries the Identity from the 302 or from its Contact URI.
"""
from urllib.parse import quote

SOURCE = "kamailio #3214, #2770; opensips #2440; drachtio-server #171 (Identity within the Contact's URI)"
RFC = "8224 4; 3261 8.1.3.4, 19.1.5"
SEVERITY = 4
IDENTITY = "eyJhbGciOiJFUzI1NiJ9.eyJhdHRlc3QiOiJBIn0.c2lnbmVk;info=<https://certs.example/a.pem>;alg=ES256;ppt=shaken"


def run(t):
    t.start_cluster(a="", b='redirect = "follow"\ntrusted = true', c="trusted = true")
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")
    there = f"sip:+49305550120@{c.ip}:5060"
    for where, headers in (("a header", [f"Contact: <{there}>", f"Identity: {IDENTITY}"]), ("the Contact", [f"Contact: <{there}?Identity={quote(IDENTITY, safe='')}>"])):
        a.invite(t.uri("+49305550120"))
        b.reply(b.expect("INVITE"), 302, tag="s", headers=headers)
        got = c.expect("INVITE")
        c.reply(got, 180, tag="x")
        t.check(got.get("identity") == IDENTITY, f"signature in {where} of the 302: the carrier gets Identity: {got.get('identity')}")
