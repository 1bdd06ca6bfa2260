"""A carrier delivers an anonymous call with an asserted identity to a phone.

Expected: The phone receives neither P-Asserted-Identity nor Remote-Party-ID for a caller who requested privacy.
"""
from sip import Registration

SOURCE = "siphon #199, wazo-platform.org #703, AudioCodes Mediant manual (restricted presentation), Teams Direct Routing (PAI with Privacy: id)"
RFC = "3325 4, 7 (removed before leaving the trust domain)"
SEVERITY = 5
NO_TRUNK = "bc"


def run(t):
    a, b = t.ua("a"), t.ua("b")
    account = t.user("b")
    t.check(Registration(b, account).send([b.own_contact()]).status == 200, "REGISTER failed")
    out = a.invite(f"sip:{account[0]}@{account[1]}", frm='"Anonymous" <sip:anonymous@anonymous.invalid>',
                   headers=["P-Asserted-Identity: <sip:+493077777@carrier.example>", "Privacy: id"])
    got = b.expect("INVITE")
    t.check(not got.has("p-asserted-identity"), f"the phone received {got.get('p-asserted-identity')}")
    b.reply(got, 486, tag="x")
    out.expect("486 INVITE")
