"""Trunks that call from anywhere are known by a wildcard certificate, a self-signed one, or one from their own CA.

Expected: Each call is attributed to its trunk. A certificate that only claims a trunk's name gets 403, and does not
disturb a trunk that is known by its address.
"""
import hashlib
import ssl

from peers import Server, TLS, certificate
from sip import final

SOURCE = "cases 105 and 108"
RFC = "5922 7.4; 6125 6.4.3"
SEVERITY = 4


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "wild", "*.wild.example", usage="serverAuth")
    certificate(t, "strict", "*.strict.example")
    certificate(t, "pinned", "pbx.local", self_signed=True)
    certificate(t, "impostor", "pbx.local", "sip.wild.example", self_signed=True)
    # A trunk's own CA may issue any name, but vouches for that trunk only.
    certificate(t, "private", "sip.private.example", "sip.wild.example", self_signed=True)
    with open(f"{t.directory}/pinned.pem") as file:
        pin = hashlib.sha256(ssl.PEM_cert_to_DER_cert(file.read())).hexdigest()
    trunks = {"private": 'tls_ca = "$dir/private.pem"', "pinned": f'tls_fingerprints = ["{pin}"]', "strict": "", "wild": "tls_wildcards = true"}
    config = "".join(f'[[trunk]]\nname = "{name}"\naddress = "$d:5061"\ntransport = "tls"\nsources = []\nauth = ["certificate"]\n'
                     f'tls_server_name = "sip.{name}.example"\n{keys}\n' for name, keys in trunks.items())
    t.start_cluster(a="", c="", config=config, node=TLS + 'verify_client = "optional"\n')
    a, expected = t.ua("a"), []
    for index, (host, name, trunk) in enumerate([("b", "wild", "wild"), ("b", "pinned", "pinned"), ("b", "private", "private"),
                                                 ("b", "strict", None), ("b", "impostor", None), ("c", "impostor", "c")]):
        peer = t.ua(host, Server, port=5100 + index, cert=name)
        peer.connect("sbc.itsp.example")
        out = peer.invite(t.uri(f"+3315555018{index}"))
        if trunk:
            a.reply(a.expect("INVITE"), 486, tag="x")
            expected.append(trunk)
        status = out.expect(final).status
        t.check(status == (486 if trunk else 403), f"{name} from {host} gets {status}")
    found = sorted(cdr["trunk_in"] for cdr in t.cluster.cdrs(len(expected)))
    t.check(found == sorted(expected), f"the calls are attributed to {found}")
