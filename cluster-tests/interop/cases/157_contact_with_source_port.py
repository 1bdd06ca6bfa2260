"""Two trunks on TCP lose the site that carries their call. Like PJSIP and Linphone, they name a port in their Contact
at which nothing listens.

Expected: Another site reaches each at its configured address and moves the call. A BYE then reaches the other party.
"""
import time

from peers import Server
from sip import sdp

SOURCE = "PJSIP 2.15, Linphone 5.1"
RFC = "3261 12.2.1.1, 18.1.1"
SEVERITY = 5


class SourcePortInContact(Server):
    def own_contact(self):
        return f"<sip:{self.name}@{self.ip}:49152;transport=tcp>"


def run(t):
    a, b = (t.ua(name, SourcePortInContact) for name in "ab")
    t.start_cluster(a='transport = "tcp"', b='transport = "tcp"', nodes=3, is_sites=True)
    a.connect()
    legs = t.call(a, b, "+49305550157")
    # Until the ACK is committed, a successor would connect to the port in the Via to repeat the 200.
    time.sleep(1)
    t.cluster.kill(11)
    connections = {}
    for leg in legs:
        invite = leg.expect("INVITE", 15)
        leg.target, connections[leg] = invite.contact(), invite.src
        leg.endpoint.reply(invite, 200, body=sdp() if leg.endpoint is a else sdp(port=42000))
    caller, callee = legs
    b.send(callee.make("BYE"), connections[callee])
    a.reply(caller.expect("BYE"), 200)
    callee.expect("200 BYE")
    t.check([cdr["relocation"] for cdr in t.cluster.cdrs()] == ["moved"], "the CDR does not show the call as moved")
