"""A call changes to T.38 at new ports, in place of its audio or in a further stream, and back. One gateway waits for the other's packets.

Expected: The waiting gateway gets them, because it has sent audio. The audio returns after the fax.
"""
from rtp import RELAY, Stream, call, check_audio, reinvite, section, session, target

SOURCE = "fax gateways without a NAT option for T.38"
RFC = "3264 8.1, 8.3.3; ITU-T T.38 annex D"
SEVERITY = 4


def image(port):
    return [f"m=image {port} udptl t38", "a=T38FaxVersion:0", "a=T38FaxUdpEC:t38UDPRedundancy"]


def is_received(sender, receiver):
    """Sends UDPTL until a packet arrives."""
    for sequence in range(100):
        sender.send(None, bytes([0, sequence, 1, 2, 0, 0]))
        if receiver.receive(0.02):
            return True
    return False


def run(t):
    t.start_cluster(a=RELAY, b="")
    a, b = t.ua("a"), t.ua("b")
    for index, when in enumerate(("in place of the audio", "in a further stream")):
        one, other, waiting, sending = (Stream(t, name) for name in "abab")
        caller, callee, got, ok = call(t, a, b, one.sdp(), other.sdp())
        one.to, other.to = target(ok), target(got)
        check_audio(t, one, other, "before the fax")
        fax = lambda stream: session(stream.ip, *[section(0)] * index, image(stream.port), version=2)
        got, ok = reinvite(callee, caller, fax(sending), fax(waiting))
        waiting.to, sending.to = target(got, index), target(ok, index)
        t.check(is_received(sending, waiting), f"{when}: the waiting gateway gets no T.38")
        t.check(is_received(waiting, sending), f"{when}: its T.38 does not arrive")
        voice = lambda stream: session(stream.ip, section(stream.port), *[image(0)] * index, version=3)
        got, ok = reinvite(callee, caller, voice(other), voice(one))
        one.to, other.to = target(got), target(ok)
        check_audio(t, one, other, f"after a fax {when}")
