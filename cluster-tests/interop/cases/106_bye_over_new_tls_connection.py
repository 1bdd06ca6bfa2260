"""A carrier's TLS connection closes during a call and the other side hangs up. The carrier's Contact is an IP address,
but its certificate has a host name.

Expected: For calls in either direction, the switch connects to the Contact, verifies the certificate against the
trunk's name and delivers the BYE.
"""
import time

from peers import NameServer, Server, TLS, certificate

SOURCE = "sipgo #362, #188; livekit/sip #435 (Twilio); pjproject #2706"
RFC = "3261 12.2.1.1, 18.1.1; 5922 7.3"
SEVERITY = 5


def run(t):
    certificate(t, "node", "sbc.itsp.example")
    certificate(t, "carrier", "sip.carrier.example")
    NameServer(t, {"sip.carrier.example": [t.ips["b"]]})
    a, b = t.ua("a"), t.ua("b", Server, cert="carrier")
    t.start_cluster(a="", b='address = "sip.carrier.example:5061"\ntransport = "tls"', node=TLS + NameServer.NODE)
    for direction in ("to", "from"):
        if direction == "to":
            ours, _ = t.call(a, b, "+49305550106")
        else:
            b.connect("sbc.itsp.example")
            _, ours = t.call(b, a, "+33155550106")
        b.drop()
        time.sleep(0.5)
        ours.bye()
        bye = b.poll("BYE", 5)
        if t.check(bye, f"call {direction} the carrier: the BYE did not arrive; TLS errors: {b.failures}"):
            b.reply(bye, 200)
