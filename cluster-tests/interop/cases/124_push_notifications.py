"""A mobile app registers with push notification parameters and is then suspended, which closes its connection.

Expected: The switch accepts the long Contact and announces push support in Feature-Caps, or rejects it with 555. A
call waits for the app to wake up.
"""
from sip import Registration, TcpEndpoint, final

SOURCE = "opensips #2556, #2873; siphon #451; flexisip #244, #6"
RFC = "8599 5.6.1, 5.6.2"
SEVERITY = 3


def run(t):
    t.start_cluster(a="")
    app, account = t.ua("b", TcpEndpoint), t.user("b")
    push = f"pn-provider=apns;pn-param=TEAM123456.example.phone.voip&remote;pn-prid={'5a' * 32}:voip&{'c3' * 32}:remote;pn-silent=1;pn-timeout=0"
    response = Registration(app, account).send([f'<sip:b@10.9.8.7:5060;transport=tcp;{push}>;+sip.instance="<urn:uuid:00000000-0000-4000-8000-000000000124>"'])
    t.check(response.status in (200, 555), f"the REGISTER gets {response.start}")
    app.close()
    received = t.ua("a").invite(f"sip:{account[0]}@{account[1]}").endpoint.poll(final, 5)
    t.check_feature(response.status == 555 or "sip.pns" in response.get("feature-caps", ""), f"no Feature-Caps in the 200; a call to the sleeping app gets {received and received.start}")
