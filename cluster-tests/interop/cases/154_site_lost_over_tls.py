"""Two carriers on TLS lose the site that carries their calls. Their certificates have host names, but their Contacts
are IP addresses. One calls from an address that is not in DNS.

Expected: Another site connects to each carrier, verifies the trunk's name, presents its own certificate and moves the
calls. A BYE from either party reaches the other. A ringing callee is canceled, and its caller gets 503.
"""
import signal
import time

from peers import NameServer, Server, TLS, certificate
from sip import of_call, sdp

SOURCE = "case 106"
RFC = "3261 12.2.2, 18.2.2; 5922 7.3"
SEVERITY = 5


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "a", "a.carrier.example")
    certificate(t, "b", "b.carrier.example")
    NameServer(t, {"a.carrier.example": [t.ips["c"]], "b.carrier.example": [t.ips["b"]]})
    a, b = (t.ua(name, Server, cert=name, request_cert=True) for name in "ab")
    t.start_cluster(a='address = "a.carrier.example:5061"\ntransport = "tls"\nsources = ["$a"]',
                    b='address = "b.carrier.example:5061"\ntransport = "tls"', node=TLS + NameServer.NODE, nodes=3, is_sites=True)

    def expect(peer, callid, spec):
        """Serves both peers, so that neither handshake waits for the other."""
        deadline = time.time() + 15
        while time.time() < deadline:
            (b if peer is a else a).read(0.02)
            if found := peer.poll(of_call(callid, spec), 0.02):
                return found
        raise AssertionError(f"{peer.name}: no {spec}; TLS errors: {peer.failures}; {t.unconsumed()}")

    a.connect("sbc.itsp.example")
    calls = [t.call(a, b, f"+4930555015{index}") for index in range(2)]
    ringing = a.invite(t.uri("+49305550159"))
    got = b.expect("INVITE")
    b.reply(got, 180, tag="r")
    ringing.expect(180)
    time.sleep(1)
    # Like a host without power, a frozen node does not close its connections.
    t.cluster.processes[11].send_signal(signal.SIGSTOP)
    try:
        connections = {}
        for leg in (leg for call in calls for leg in call):
            invite = expect(leg.endpoint, leg.callid, "INVITE")
            site, leg.target, connections[leg] = invite.src.peer[0], invite.contact(), invite.src
            t.check(site != t.node and f"{site}:5061" in leg.target and "transport=tls" in leg.target,
                    f"the re-INVITE from {site} has the Contact {leg.target}")
            t.check(invite.src.peer_names == ["sbc.itsp.example"], f"the client certificate names {invite.src.peer_names}")
            leg.endpoint.reply(invite, 200, body=sdp() if leg.endpoint is a else sdp(port=42000))
            expect(leg.endpoint, leg.callid, "ACK")
        t.check(expect(b, got.callid, "CANCEL").get("via") == got.get("via"), "the CANCEL has another Via than its INVITE")
        expect(a, ringing.callid, 503)
        for leg, other in (calls[0], reversed(calls[1])):
            leg.endpoint.send(leg.make("BYE"), connections[leg])
            other.endpoint.reply(expect(other.endpoint, other.callid, "BYE"), 200)
            expect(leg.endpoint, leg.callid, "200 BYE")
    finally:
        t.cluster.kill(11)
    cdrs = t.cluster.cdrs(3)
    billed = sorted((cdr["hangup_by"], cdr["relocation"]) for cdr in cdrs if cdr["duration_ms"] > 0)
    t.check(len(cdrs) == 3 and billed == [("callee", "moved"), ("caller", "moved")], f"{len(cdrs)} CDRs, and billed are {billed}")
