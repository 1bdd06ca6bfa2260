"""A prepaid customer calls without money, runs out of money, holds a call, and transfers it. Sounds are configured for each.

Expected: The party that is meant hears each sound, the other does not, and the parties hear each other afterwards.
"""
import time

import rtp
from sip import final

SOURCE = "issue 71"
RFC = "3264 section 8.4; 3960"
SEVERITY = 2

CONFIG = """
[[route]]
prefix = "+44"
trunks = ["c"]

[announcements]
no_balance = "tone:beep"
low_balance = "tone:beep"
low_balance_before_s = 5
hold_music = "tone:ringback-uk"
ringback = "tone:ringback-us"
"""


def hears(stream, timeout):
    """Returns whether a packet other than silence arrives. The parties send none."""
    end = time.time() + timeout
    while time.time() < end:
        if any(len(set(packet[12:])) > 8 for packet in stream.receive(0.05)):
            return True
    return False


def run(t):
    t.start_cluster(a='tenant = "acme"\ninbound.caller_ids = ["*"]', b='role = "carrier"', c='role = "carrier"', config=CONFIG)
    a, b, c = t.ua("a"), t.ua("b"), t.ua("c")

    def command(*args):
        result = t.cluster.command(11, *args)
        assert result.returncode == 0, result.stderr

    def connect():
        audio_a, audio_b = rtp.Stream(t, "a"), rtp.Stream(t, "b")
        leg_a, leg_b, got, ok = rtp.call(t, a, b, audio_a.sdp(), audio_b.sdp())
        audio_a.to, audio_b.to = rtp.target(ok), rtp.target(got)
        return audio_a, audio_b, leg_a, leg_b

    with open(f"{t.directory}/retail.csv", "w") as file:
        file.write("prefix,rate,increment\n44,60,1/1\n49,60,1/1\n")
    command("deck", "apply", "retail", file.name, "--currency", "EUR")
    command("tenant", "set", "acme", "sell_deck=retail", "prepaid=true", "--yes")

    audio_a = rtp.Stream(t, "a")
    out = a.invite(t.uri("+49305550221"), body=audio_a.sdp())
    out.expect(183)
    t.check(hears(audio_a, 4), "the lack of money is not announced")
    out.ack_failure(out.expect(402))

    command("tenant", "top-up", "acme", "8")
    audio_a, audio_b, leg_a, leg_b = connect()
    t.check(hears(audio_a, 7), "the caller is not warned")
    t.check(not hears(audio_b, 0.5), "the callee hears the warning")
    a.reply(leg_a.expect("BYE", 10), 200)
    b.reply(leg_b.expect("BYE"), 200)

    command("tenant", "top-up", "acme", "900")
    audio_a, audio_b, leg_a, leg_b = connect()
    rtp.reinvite(leg_a, leg_b, audio_a.sdp(rtp.PCMA, "inactive", version=2), audio_b.sdp(rtp.PCMA, "recvonly", version=2))
    t.check(hears(audio_b, 4), "the held party hears no music")
    t.check(not hears(audio_a, 0.5), "the holding party hears the music")
    rtp.reinvite(leg_a, leg_b, audio_a.sdp(version=3), audio_b.sdp(version=3))
    rtp.check_audio(t, audio_a, audio_b, "after the hold")

    audio_b.receive(0.2)
    leg_a.send("REFER", [f"Refer-To: <{t.uri('+442025550221')}>"])
    leg_a.expect(final)
    got = c.expect("INVITE")
    c.reply(got, 180, tag="c")
    t.check(hears(audio_b, 4), "the transferred party hears no ringback")
    audio_c = rtp.Stream(t, "c")
    audio_c.to = rtp.target(got)
    c.reply(got, 200, tag="c", body=audio_c.sdp())
    got = b.expect("INVITE")
    b.reply(got, 200, body=audio_b.sdp(version=3))
    audio_b.to = rtp.target(got)
    b.expect("ACK")
    c.expect("ACK")
    rtp.check_audio(t, audio_b, audio_c, "after the transfer")
