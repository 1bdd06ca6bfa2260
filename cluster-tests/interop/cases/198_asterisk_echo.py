"""A baresip that requires SRTP, and then Chromium, call Echo() on a registered Asterisk, which takes only plain RTP.

Expected: Each receives its own tone back, encrypted, and no longer once Asterisk is paused.
"""
import signal

from asterisk import connect
from audio import ANY_ORIGIN, Chromium, PageSocket, TonePhone, expect_audio
from rtp import RELAY
from sip import final, invite_as_user
from stacks import wait

SOURCE = "Asterisk 16, which rejects RTP/SAVP by default"
RFC = "3711; 4568; 5764"
SEVERITY = 5
NUMBER = "+4969555100"


def expect_echo(t, pbx, phone):
    expect_audio(t, phone, phone, f"between {phone.name} and Asterisk")
    pbx.process.send_signal(signal.SIGSTOP)
    try:
        t.check(wait(lambda: not phone.hears(phone.hertz), 10), f"the tone of {phone.name} returns without Asterisk")
    finally:
        pbx.process.send_signal(signal.SIGCONT)


def run(t):
    phone = TonePhone(t, "a", 600, ";mediaenc=srtp-mand")
    t.start_cluster(a=phone.trunk + RELAY, node=ANY_ORIGIN)
    pbx = connect(t, {NUMBER: ["Answer()", "Echo()"]})

    phone.do("dial", t.uri(NUMBER))
    expect_echo(t, pbx, phone)
    t.check("RTP/SAVP" in phone.sdp(False) and "a=crypto" in phone.sdp(False), f"baresip was not answered with SRTP:\n{phone.sdp(False)}")
    phone.do("hang up")

    browser = Chromium(t)
    out = invite_as_user(PageSocket(t, browser), t.user("a"), t.uri(NUMBER), body=browser.run("describe"))
    ok = out.expect(final, 15)
    assert ok.status == 200, f"Chromium's INVITE got {ok.start}\n{browser.report()}"
    out.leg(ok).ack()
    browser.run("accept", ok.body.decode())
    expect_echo(t, pbx, browser)
