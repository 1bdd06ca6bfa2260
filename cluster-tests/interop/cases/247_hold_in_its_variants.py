"""A party holds and resumes a relayed call in each usual way. Both sides send throughout.

Expected: Only what the agreed direction allows is forwarded, even if the answer ignores the hold, and each resume restores the audio.
"""
import time

from rtp import PCMA, RELAY, Stream, call, check_audio, reinvite, section, session, target

SOURCE = "phones that hold by direction, and older ones that do so with the address 0.0.0.0"
RFC = "3264 6.1, 8.4; 6337 5.3"
SEVERITY = 4


def run(t):
    t.start_cluster(a=RELAY, b="")
    a, b, holder, held = t.ua("a"), t.ua("b"), Stream(t, "a"), Stream(t, "b")
    caller, callee, got, ok = call(t, a, b, holder.sdp(), held.sdp())
    holder.to, held.to = target(ok), target(got)
    variants = [(holder.ip, "sendonly", "recvonly"), (holder.ip, "sendonly", "sendrecv"), (holder.ip, "inactive", "inactive"), ("0.0.0.0", "sendrecv", "recvonly")]
    for index, (ip, offered, answered) in enumerate(variants, 1):
        when, version = f"{offered} at {ip}, answered with {answered}", 2 * index
        reinvite(caller, callee, session(ip, section(holder.port, PCMA, offered), version=version), held.sdp(PCMA, answered, version=version))
        time.sleep(0.3)  # The relay learns of the change after the peers do.
        t.check(not held.reaches(holder, timeout=0.3), f"{when}: the holder hears the other party")
        has_music = bool(holder.reaches(held, timeout=0.5))
        t.check(has_music == (offered != "inactive"), f"{when}: music on hold passes: {has_music}")
        reinvite(caller, callee, holder.sdp(version=version + 1), held.sdp(version=version + 1))
        check_audio(t, holder, held, f"resumed after {when}")
