"""Display names that are empty, lack required quotes, or contain commas, brackets, UTF-8 or Latin-1.

Expected: Quoted names are relayed unchanged, except that Latin-1 may become UTF-8. Unquoted non-ASCII names do not
fail the call. An ambiguous name gets 400 and is never silently dropped.
"""
SOURCE = "asterisk #756, homer #846, sipml5 #291, doubango #333, JsSIP #13, ersip #26, sip-js #3"
RFC = "3261 25.1 (display-name), 7.3.1"
SEVERITY = 3


def run(t):
    a, b = t.ua("a"), t.ua("b")
    at = f"<sip:+49301115@{a.ip}>".encode()
    names = [b'"Beispiel, Ina"', b'"a <b@c>"', '"Jörg Größe"'.encode(), b'"J\xf6rg"', b'""', '"山田"'.encode(), b'"say \\"hi\\""', b"O'Neil & Co.",
             "Jörg Größe".encode()]
    for name in names:
        out = a.invite(t.uri(), frm=name + b" " + at)
        got = b.poll("INVITE", 1.5)
        if not t.check(got, f"From: {name.decode('latin-1')} <...>: {t.unconsumed()}"):
            continue
        relayed = got.get("from").encode("latin-1")
        plain = name.strip(b'"')
        t.check(plain in relayed or plain.decode("latin-1").encode() in relayed, f"{name!r} was relayed as {relayed!r}")
        b.reply(got, 486, tag="x")
        out.ack_failure(out.expect("486 INVITE"))
    out = a.invite(t.uri(), frm=b"Beispiel, Ina " + at)
    got = a.poll(lambda m: m.callid == out.callid and m.status != 100, 1.5) or b.poll("INVITE", 0.5)
    t.check(got, "no response to a display name with an unquoted comma")
    t.note(f"unquoted comma: {got and got.start}")
