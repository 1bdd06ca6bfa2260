"""A carrier sends a call for a DID to our address, and the DID belongs to a registered user.

Expected: The DID can be assigned to the user, and the user's phone rings.
"""
from sip import Registration, final

SOURCE = "ASTPP #339; jambonz-feature-server #179 (carriers choose the Request-URI's host themselves)"
RFC = "3261 16.5; SIPconnect 2.0"
SEVERITY = 5


def run(t):
    t.start_cluster(a="", config='[[route]]\nprefix = "+49305550102"\nuser = "b102@ph.example"')
    a, b = t.ua("a"), t.ua("b")
    t.check(Registration(b, t.user("b")).send([b.own_contact()]).status == 200, "the phone cannot register")
    out = a.invite(t.uri("+49305550102"))
    if not b.poll("INVITE", 2):
        t.check_feature(False, f"the phone does not ring; the carrier gets {out.expect(final).start}")
