"""Anonymous From with two P-Asserted-Identity headers, Privacy and Remote-Party-ID between trunks.

Expected: The switch accepts anonymous.invalid and relays all these headers, because the next carrier rejects calls
without them.
"""
SOURCE = "opensips #1386, cm.com knowledge center (anonymous calls), Avaya IP Office 'Anonymous SIP calls'"
RFC = "3325 9.1; 3323 4.1"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri(), frm='"Anonymous" <sip:anonymous@anonymous.invalid>', headers=[
        'P-Asserted-Identity: "Front Office" <sip:+49301113@pbx.example;user=phone>', "P-Asserted-Identity: <tel:+49301113>",
        "Privacy: id", 'Remote-Party-ID: <sip:+49301113@pbx.example>;party=calling;screen=yes;privacy=full'])
    got = b.expect("INVITE")
    t.check("anonymous@anonymous.invalid" in got.get("from"), f"From: {got.get('from')}")
    t.check(len(got.list("p-asserted-identity")) == 2, f"P-Asserted-Identity: {got.all('p-asserted-identity')}")
    t.check(got.get("privacy") == "id" and got.has("remote-party-id"), "Privacy or Remote-Party-ID is missing")
    b.reply(got, 486, tag="x")
    out.expect("486 INVITE")
