"""baresip and Linphone register and write to each other. baresip also subscribes to its mailbox.

Expected: Each receives the other's text, and baresip shows the voicemail server's message summary.
"""
import json
import re
import time
from pathlib import Path

from sip import callee_leg
from stacks import Baresip, Linphone, wait

SOURCE = "default behavior of the clients"
RFC = "3428; 3842"
SEVERITY = 3
PASSWORD = "pass-word-176"


def run(t):
    # Without DNS, only an address can be both the domain and the server.
    t.start_cluster(config='[[domain]]\nname = "$ip"\n', a="voicemail = true")
    host, server = t.cluster.hosts[0], t.ua("a")
    users = Path(t.directory, "clients.csv")
    users.write_text("".join(f"{name}@{t.node},{PASSWORD}\n" for name in ("bare", "lin")))
    result = t.cluster.command(host, "user", "import", "--yes", str(users))
    assert result.returncode == 0, result.stderr

    class Bare(Baresip):
        COMMANDS = {"write": "message", "register": "uanew"}

        def write(self, name, text):
            if name == "accounts":
                text = ""
                super().write("contacts", f"<sip:lin@{t.node}>\n")
            super().write(name, text + ("module_app contact.so\nmodule_app mwi.so\n" if name == "config" else ""))

    class Lin(Linphone):
        COMMANDS = {"write": "chat", "register": "register"}

    bare, lin = Bare(t, "baresip", 17600, "udp"), Lin(t, "linphone", 17604, "udp")
    has_logged = lambda pattern: re.search(pattern, Path(bare.log).read_text(errors="replace"), re.S)
    assert wait(lambda: has_logged("baresip is ready") and bare.is_listening(), 10), "baresip does not start"
    # baresip 1.0 subscribes in an endless loop if it registers before the 1 ms startup timer of its mwi module fires.
    # The timer logs nothing, but it is running by now, and once it is due it fires before any response is read.
    time.sleep(0.002)
    bare.do("register", f"<sip:bare@{t.node}>;auth_pass={PASSWORD}")
    lin.do("register", f"sip:lin@{t.node} sip:{t.node} {PASSWORD}")
    subscribe = server.expect("SUBSCRIBE", 20)
    server.reply(subscribe, 200, tag="vm", headers=["Expires: 600"])
    notify = callee_leg(server, subscribe, "vm").make(
        "NOTIFY", ["Event: message-summary", "Subscription-State: active;expires=600", f"Contact: {server.own_contact()}"],
        "Messages-Waiting: yes\r\nVoice-Message: 2/7\r\n", "application/simple-message-summary")
    server.send_until(notify, "200 NOTIFY")
    t.check(wait(lambda: has_logged(r"MWI for \S+ -+\s+Messages-Waiting: yes"), 5), "baresip shows no message summary")

    assert wait(lambda: len(json.loads(t.cluster.get(host, "/v1/registrations"))["items"]) == 2, 20), "a client does not register"
    bare.do("write", "text from baresip")
    t.check(wait(lambda: "text from baresip" in lin.output(), 10), "Linphone shows no message")
    lin.do("write", f"sip:bare@{t.node} text from Linphone")
    t.check(wait(lambda: has_logged(r"text from Linphone.*200 OK.*CSeq: 1 MESSAGE"), 10), "baresip accepts no message")
