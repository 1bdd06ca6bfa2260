"""A PBX with a dynamic address is a digest-authenticated trunk, uses our domain in From and sends OPTIONS pings.

Expected: The switch identifies it by its credentials regardless of From, and responds to OPTIONS with 200 or a
challenge.
"""
from sip import final, invite_as_user, of_call

SOURCE = "ivozprovider #759 (fromdomain), diago #114, mikopbx #365"
RFC = "3261 22.3, 11.2; SIPconnect 2.0"
SEVERITY = 4


def run(t):
    t.start_cluster(b="", c='sources = []\nauth = ["digest"]\npeer_credentials = { username = "acme-pbx", password = "pbx-secret-135", realm = "ph.example" }')
    pbx, b, account = t.ua("d"), t.ua("b"), ("acme-pbx", "ph.example", "pbx-secret-135")
    for host in (pbx.ip, "ph.example"):
        out = invite_as_user(pbx, account, "sip:+49305550135@ph.example", frm=f"<sip:+49405550135@{host}>")
        got = b.poll("INVITE", 2)
        if t.check(got, f"with From at {host} and the right password: " + ("" if got else out.expect(lambda m: final(m) and m.cseq[0] == 2).start)):
            b.reply(got, 180, tag="x")
    response = pbx.expect(of_call(pbx.request("OPTIONS", "sip:ph.example", "sip:acme-pbx@ph.example"), final))
    t.check(response.status in (200, 401, 407), f"the PBX's OPTIONS gets {response.start}")
