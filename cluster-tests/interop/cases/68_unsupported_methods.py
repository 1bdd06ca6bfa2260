"""A phone sends SUBSCRIBE for message waiting, PUBLISH for presence, and MESSAGE.

Expected: Each immediately gets a final response (a challenge, or 405 with Allow), so that the phone stops retransmitting.
"""
from sip import Registration, build_message

SOURCE = "freeswitch #1720 (dialog-info), android-rcs #72; default behavior of phones"
RFC = "3261 8.2.1; 6665 4.2.1.1"
SEVERITY = 1
NO_TRUNK = "bc"


def run(t):
    b = t.ua("b")
    account = t.user("b")
    Registration(b, account).send([b.own_contact()])
    for n, (method, extra) in enumerate((("SUBSCRIBE", ["Event: message-summary", "Expires: 3600"]), ("PUBLISH", ["Event: presence"]), ("MESSAGE", [])), 1):
        b.send(build_message([f"{method} sip:{account[0]}@{account[1]} SIP/2.0", f"Via: {b.via()}", "Max-Forwards: 70", f"From: <sip:{account[0]}@{account[1]}>;tag=m{n}",
                       f"To: <sip:{account[0]}@{account[1]}>", f"Call-ID: m{n}@{b.ip}", f"CSeq: 1 {method}", f"Contact: {b.own_contact()}"], extra, b"", None))
        response = b.expect(lambda m: m.cseq[1] == method, 2)
        t.note(f"{method}: {response.start}, Allow {response.get('allow')}")
        t.check(response.status >= 200 and response.status != 403, f"{method}: {response.start}")
