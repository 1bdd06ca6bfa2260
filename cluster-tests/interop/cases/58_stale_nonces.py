"""A carrier's nonces expire within seconds, so it also challenges a re-INVITE and the BYE.

Expected: The switch retries each request with the new nonce, and the hold succeeds.
"""
from sip import sdp

SOURCE = "sipgo #329, sipsorcery #479, SIP.js #774, opensips #1969"
RFC = "3261 22.2, 22.3; 7616 3.3 (stale)"
SEVERITY = 4
TRUNKS = {"b": 'credentials = { username = "acme", password = "carrier-secret-58" }'}


def run(t):
    a, b = t.ua("a"), t.ua("b")
    challenge = lambda nonce, extra="": [f'WWW-Authenticate: Digest realm="carrier", nonce="{nonce}", algorithm=MD5, qop="auth"{extra}']
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 401, tag="q", headers=challenge("one"))
    b.expect("ACK")
    got = b.expect("INVITE")
    t.check('nonce="one"' in got.get("authorization", ""), f"Authorization: {got.get('authorization')}")
    b.reply(got, 200, tag="x", body=sdp())
    ok = out.expect("200 INVITE")
    leg = out.leg(ok)
    leg.ack()
    t.check(b.expect("ACK").cseq[0] == got.cseq[0], "the ACK does not have the CSeq of the authenticated INVITE")
    leg.send("INVITE", body=sdp(direction="sendonly"))
    hold = b.expect("INVITE")
    t.check(hold.cseq[0] > got.cseq[0], "the re-INVITE's CSeq is not higher than the INVITE's")
    b.reply(hold, 401, headers=challenge("two", ", stale=true"))
    b.expect("ACK")
    again = b.poll("INVITE", 2)
    t.check(again, "the re-INVITE was not retried with the new nonce")
    if again:
        b.reply(again, 200, body=sdp(direction="recvonly"))
    response = leg.expect(lambda m: m.cseq == (2, "INVITE") and m.status >= 200)
    t.check(response.status == 200, f"the re-INVITE gets {response.start}")
    leg.ack()
    leg.bye()
    bye = b.expect("BYE")
    b.reply(bye, 401, headers=challenge("three", ", stale=true"))
    bye = b.poll("BYE", 2)
    t.check(bye and 'nonce="three"' in bye.get("authorization", ""), "the BYE was not retried with the new nonce")
    if bye:
        b.reply(bye, 200)
    leg.expect("200 BYE")
