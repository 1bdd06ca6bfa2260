"""A carrier accepts and delivers calls only for a registered account.

Expected: The cluster registers once with the trunk's credentials and refreshes in time. Calls come from the
registered address.
"""
SOURCE = "livekit/sip #524, #774; dsiprouter #9; rustpbx #132; jambonz-feature-server #43 (REGISTER and INVITE must come from one address)"
RFC = "3261 10.2, 22.2; SIPconnect 2.0 (registration mode)"
SEVERITY = 5


def run(t):
    b = t.ua("b")
    t.start_cluster(a="", b='credentials = { username = "acme", password = "carrier-secret-101" }\nregister = true')
    first = b.poll("REGISTER", 5)
    if not t.check_feature(first, "no REGISTER reaches the carrier within 5 s"):
        return
    b.reply(first, 401, tag="r", headers=['WWW-Authenticate: Digest realm="carrier", nonce="n1", algorithm=MD5, qop="auth"'])
    second = b.expect("REGISTER")
    t.check('username="acme"' in second.get("authorization", ""), f"Authorization: {second.get('authorization')}")
    b.reply(second, 200, tag="r", headers=[f"Contact: <{second.contact()}>;expires=10"])
    renewed = b.expect("REGISTER", 10)
    t.check(renewed.callid == second.callid and renewed.cseq[0] > second.cseq[0], "the refresh does not use the same Call-ID with a higher CSeq")
    t.ua("a").invite(t.uri("+49305550101"))
    t.check(b.expect("INVITE").src[0] == renewed.src[0], "the INVITE and the REGISTER have different source addresses")
