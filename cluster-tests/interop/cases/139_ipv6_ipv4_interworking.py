"""A PBX on IPv6 and a carrier on IPv4 call each other, and each hangs up once.

Expected: Each side gets Via and Contact in its own address family, with brackets where required.
"""
from sip import Endpoint

SOURCE = "flexisip #193, baresip #897, #168; Telephone #579"
RFC = "6157 3; 5118 4"
SEVERITY = 3


def run(t):
    t.start_cluster(a='address = "[::1]:41392"', b="", extra_addresses=["[::1]:41390"])
    a, b = Endpoint(t, "a", "[::1]", 41392, ("::1", 41390)), t.ua("b")
    t.endpoints.append(a)
    six, four = t.call(a, b, "+49305550139")
    t.check("[::1]:41390" in six.target and t.node in four.target, f"Contacts: {six.target}, {four.target}")
    t.hang_up(four, six)
    four, six = t.call(b, a, "+33155550139")
    t.check("[::1]:41390" in six.target and t.node in four.target, f"Contacts: {six.target}, {four.target}")
    t.hang_up(six, four)
