"""Nothing listens at the only trunk of a route. Its host responds with ICMP port unreachable, or resets the connection.

Expected: The caller gets a final response at once.
"""
from peers import TLS, certificate
from sip import final

SOURCE = "operators' reports of 32 s of silence"
RFC = "3261 18.4, 8.1.3.1"
SEVERITY = 3


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    routes = '[[route]]\nprefix = "+44"\ntrunks = ["c"]\n[[route]]\nprefix = "+45"\ntrunks = ["d"]'
    t.start_cluster(a="", b="", c='transport = "tcp"', d='transport = "tls"', config=routes, node=TLS)
    a = t.ua("a")
    for number in ("+49305550184", "+442055550184", "+4535550184"):
        response = a.invite(t.uri(number)).expect(final, 2)
        t.check(response.status >= 400, f"{number}: {response.start}")
