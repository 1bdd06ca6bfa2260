"""A phone forwards a carrier's call to an external number with a 302. The second carrier expects History-Info.

Expected: The switch follows the 302, names the user as the diverting party, and bills the new leg to the user.
"""
from sip import Registration, callee_leg, sdp

SOURCE = "SIPconnect 2.0 (call forwarding)"
RFC = "3261 8.1.3.4; 5806 6; 7544 5"
SEVERITY = 5


def run(t):
    t.start_cluster(route="c", a="", c='diversion = "history-info"')
    a, b, c, account = t.ua("a"), t.ua("b"), t.ua("c"), t.user("b")
    Registration(b, account).send([b.own_contact()])
    out = a.invite(f"sip:{account[0]}@{account[1]}")
    b.reply(b.expect("INVITE"), 302, tag="x", headers=[f"Contact: <sip:+49305550172@{account[1]}>"])
    b.expect("ACK")
    got = c.expect("INVITE")
    history = got.list("history-info")
    t.check(len(history) == 2 and account[0] in history[0] and "cause=302" in history[1], f"History-Info is {history}")
    c.reply(got, 200, tag="y", body=sdp(port=43000))
    caller = out.leg(out.expect("200 INVITE"))
    caller.ack()
    c.expect("ACK")
    t.hang_up(caller, callee_leg(c, got, "y"))
    billed = [(cdr["kind"], cdr["trunk_in"] == "users", cdr["disposition"]) for cdr in t.cluster.cdrs()]
    t.check(billed == [("call", False, "ANSWERED"), ("forward", True, "ANSWERED")], f"the CDRs are {billed}")
