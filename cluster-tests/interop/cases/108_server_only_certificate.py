"""A carrier connects with a certificate that lacks the clientAuth usage, which public CAs no longer include.

Expected: The switch accepts the certificate, by default or by configuration, because its chain and name are valid.
"""
from peers import Server, TLS, certificate

SOURCE = "livekit/sip #593 (Twilio's notice), opensips #3798, cabforum/servercert #599"
RFC = "5922 7.4; 5924 5; 5280 4.2.1.12"
SEVERITY = 4


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "carrier", "sip.carrier.example", usage="serverAuth")
    a, b = t.ua("a"), t.ua("b", Server, cert="carrier")
    # The listener requests client certificates, as another trunk might need. This trunk is identified by its address.
    t.start_cluster(a="", b='address = "$b:5061"\ntransport = "tls"\ntls_server_name = "sip.carrier.example"', node=TLS + 'verify_client = "optional"\n')
    b.connect("sbc.itsp.example")
    b.invite(t.uri("+33155550108"))
    arrived = a.poll("INVITE", 2)
    b.poll(100, 0.5)
    t.check(arrived, f"the carrier's call did not arrive; TLS errors: {b.failures}")
