"""A call from a mobile network uses QoS preconditions, with the option tag first in Supported and then in Require.

Expected: The option tag is relayed along with its SDP, like 100rel and UPDATE.
"""
from sip import final, sdp

SOURCE = "siphon #417, docker_open5gs #116, #142; freeswitch #904"
RFC = "3312 11; 4032; GSMA IR.92 2.4.1"
SEVERITY = 3


def run(t):
    t.start_cluster(a="", b="")
    a, b = t.ua("a"), t.ua("b")
    body = sdp() + b"a=curr:qos local none\r\na=curr:qos remote none\r\na=des:qos mandatory local sendrecv\r\na=des:qos optional remote sendrecv\r\n"
    for name in ("Supported", "Require"):
        out = a.invite(t.uri("+49305550137"), body=body, headers=[f"{name}: 100rel, precondition"])
        got = b.poll("INVITE", 2)
        if t.check(got, f"{name}: precondition gets " + ("" if got else out.expect(final).start)):
            b.reply(got, 100)
            t.check("precondition" in got.list(name), f"the callee gets the SDP with its a=des lines, and {name}: {got.get(name)}")
