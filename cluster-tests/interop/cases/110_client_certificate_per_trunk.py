"""Two trunks to the same TLS address have different client certificates, as for two customers of one platform.

Expected: The switch keeps one connection per certificate, so that no call is sent or billed under the other trunk's
identity.
"""
from peers import Server, TLS, certificate

SOURCE = "opensips #1651; livekit/sip #530"
RFC = "5923 9.3; 5922 7.3"
SEVERITY = 4


def run(t):
    for name in ("node", "hub", "acme", "globex"):
        certificate(t, name, f"{name}.itsp.example")
    a, hub = t.ua("a"), t.ua("b", Server, cert="hub", request_cert=True)
    trunk = 'address = "$b:5061"\ntransport = "tls"\nsources = []\ntls_server_name = "hub.itsp.example"\ntls_certificate = "$dir/{0}.pem"\ntls_key = "$dir/{0}.key"'
    t.start_cluster(a="", b=trunk.format("acme"), c=trunk.format("globex"), config='[[route]]\nprefix = "+44"\ntrunks = ["c"]', node=TLS)
    for number, name in (("+49305550110", "acme"), ("+442055550110", "globex")):
        a.invite(t.uri(number))
        got = hub.expect("INVITE")
        hub.reply(got, 180, tag="x")
        t.check(got.src.peer_names == [f"{name}.itsp.example"], f"the call on {name}'s trunk used the certificate of {got.src.peer_names}")
