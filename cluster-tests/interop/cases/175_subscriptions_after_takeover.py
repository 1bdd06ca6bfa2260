"""A phone watches a colleague and subscribes to its mailbox. The colleague's call runs through another node. The node with
the subscriptions is killed during the call.

Expected: The lamp shows early, confirmed and terminated with increasing CSeq numbers and versions. Refreshes, the voicemail
server's NOTIFY and a MESSAGE get through after the takeover, and the subscriptions are listed.
"""
import json
import re

from sip import Leg, Registration, callee_leg, final, of_call, request_as_user, sdp

SOURCE = "kamailio presence_dialoginfo: lamps that stay lit after a failover"
RFC = "4235 4.1; 6665 4.1.2.2; 3842 3"
SEVERITY = 3
SUMMARY = "application/simple-message-summary"


def subscribe(phone, account, uri, event, meanwhile=lambda: None):
    """Returns the phone's end of the subscription, and the result of `meanwhile`."""
    callid = request_as_user(phone, account, "SUBSCRIBE", uri, [f"Event: {event}", "Expires: 600"])
    result = meanwhile()
    ok = phone.expect(of_call(callid, final))
    assert ok.status == 200, f"SUBSCRIBE to {event}: {ok.start}"
    return Leg(phone, callid, ok.get("from"), ok.get("to"), ok.contact(), [], ok.cseq[0], phone.own_contact()), result


def run(t):
    t.start_cluster(a="voicemail = true", nodes=3)
    server, phone, colleague = t.ua("a"), t.ua("b"), t.ua("c")
    me, other = t.user("b"), t.user("c")
    Registration(phone, me).send([phone.own_contact()])
    Registration(colleague, other).send([colleague.own_contact()])
    numbers = []

    def expect_lamp(leg, state):
        for _ in range(3):
            notify = phone.expect(of_call(leg.callid, "NOTIFY"), 10)
            phone.reply(notify, 200)
            text = notify.raw.decode()
            numbers.append((notify.cseq[0], int(re.search(r'dialog-info [^>]*version="(\d+)"', text)[1])))
            # A successor may repeat the previous state.
            if re.findall(r"<state>(\w+)", text) == state:
                return notify
        raise AssertionError(f"the lamp does not show {state}")

    def accept():
        got = server.expect("SUBSCRIBE")
        server.reply(got, 200, tag="vm", headers=["Expires: 600"])
        return got

    lamp, _ = subscribe(phone, me, f"sip:{other[0]}@{other[1]}", "dialog")
    expect_lamp(lamp, [])
    mailbox, got = subscribe(phone, me, f"sip:{me[0]}@{me[1]}", "message-summary", accept)
    notifier = callee_leg(server, got, "vm")

    caller = t.ua("a", port=5062, node=(f"{t.network}.12", 5060))
    out = caller.invite(f"sip:{other[0]}@{other[1]}", body=sdp())
    ringing = colleague.expect("INVITE")
    expect_lamp(lamp, ["early"])
    colleague.reply(ringing, 200, tag="c", body=sdp())
    call = out.leg(out.expect("200 INVITE"))
    call.ack()
    expect_lamp(lamp, ["confirmed"])
    listed = t.cluster.command(11, "subscription", "list").stdout
    t.check("confirmed" in listed and "message-summary" in listed, f"the subscriptions are not listed: {listed}")
    t.note(listed)

    t.cluster.kill(11)
    caller.send_until(call.make("BYE"), "200 BYE")
    expect_lamp(lamp, ["terminated"])
    server.send(notifier.make("NOTIFY", ["Event: message-summary", "Subscription-State: active"], "Messages-Waiting: yes\r\n", SUMMARY))
    phone.reply(phone.expect(of_call(mailbox.callid, "NOTIFY")), 200)
    server.expect("200 NOTIFY")
    mailbox.send("SUBSCRIBE", ["Event: message-summary", "Expires: 600"])
    accept()
    phone.expect(of_call(mailbox.callid, "200 SUBSCRIBE"))
    sent = request_as_user(phone, me, "MESSAGE", f"sip:{other[0]}@{other[1]}", body="hello", ctype="text/plain")
    colleague.reply(colleague.expect("MESSAGE"), 200, tag="m", contact=None)
    phone.expect(of_call(sent, "200 MESSAGE"))
    lamp.send("SUBSCRIBE", ["Event: dialog", "Expires: 0"])
    t.check(expect_lamp(lamp, []).get("subscription-state").startswith("terminated"), "the last NOTIFY is not final")

    t.check(all(a[0] < b[0] and a[1] < b[1] for a, b in zip(numbers, numbers[1:])), f"CSeq and version: {numbers}")
    left = json.loads(t.cluster.get(12, f"/v1/subscriptions?user={me[0]}@{me[1]}"))["items"]
    t.check([it["event"] for it in left] == ["message-summary"], f"the API lists {left}")
