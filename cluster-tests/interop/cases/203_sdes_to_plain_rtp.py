"""A baresip with plain RTP calls one that requires SRTP, and the node that relays the call is killed.

Expected: The switch offers SDES to the callee only. Each receives the other's tone before and after the kill.
"""
from audio import NUMBER, TonePhone, expect_audio, kill_holder, media_address

SOURCE = "Holdline issue 42"
RFC = "3711; 4568"
SEVERITY = 5


def run(t):
    plain, secure = TonePhone(t, "a", 1000), TonePhone(t, "b", 600, ";mediaenc=srtp-mand")
    t.start_cluster(a=plain.trunk, b=secure.trunk + 'sources = []\nsrtp = "required"', nodes=3)
    plain.do("dial", t.uri(NUMBER))
    expect_audio(t, plain, secure, "after the answer")
    t.check("RTP/SAVP" in secure.sdp(False), f"the callee was not offered SRTP:\n{secure.sdp(False)}")
    t.check("a=crypto" not in plain.sdp(False), f"the caller was sent a key:\n{plain.sdp(False)}")
    kill_holder(t, media_address(secure.sdp(False)))
    expect_audio(t, plain, secure, "after the kill")
