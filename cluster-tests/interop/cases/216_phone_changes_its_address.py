"""A phone behind NAT moves from Wi-Fi to a mobile network during a call, and sends no request.

Expected: With default settings its audio follows it, and a third party gets none. A trunk's stream cannot move that way.
"""
from rtp import RELAY, Stream, check_audio, section, session, target
from sip import invite_as_user

SOURCE = "AST-2017-005 and AST-2017-008 (RTP Bleed)"
RFC = "7362 4, 5; 4961 4"
SEVERITY = 4


def continuing(t, stream, name):
    """Returns a socket at another address that continues a stream."""
    moved = Stream(t, name)
    moved.to, moved.ssrc, moved.index = stream.to, stream.ssrc, stream.index
    return moved


def run(t):
    t.start_cluster(a=RELAY)
    a, phone, account = t.ua("a"), t.ua("b"), t.user("b")
    trunk, wifi, attacker = Stream(t, "a"), Stream(t, "b"), Stream(t, "c")
    out = invite_as_user(phone, account, f"sip:+33155550216@{account[1]}", body=session("192.168.1.31", section(4000)))
    got = a.expect("INVITE")
    a.reply(got, 200, tag="x", body=trunk.sdp())
    ok = out.expect("200 INVITE")
    out.leg(ok).ack()
    a.expect("ACK")
    trunk.to, wifi.to, attacker.to = target(got), target(ok), target(ok)
    t.check(not attacker.reaches(trunk, timeout=0.5), "a third party that sends first is heard")
    check_audio(t, wifi, trunk, "on Wi-Fi")
    t.check(not attacker.reaches(trunk, timeout=0.5), "a third party is heard while the phone is silent")
    mobile = continuing(t, wifi, "c")
    check_audio(t, mobile, trunk, "on the mobile network")
    t.check(not attacker.receive(0.1), "a third party receives audio")
    t.check(not continuing(t, trunk, "c").reaches(mobile, timeout=0.5), "another host can continue the trunk's stream")
