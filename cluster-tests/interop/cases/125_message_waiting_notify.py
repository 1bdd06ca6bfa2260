"""A voicemail server on a trunk sends a message-waiting NOTIFY to a registered phone.

Expected: The NOTIFY is relayed to the user's devices, and their response is relayed back.
"""
from sip import Registration, final, of_call

SOURCE = "ivozprovider #902, #14, #536; Browser-Phone #242; pjproject #982"
RFC = "3842 3; 6665 4.2.2 (sent without a subscription, as is common)"
SEVERITY = 4


def run(t):
    t.start_cluster(a="trusted = true")
    a, b, account = t.ua("a"), t.ua("b"), t.user("b")
    Registration(b, account).send([b.own_contact()])
    sent = a.request("NOTIFY", f"sip:{account[0]}@{account[1]}", f"sip:voicemail@{a.ip}", ["Event: message-summary", "Subscription-State: active"],
                     "Messages-Waiting: yes\r\nVoice-Message: 2/0\r\n", "application/simple-message-summary")
    got = b.poll("NOTIFY", 2)
    if got:
        b.reply(got, 200, tag="n")
    response = a.expect(of_call(sent, final))
    t.check_feature(got and response.status == 200, f"the NOTIFY was not delivered; the server gets {response.start}")
