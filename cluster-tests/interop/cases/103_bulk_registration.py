"""A PBX with a dynamic address registers once for a number range, then receives and places calls with numbers in it.

Expected: The bulk Contact is accepted, calls have the dialed number in the Request-URI, and the PBX may use any
number of its range as caller ID.
"""
from sip import Invite, Registration, credentials, final

SOURCE = "ASTPP #339, ivozprovider #759, baresip-studio #654 (Telnyx puts the number into the Request-URI), dsiprouter #167"
RFC = "6140 5.2, 6; SIPconnect 2.0 (registration mode)"
SEVERITY = 5


def run(t):
    t.start_cluster(a="", config='[[route]]\nprefix = "+4930555"\nuser = "b103@ph.example"')
    a, pbx, account = t.ua("a"), t.ua("b"), t.user("b")
    bulk = Registration(pbx, account).send([f"<sip:{pbx.ip}:5060;bnc>"], ["Require: gin", "Proxy-Require: gin", "Supported: path"])
    if not t.check_feature(bulk.status == 200, f"REGISTER with Require: gin gets {bulk.start}"):
        Registration(pbx, account).send([pbx.own_contact()])
    a.invite(f"sip:+49305550117@{account[1]}")
    got = pbx.poll("INVITE", 2)
    t.check_feature(got and got.uri.startswith("sip:+49305550117@"), f"a call for a number in the range reaches the PBX as: {got and got.uri}")
    uri, frm = f"sip:+33155550100@{account[1]}", f"<sip:+49305550118@{account[1]}>"
    first = pbx.invite(uri, frm=frm)
    challenge = first.expect(407)
    first.ack_failure(challenge)
    out = Invite(pbx, uri, frm=frm, callid=first.callid, tag=first.tag, cseq=2, headers=["Proxy-Authorization: " + credentials(challenge, account, "INVITE", uri)])
    if not a.poll("INVITE", 2):
        t.check_feature(False, f"the PBX's call with a number from its range in From gets {out.expect(final).start}")
