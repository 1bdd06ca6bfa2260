"""A phone consults a carrier's number and transfers a carrier's call to it. Neither carrier supports REFER or Replaces.
The owner of the first call is killed afterwards.

Expected: Both carriers get only a re-INVITE with the other's media, the phone is notified and released, and a BYE from
one carrier reaches the other.
"""
import re
from urllib.parse import quote

from sip import Registration, callee_leg, invite_as_user, sdp

SOURCE = "opensips #2068; freeswitch #2406 (Teams)"
RFC = "5589 7; 3725 10"
SEVERITY = 5


def run(t):
    t.start_cluster(route="c", a="", c="", nodes=3)
    a, b, c, account = t.ua("a"), t.ua("b"), t.ua("c"), t.user("b")
    Registration(b, account).send([b.own_contact()])
    out = a.invite(f"sip:{account[0]}@{account[1]}", body=sdp(port=41000))
    got = b.expect("INVITE")
    b.reply(got, 200, tag="x", body=sdp(port=42000))
    customer = out.leg(out.expect("200 INVITE"))
    customer.ack()
    b.expect("ACK")
    phone = callee_leg(b, got, "x")
    out = invite_as_user(b, account, f"sip:+49305550171@{account[1]}")
    got = c.expect("INVITE")
    c.reply(got, 200, tag="y", body=sdp(port=43000))
    consultation, expert = out.leg(out.expect("200 INVITE")), callee_leg(c, got, "y")
    consultation.ack()
    c.expect("ACK")

    tag = lambda header: re.search("tag=([^;>]+)$", header).group(1)
    name = f"{consultation.callid};to-tag={tag(consultation.remote)};from-tag={tag(consultation.local)}"
    phone.send("REFER", [f"Refer-To: <sip:+49305550171@{account[1]}?Replaces={quote(name, safe='')}>"])
    phone.expect("202 REFER")
    for peer, leg, theirs, own in ((c, expert, 41000, 43000), (a, customer, 43000, 41000)):
        offer = peer.expect("INVITE")
        t.check(offer.get("call-id") == leg.callid and f"audio {theirs} ".encode() in offer.body, f"no re-INVITE for port {theirs}")
        peer.reply(offer, 200, body=sdp(port=own))
        peer.expect("ACK")
    notify = None
    while not notify or not notify.get("subscription-state").startswith("terminated"):
        notify = b.expect("NOTIFY")
        b.reply(notify, 200)
    t.check(notify.body == b"SIP/2.0 200 OK\r\n", f"the phone is notified of {notify.body}")
    for _ in range(2):
        b.reply(b.expect("BYE"), 200)

    t.kill_owner(account[0])
    a.send_until(customer.make("BYE"), "200 BYE", 20)
    c.reply(c.expect("BYE", 20), 200)
