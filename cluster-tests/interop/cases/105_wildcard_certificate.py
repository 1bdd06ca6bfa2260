"""A carrier gives each customer a host name and uses one wildcard certificate for all of them.

Expected: The switch accepts a wildcard in the leftmost label when it connects to a trunk, although RFC 5922 forbids it.
"""
from peers import NameServer, Server, TLS, certificate
from sip import final

SOURCE = "pjproject #3113, #3114; asterisk #269, #276; pjsip-android #171"
RFC = "5922 7.2; 6125 6.4.3"
SEVERITY = 4


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "carrier", "*.trunks.carrier.example")
    NameServer(t, {"acme.trunks.carrier.example": [t.ips["b"]]})
    b = t.ua("b", Server, cert="carrier")
    t.start_cluster(a="", b='address = "acme.trunks.carrier.example:5061"\ntransport = "tls"', node=TLS + NameServer.NODE)
    out = t.ua("a").invite(t.uri("+49305550105"))
    if not b.poll("INVITE", 3):
        t.check(False, f"TLS errors at the carrier: {b.failures}; the caller gets {out.expect(final).start}")
