"""Two customer domains share a TLS address, and each phone expects the certificate of its own domain.

Expected: The switch selects the certificate by SNI.
"""
import ssl

from peers import Server, TLS, certificate

SOURCE = "opensips #2963, kamailio #1574, siphon #125, baresip #1111"
RFC = "6066 3; 5922 7.8"
SEVERITY = 3


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "acme", "voice.acme.example")
    t.start_cluster(node=TLS + 'others = [{ certificate = "$dir/acme.pem", key = "$dir/acme.key" }]\n')
    phone = t.ua("b", Server, cert="acme")
    for name in ("sbc.itsp.example", "voice.acme.example"):
        try:
            phone.connect(name)
        except ssl.SSLError as error:
            t.check(False, f"handshake with SNI {name}: {getattr(error, 'verify_message', error)}")
