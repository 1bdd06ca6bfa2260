"""Session timer headers with unusual syntax, and a refresh by UPDATE without SDP.

Expected: The headers are relayed, the 200 to the UPDATE has no SDP and the call stays up.
"""
SOURCE = "pjproject #954, doubango #90, drachtio-server #474, SIP.js #258"
RFC = "4028 7.4, 9; 3311 5.2"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    leg_a, leg_b = t.call(a, b, headers=["Supported: timer", "x: 1800"], b_headers=["Require: timer", "Session-Expires: 90 ; refresher = uas"])
    leg_b.send("UPDATE", ["Supported: timer", "Session-Expires: 90;refresher=uac"])
    refresh = a.expect("UPDATE")
    t.check(not refresh.body and refresh.has("session-expires"), "the refresh was changed")
    a.reply(refresh, 200, headers=["Session-Expires: 90;refresher=uac", "Require: timer"])
    ok = leg_b.expect("200 UPDATE")
    t.check(not ok.body and ok.has("session-expires"), "the response to the refresh was changed")
    t.hang_up(leg_a, leg_b)
