"""A phone that supports only MD5 reads only the first challenge and gives up if it is for SHA-256.

Expected: MD5 is offered first or alone by default.
"""
from sip import Registration

SOURCE = "pjproject #2712, twinkle #233, baresip #3006"
RFC = "8760 2.3, 2.4; 3261 22.4"
SEVERITY = 5


def run(t):
    t.start_cluster()
    b = t.ua("b")
    b.send(Registration(b, t.user("b")).text([b.own_contact()]))
    first = b.expect(401).get("www-authenticate")
    t.check_feature("SHA" not in first, "the first challenge is for SHA-256")
