"""baresip calls a user who is registered from Chromium, and the node that relays the call is killed.

Expected: The switch offers ICE and DTLS to the browser. Each receives the other's tone before and after the kill.
"""
from audio import ANY_ORIGIN, Chromium, PageSocket, TonePhone, expect_audio, kill_holder, media_address
from sip import Registration

SOURCE = "Holdline issue 42"
RFC = "5763 5; 7118; 8445 2.5"
SEVERITY = 5


def run(t):
    user, domain, password = t.user("a")
    phone = TonePhone(t, "a", 600, f';outbound="sip:{t.node}";auth_pass={password}', f"{user}@{domain}")
    browser = Chromium(t)
    t.start_cluster(nodes=3, node=ANY_ORIGIN)
    page = PageSocket(t, browser)
    assert Registration(page, t.user("b")).send([page.own_contact()]).status == 200, "the browser cannot register"
    phone.do("dial", "sip:%s@%s" % t.user("b")[:2])
    invite = page.expect("INVITE", 15)
    page.reply(invite, 200, tag="page", body=browser.run("describe", invite.body.decode()))
    page.expect("ACK")
    expect_audio(t, browser, phone, "after the answer")
    kill_holder(t, media_address(invite.body.decode()))
    expect_audio(t, browser, phone, "after the kill")
