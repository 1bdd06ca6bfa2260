"""Asterisk registers, answers a carrier's relayed call, and transfers it to a mobile with Transfer(), which sends a REFER.

Expected: The switch dials the mobile, whose user talks to the caller. Asterisk learns that the transfer has succeeded.
"""
from asterisk import CALLER, MOBILE, accept_reinvites, connect, dial
from rtp import RELAY, Stream, check_audio, target
from stacks import wait

SOURCE = "Asterisk 16"
RFC = "3515; 5589 6"
SEVERITY = 5
NUMBER = "+4969555103"


def run(t):
    t.start_cluster(route="c", a=RELAY, c="")
    a, c, one, other = t.ua("a"), t.ua("c"), Stream(t, "a"), Stream(t, "c")
    pbx = connect(t, {NUMBER: ["Answer()", "Wait(1)", f"Transfer(PJSIP/sip:{MOBILE}@{t.user('b')[1]})", "Verbose(transfer: ${TRANSFERSTATUS})"]})
    out = dial(t, a, one, NUMBER)
    ok = out.expect("200 INVITE")
    caller = out.leg(ok)
    caller.ack()
    got = c.expect("INVITE", 10)
    t.check(MOBILE in got.uri and CALLER in got.get("from"), f"{got.start} is from {got.get('from')}")
    assert got.body, "the mobile gets an INVITE without SDP"
    c.reply(got, 200, tag="x", body=other.sdp())
    one.to, other.to = target(ok), target(got)
    accept_reinvites((a, one), (c, other))
    t.check(wait(lambda: pbx.has_logged("transfer: SUCCESS"), 5), "Asterisk does not report that the transfer has succeeded")
    check_audio(t, one, other, "after the transfer")
    caller.bye()
    caller.expect("200 BYE")
    c.reply(c.expect("BYE"), 200)
