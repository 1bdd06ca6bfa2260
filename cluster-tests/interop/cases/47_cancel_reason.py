"""A CANCEL has the reason "Call completed elsewhere", so that phones do not show a missed call.

Expected: The Reason headers are relayed with the CANCEL.
"""
SOURCE = "asterisk #116, sems #164, drachtio-srf #215, Browser-Phone #405"
RFC = "3326 2 (a relayed CANCEL copies the Reason)"
SEVERITY = 2


def run(t):
    a, b = t.ua("a"), t.ua("b")
    out = a.invite(t.uri())
    got = b.expect("INVITE")
    b.reply(got, 180, tag="x")
    out.expect(180)
    out.cancel(['Reason: SIP;cause=200;text="Call completed elsewhere"', "Reason: Q.850;cause=26"])
    cancel = b.expect("CANCEL")
    t.check(len(cancel.list("reason")) == 2, f"Reason in the CANCEL: {cancel.all('reason')}")
    b.reply(cancel, 200, tag="x")
    b.reply(got, 487, tag="x")
    out.expect("487 INVITE")
