"""A TLS carrier receives our OPTIONS ping and uses its Via and Contact for late responses and its own pings.

Expected: Via and Contact have the advertised address of the TLS listener, as in an INVITE.
"""
from peers import Server, TLS, certificate

SOURCE = "drachtio-server #114, #319; Teams documentation #6637 (OPTIONS must have a Contact)"
RFC = "3261 8.1.1.7, 8.1.1.8, 18.1.1"
SEVERITY = 3


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "carrier", "sip.carrier.example")
    b = t.ua("b", Server, cert="carrier")
    t.start_cluster(b='address = "$b:5061"\ntransport = "tls"\ntls_server_name = "sip.carrier.example"\nprobe = true', config="[probe]\ninterval_ms = 2000",
             node=TLS.replace('"tls"', '"tls"\nadvertise = "$d:5061"'))
    probe = b.expect("OPTIONS", 10)
    for name in ("Via", "Contact"):
        t.check(f"{t.ips['d']}:5061" in probe.get(name), f"{name}: {probe.get(name).split(';branch')[0]}")
