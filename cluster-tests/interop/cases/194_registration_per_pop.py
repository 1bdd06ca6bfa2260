"""Each of three PoPs registers with a carrier. One PoP is lost, and later returns.

Expected: A call leaves from the address that its PoP has registered. Another PoP removes the Contact of the lost one,
which registers again when it is back.
"""
import time

SOURCE = "jambonz-feature-server #43"
RFC = "3261 10.2.1, 10.2.2"
SEVERITY = 4


def run(t):
    b, bound = t.ua("b"), set()

    def serve_until(*hosts):
        deadline = time.time() + 30
        while bound != {f"{t.network}.{host}" for host in hosts}:
            assert time.time() < deadline, f"the carrier has {sorted(bound)}, but expected {hosts}"
            if request := b.poll("REGISTER"):
                address = request.contact().split("@")[1].split(":")[0]
                (bound.discard if request.get("expires") == "0" else bound.add)(address)
                b.reply(request, 200, tag="r", contact=request.get("contact"))

    t.start_cluster(nodes=3, is_sites=True, a="", b="")
    result = t.cluster.command(11, "trunk", "set", "b", "register=true", "registration.user=acme", "registration.scope=pop")
    assert result.returncode == 0, result.stderr
    serve_until(11, 12, 13)
    a = t.ua("a", node=(f"{t.network}.12", 5060))
    a.invite(t.uri("+49305550194"))
    invite = b.expect("INVITE")
    t.check(invite.src == a.node, f"the call comes from {invite.src}")
    b.reply(invite, 486, tag="b")
    t.cluster.kill(13)
    serve_until(11, 12)
    t.cluster.start(13)
    serve_until(11, 12, 13)
    t.note(t.cluster.command(11, "trunk", "list").stdout)
