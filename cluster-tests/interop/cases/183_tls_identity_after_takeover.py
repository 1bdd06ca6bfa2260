"""Two customers of one Teams-like hub each have a certificate and a host name. The node that carries their calls dies.

Expected: Probes, INVITEs and the successor's BYEs all have their own trunk's certificate and host name.
"""
import time

from peers import Server, TLS, certificate
from sip import of_call

SOURCE = "cases 104, 106 and 110"
RFC = "5923 9.3; 5922 7.3"
SEVERITY = 5


def run(t):
    for name in ("node", "hub", "acme", "globex"):
        certificate(t, name, f"{name}.itsp.example")
    a, hub = t.ua("a"), t.ua("b", Server, cert="hub", request_cert=True)
    trunk = ('address = "$b:5061"\ntransport = "tls"\nsources = []\ntls_server_name = "hub.itsp.example"\nprobe = true\n'
             'tls_certificate = "$dir/{0}.pem"\ntls_key = "$dir/{0}.key"\nadvertise = "{0}.itsp.example"')
    t.start_cluster(a="", b=trunk.format("acme"), c=trunk.format("globex"), node=TLS, nodes=3,
                    config='[probe]\ninterval_ms = 2000\ndown_after = 100\n[[route]]\nprefix = "+44"\ntrunks = ["c"]')

    def identity(request):
        name, = request.src.peer_names
        t.check(f"{name}:5061;" in request.get("via") and name in (request.get("contact") or name), f"{request.method} as {name}: {request.get('via')}")
        return name.split(".")[0]

    probed, deadline = set(), time.time() + 15
    while len(probed) < 2 and time.time() < deadline:
        probe = hub.expect("OPTIONS", 10)
        hub.reply(probe, 200, tag="o")
        probed.add(identity(probe))
    t.check(probed == {"acme", "globex"}, f"probes came as {probed}")
    calls = {name: t.call(a, hub, number)[0:2] for name, number in (("acme", "+49305550183"), ("globex", "+442055550183"))}
    t.kill_owner("+49305550183")
    for name, (ours, theirs) in calls.items():
        bye, request = None, ours.make("BYE")
        for _ in range(20):
            a.send(request)
            if bye := hub.poll(of_call(theirs.callid, "BYE"), 0.5):
                break
        if t.check(bye, f"no BYE for {name}; TLS errors: {hub.failures}"):
            hub.reply(bye, 200)
            t.check(identity(bye) == name, f"the BYE for {name} came as {bye.src.peer_names}")
