"""Asterisk registers, and forwards a carrier's call to a mobile with Dial(). It keeps the outside caller in From, and then
takes itself out of the audio path by re-INVITEs. All this is done with direct and with relayed media.

Expected: The second carrier gets the outside caller's number, and that of the PBX in Diversion. The two parties talk, and
the caller's BYE ends both calls. No re-INVITE is rejected.
"""
import time

from asterisk import CALLER, MOBILE, accept_reinvites, connect, dial
from rtp import Stream, check_audio, target
from sip import final

SOURCE = "Asterisk 16, whose Dial keeps the caller's number by default"
RFC = "5806 4; SIPconnect 2.0 (call forwarding)"
SEVERITY = 5
DIAL = f"Dial(PJSIP/{MOBILE}@holdline)"
DIALPLAN = {
    "+4969555101": [DIAL],
    # As a PBX does for a phone that forwards its calls, this one adds Diversion.
    "+4969555102": ["Set(REDIRECTING(from-num,i)=${EXTEN})", "Set(REDIRECTING(count,i)=1)", DIAL],
}


def run(t):
    t.start_cluster(route="c", a="", c="")
    a, c, one, other = t.ua("a"), t.ua("c"), Stream(t, "a"), Stream(t, "c")
    pbx = connect(t, DIALPLAN)

    def forward(number, media):
        when = f"{number} with {media} media"
        out = dial(t, a, one, number)
        got = c.expect("INVITE")
        t.check(MOBILE in got.uri and CALLER in got.get("from"), f"{when}: {got.start} is from {got.get('from')}")
        t.check(number in got.get("diversion", ""), f"{when}: Diversion is {got.get('diversion')}")
        c.reply(got, 200, tag="x", body=other.sdp())
        ok = out.expect(final)
        assert ok.status == 200, f"{when}: the caller gets {ok.start}"
        caller = out.leg(ok)
        # As over a real network, Asterisk's re-INVITE reaches the switch before the caller's ACK.
        time.sleep(0.2)
        caller.ack()
        one.to, other.to = target(ok), target(got)
        accept_reinvites((a, one), (c, other))
        expected = [t.node] * 2 if media == "relayed" else [other.ip, one.ip]
        t.check([one.to[0], other.to[0]] == expected, f"{when}: the parties send to {one.to} and {other.to}")
        check_audio(t, one, other, when)
        caller.bye()
        caller.expect("200 BYE")
        # Asterisk takes the audio back before it hangs up.
        accept_reinvites((c, other))
        c.reply(c.expect("BYE"), 200)

    for number in DIALPLAN:
        forward(number, "direct")
    t.cluster.command(11, "domain", "set", t.user("b")[1], "media=relay", f"media_networks={t.node}/32").check_returncode()
    forward("+4969555101", "relayed")
    t.check(not pbx.has_logged("491 Request Pending"), "Asterisk gets 491 for a re-INVITE that has crossed none")
    outcomes = [cdr["disposition"] for cdr in t.cluster.cdrs(6)]
    t.check(outcomes == ["ANSWERED"] * 6, f"three calls in and three out have the CDRs {outcomes}")
