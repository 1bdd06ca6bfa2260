"""Chromium calls baresip, which has neither ICE nor SRTP. The sequence numbers wrap in both directions, and the node
that relays the call is killed twice.

Expected: Each receives the other's tone after every step and 60 s later, without a new offer.
"""
import os
import time

from audio import (ANY_ORIGIN, NUMBER, Chromium, PageSocket, TonePhone, expect_audio, kill_holder, media_address, say,
                   wrap_from_browser, wrap_to_browser)
from sip import final, invite_as_user

SOURCE = "Holdline issue 42"
RFC = "3711 3.3.1; 5764; 7675; 8445 2.5"
SEVERITY = 5
IS_QUICK = bool(os.environ.get("HOLDLINE_AUDIO_QUICK"))
# Longer than the 30 s after which a browser gives up without consent (RFC 7675).
HOLD_SECONDS = 2 if IS_QUICK else 60


def run(t):
    phone, browser = TonePhone(t, "b", 600), Chromium(t)
    t.start_cluster(b=phone.trunk + "sources = []", nodes=3, node=ANY_ORIGIN)
    out = invite_as_user(PageSocket(t, browser), t.user("a"), t.uri(NUMBER), body=browser.run("describe"))
    ok = out.expect(final, 15)
    assert ok.status == 200, f"the INVITE got {ok.start}\n{browser.report()}\n{phone.report()}"
    out.leg(ok).ack()
    browser.run("accept", ok.body.decode())
    relay = media_address(ok.body.decode())
    expect_audio(t, browser, phone, "after the answer")

    # Each successor must then find the rollover counter of Chromium's packets.
    if IS_QUICK:
        say(t, "SKIPPED: the wrap from Chromium, and most of the final wait")
    else:
        wrap_from_browser(t, browser, relay)
    wrap_to_browser(t, phone, relay)
    expect_audio(t, browser, phone, "after the wraps")

    first = kill_holder(t, relay)
    expect_audio(t, browser, phone, "after the first kill")
    t.cluster.start(first)
    t.cluster.wait_ready(first)
    expect_audio(t, browser, phone, "after the node's return")
    kill_holder(t, relay)
    expect_audio(t, browser, phone, "after the second kill")

    # A successor sends with a new SSRC, which has not wrapped yet.
    wrap_to_browser(t, phone, relay)
    time.sleep(HOLD_SECONDS)
    expect_audio(t, browser, phone, f"{HOLD_SECONDS:g} s later")
    t.check("failed" not in browser.eval("states"), browser.report())
