"""The transferor hangs up as soon as its REFER is accepted, before the NOTIFY arrives.

Expected: The REFER is relayed with a reachable target, the BYE ends only the original call, and the NOTIFY is still
relayed.
"""
import re

from sip import callee_leg, sdp

SOURCE = "siphon #110, #220 (Teams), go-b2bua #6"
RFC = "3515 2.4; 5589 6; 5057 4"
SEVERITY = 4


def run(t):
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")
    leg_a, leg_b = t.call(a, b)
    leg_b.send("REFER", [f"Refer-To: <sip:{t.to_c}@{t.node};user=phone>", f"Referred-By: <sip:b@{b.ip}>"])
    refer = a.expect("REFER")
    a.reply(refer, 202)
    leg_b.expect("202 REFER")
    leg_b.bye()
    bye = a.expect("BYE")
    a.reply(bye, 200)
    leg_b.expect("200 BYE")
    target = re.search("<([^>]+)>", refer.get("refer-to")).group(1)
    out = a.invite(target, headers=[f"Referred-By: {refer.get('referred-by')}"])
    got = c.expect("INVITE")
    c.reply(got, 200, tag="z", body=sdp())
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    c.expect("ACK")
    leg_a.send("NOTIFY", ["Event: refer", "Subscription-State: terminated;reason=noresource"], b"SIP/2.0 200 OK\r\n", "message/sipfrag;version=2.0")
    notify = b.expect("NOTIFY")
    t.check(notify.body == b"SIP/2.0 200 OK\r\n", "the NOTIFY was changed")
    b.reply(notify, 481)
    leg_a.expect("481 NOTIFY")
    t.hang_up(out.leg(ok), callee_leg(c, got, "z"))
