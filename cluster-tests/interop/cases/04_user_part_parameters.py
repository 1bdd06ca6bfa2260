"""Number portability parameters in the user part of the Request-URI.

Expected: The call is routed by the number before the semicolon, and npdi and rn are relayed.
"""
SOURCE = "pjproject #2458, #3881; sipsorcery #801"
RFC = "3261 19.1.6; 4694 4"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    number = f"+491{t.number:02d}55"
    out = a.invite(f"sip:{number};npdi;rn=+49199@{t.node};user=phone")
    got = b.expect("INVITE")
    t.check(got.uri.startswith(f"sip:{number};npdi;rn=+49199@"), f"Request-URI at the callee: {got.uri}")
    t.note(f"user=phone at the callee: {'user=phone' in got.uri}")
    b.reply(got, 486, tag="x")
    out.ack_failure(out.expect("486 INVITE"))
