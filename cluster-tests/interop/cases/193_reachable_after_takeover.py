"""A phone behind NAT and a sleeping mobile app are registered at a node, which dies while a call waits for the app.

Expected: The phone's keepalives continue from the same address. The webhook gets a signed notification, the app
registers at another node and gets the call without its push parameters. It is later told to refresh its binding.
"""
import base64
import hashlib
import hmac
import http.server
import json
import threading

import sip
import stacks

SOURCE = "opensips #2556, #2873; kamailio #3346"
RFC = "8599 5.5, 5.6.2; 4787 4.3"
SEVERITY = 4

KEY = b"0123456789abcdef01234567"
PUSH = "pn-provider=fcm;pn-param=project;pn-prid=token-193"


class Webhook(http.server.ThreadingHTTPServer):
    """Collects the notifications that have a valid signature."""
    name, inbox = "webhook", []

    def __init__(self, t):
        received = self.received = []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["content-length"]))
                signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
                if self.headers["webhook-signature"] == "v1," + base64.b64encode(hmac.digest(KEY, signed, hashlib.sha256)).decode():
                    received.append({"id": self.headers["webhook-id"], **json.loads(body)})
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_):
                pass

        super().__init__((t.ips["d"], 8080), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        t.endpoints.append(self)

    def of(self, kind):
        return [it for it in self.received if it["type"] == kind]

    def read(self, timeout):
        return False

    def close(self):
        self.shutdown()
        self.server_close()


def run(t):
    webhook = Webhook(t)
    config = f'[push]\nurl = "http://$d:8080/push"\nsecret = "{base64.b64encode(KEY).decode()}"\nwait_ms = 30000\n\n'
    t.start_cluster(config + "[registrar]\nnat_keepalive_interval_s = 2\nmin_expires_s = 10\n", nodes=3, a="")
    phone, app, account = t.ua("c"), t.ua("b", sip.TcpEndpoint), t.user("b")
    sip.Registration(phone, t.user("c")).send(["<sip:c@192.168.1.23:5060>"])
    response = sip.Registration(app, account).send([f"<sip:b@10.0.0.1;transport=tcp;{PUSH}>"])
    t.check(response.get("feature-caps") == '*;+sip.pns="fcm"', f"Feature-Caps: {response.get('feature-caps')}")
    t.endpoints.remove(app)
    app.close()
    phone.reply(phone.expect("OPTIONS"), 200, tag="p")

    invite = t.ua("a").invite(f"sip:{account[0]}@{account[1]}")
    assert stacks.wait(lambda: webhook.of("push.call"), 5), "no notification for the call"
    t.kill_owner(account[0])
    t.check(t.killed == 11, "the call's owner does not hold the phone's address")
    assert stacks.wait(lambda: len(webhook.of("push.call")) == 2, 15), "the successor does not repeat the notification"
    first, second = webhook.of("push.call")
    t.note(json.dumps(first))
    t.check(first == second and first["data"]["prid"] == "token-193", f"{first} and {second}")

    app = t.ua("b", sip.TcpEndpoint, node=(f"{t.network}.13", 5060))
    sip.Registration(app, account).send([f"<sip:b@10.0.0.2;transport=tcp;{PUSH}>"], ["Expires: 16"])
    got = app.expect("INVITE")
    t.check(got.callid == first["data"]["call_id"] and "pn-" not in got.start, got.start)
    app.reply(got, 200, tag="b", body=sip.sdp(), contact=f"<sip:b@10.0.0.2;transport=tcp;{PUSH}>")
    ok = invite.expect("200 INVITE")
    t.check("pn-" not in str(ok.headers), "the caller sees the push parameters")
    invite.leg(ok).ack()

    while phone.poll("OPTIONS", 0.1):
        pass
    t.check(phone.expect("OPTIONS").src == (t.node, 5060), "the keepalive comes from another address")
    t.check(stacks.wait(lambda: webhook.of("push.refresh"), 10), "no notification before the binding expires")
