"""Teams Direct Routing identifies an SBC by the host name in its Contact and certificate, and rejects an IP address
with 403.

Expected: The switch presents its certificate and uses that host name in the Contact of OPTIONS and INVITE.
"""
from peers import Server, TLS, certificate

SOURCE = "drachtio-server #114; Teams documentation #6637, #4743 (the 403 and its Reason), #7454"
RFC = "3261 8.1.1.8, 11.1; Teams Direct Routing, SIP protocol"
SEVERITY = 5


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "hub", "sip.hub.example")
    b = t.ua("b", Server, cert="hub", request_cert=True)
    t.start_cluster(a="", b='address = "$b:5061"\ntransport = "tls"\ntls_server_name = "sip.hub.example"\nprobe = true\noutbound.host = "sbc.itsp.example"',
             config="[probe]\ninterval_ms = 2000", node=TLS.replace('"tls"', '"tls"\nadvertise = "sbc.itsp.example:5061"'))
    probe = b.expect("OPTIONS", 10)
    b.reply(probe, 200, tag="o")
    t.check(probe.src.peer_names == ["sbc.itsp.example"], f"the switch presented a certificate for {probe.src.peer_names}")
    t.check_feature("sbc.itsp.example" in probe.contact(), f"Contact of OPTIONS: {probe.get('contact')}")
    t.ua("a").invite(t.uri("+49305550104"))
    got = b.expect("INVITE")
    t.check_feature("sbc.itsp.example" in got.contact(), f"Contact of INVITE: {got.get('contact')}")
