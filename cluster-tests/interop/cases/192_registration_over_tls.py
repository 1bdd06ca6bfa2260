"""A carrier is known by a host name, and accepts registrations only over TLS.

Expected: The REGISTER arrives over TLS. Calls in both directions use its connection, and a call to the registered
Contact is routed by the number in To.
"""
from peers import NameServer, Server, TLS, certificate

SOURCE = "livekit/sip #524"
RFC = "3261 10.2, 26.3.2.1; 5922 7.3"
SEVERITY = 4


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "carrier", "sip.carrier.example")
    NameServer(t, {"sip.carrier.example": [t.ips["b"]]})
    a, b = t.ua("a"), t.ua("b", Server, cert="carrier")
    keys = 'address = "sip.carrier.example:5061"\ntransport = "tls"\nregister = true\nregistration.user = "acme"'
    t.start_cluster(a="", b=keys, node=TLS + NameServer.NODE)
    register = b.expect("REGISTER", 15)
    t.check("sip:acme@sip.carrier.example" in register.get("to") and "transport=tls" in register.contact(), register.brief())
    b.reply(register, 200, tag="r", contact=f"<{register.contact()}>;expires=600")
    t.call(a, b, "+49305550192")
    t.check(b.connections == [register.src], "the call does not use the connection of the REGISTER")
    b.invite(register.contact(), to="<sip:+33155550192@sip.carrier.example>")
    got = a.expect("INVITE")
    t.check(":+33155550192@" in got.start, got.start)
