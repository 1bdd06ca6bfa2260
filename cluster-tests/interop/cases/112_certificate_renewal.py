"""The node's certificate is renewed during a call over TLS.

Expected: New connections get the new certificate within seconds, and the call's connection stays open.
"""
import time

from peers import Server, TLS, certificate

SOURCE = "siphon #125 (renewals), livekit/sip #593 (certificates are replaced at short notice)"
RFC = "3261 26.3.1"
SEVERITY = 3


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "carrier", "sip.carrier.example")
    a, b, c = t.ua("a"), t.ua("b", Server, cert="carrier"), t.ua("c", Server, cert="carrier")
    t.start_cluster(a="", b='address = "$b:5061"\ntransport = "tls"\ntls_server_name = "sip.carrier.example"', node=TLS)
    first = b.connect("sbc.itsp.example")
    theirs, ours = t.call(b, a, "+33155550112")
    certificate(t, "node", "sbc.itsp.example", "new.itsp.example")
    time.sleep(7)
    t.check("new.itsp.example" in c.connect("sbc.itsp.example").peer_names, "a new connection gets the old certificate")
    t.check(t.hang_up(ours, theirs).src is first, "the BYE used a different connection")
