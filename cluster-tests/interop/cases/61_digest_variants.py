"""Digest variants: MD5, SHA-256, quoted qop and algorithm, a digest URI that differs from the Request-URI, and
auth-int.

Expected: Every variant that proves the password is accepted. A qop that was not offered gets a new challenge.
"""
from sip import Registration

SOURCE = "pjproject #2408, embox #1965, sipsorcery #525, SIPp #123, #652, livekit/sip #817 (its digest has neither port nor transport), re #1103"
RFC = "7616 3.4.6 ('same resource'), 8760 2; 3261 22.4"
SEVERITY = 3
NO_TRUNK = "bc"


def run(t):
    b = t.ua("b")
    account = t.user("b")
    mine = [b.own_contact()]
    tries = {"MD5": {}, "SHA-256": {"algorithm": "SHA-256"}, "quotes": {"style": 'algorithm="{a}", qop="{q}"'},
             "a port in the Request-URI only": {"request_uri": f"sip:{account[1]}:5060", "digest_uri": f"sip:{account[1]}"},
             "a parameter in the Request-URI only": {"request_uri": f"sip:{account[1]};transport=udp", "digest_uri": f"sip:{account[1]}"}}
    for what, how in tries.items():
        ok = Registration(b, account).send(mine, **how)
        t.check(ok.status == 200, f"{what}: {ok.start}")
    no = Registration(b, account).send(mine, qop="auth-int")
    t.check(no.status == 401, f"auth-int, which was not offered: {no.start}")
