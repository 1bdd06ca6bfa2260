"""Asterisk as a PBX that registers, and as a server of a farm. `.ci/asterisk` unpacks it, and it runs from there on its own libraries."""
import glob
import os
import time
from pathlib import Path

from rtp import target
from stacks import HERE, Program, wait

ROOTS = os.path.abspath(os.path.join(os.environ.get("CARGO_TARGET_DIR", f"{HERE}/../../../target"), "asterisk"))
# The numbers of the PBX, as a pattern of the number table.
NUMBERS = "+49695551XX"
# An outside caller, and a number that is routed to a carrier.
CALLER, MOBILE = "+33155550199", "+491515550123"


class Asterisk(Program):
    """Registers as the user of peer b, with the settings of docs/how-to/connect-a-pbx.md and otherwise its defaults.

    `dialplan` maps each of its numbers to a list of applications. The switch is the endpoint `holdline`.
    """
    suite = "bullseye"

    def __init__(self, t, dialplan, peer="b"):
        self.root = f"{ROOTS}/{self.suite}"
        assert os.path.exists(f"{self.root}/usr/sbin/asterisk"), f"Asterisk is not in {self.root}: run .ci/asterisk {self.suite}"
        self.host, self.node, self.account, self.dialplan = t.ips[peer], t.node, t.user(peer), dialplan
        super().__init__(t, f"asterisk-{peer}", 5060, "udp")
        assert wait(lambda: self.has_logged("Asterisk Ready"), 60), f"Asterisk does not start: see {os.path.basename(self.log)}"

    def write_peers(self):
        user, domain, password = self.account
        # No name server knows the domain, so the node is named as a proxy. The endpoint names its transport so that
        # RTP has the same source address as SIP, which it would not on loopback.
        proxy = f"outbound_proxy = sip:{self.node}\\;lr"
        self.write("pjsip.conf", f"""[global]
type = global
debug = yes

[udp]
type = transport
bind = {self.host}:{self.port}

[holdline]
type = auth
username = {user}
password = {password}

[holdline]
type = registration
server_uri = sip:{domain}
client_uri = sip:{user}@{domain}
outbound_auth = holdline
line = yes
endpoint = holdline
{proxy}

[holdline]
type = aor
contact = sip:{domain}

[holdline]
type = endpoint
transport = udp
context = incoming
allow = alaw,ulaw
aors = holdline
outbound_auth = holdline
{proxy}

[holdline]
type = identify
endpoint = holdline
match = {self.node}
""")

    def launch(self):
        self.write_peers()
        steps = (f"exten => {number},{priority},{application}\n"
                 for number, applications in self.dialplan.items() for priority, application in enumerate(applications, 1))
        self.write("extensions.conf", "[incoming]\n" + "".join(steps))
        self.write("modules.conf", "[modules]\nautoload = yes\n")
        self.write("logger.conf", "[logfiles]\nconsole = error,warning,notice,verbose\n")
        # The paths are relative because that of its control socket must be short.
        own = "".join(f"ast{name}dir = .\n" for name in ("etc", "varlib", "db", "key", "spool", "run", "log"))
        root = self.root
        [modules] = glob.glob(f"{root}/usr/lib/asterisk/modules") + glob.glob(f"{root}/usr/lib/*/asterisk/modules")
        self.write("asterisk.conf", f"[directories]\n{own}astmoddir = {modules}\nastdatadir = {root}/usr/share/asterisk\n")
        directories = [*glob.glob(f"{root}/lib/*-linux-*"), *glob.glob(f"{root}/usr/lib/*-linux-*"), f"{root}/usr/lib"]
        loader = next(path for directory in directories for path in glob.glob(f"{directory}/ld-linux*"))
        return self.spawn(loader, "--library-path", ":".join(directories), f"{root}/usr/sbin/asterisk", "-fnvvv", "-C", f"{self.directory}/asterisk.conf")

    def has_logged(self, text):
        return text in Path(self.log).read_text(errors="replace")


class Server(Asterisk):
    """Asterisk 22 with the settings of docs/how-to/front-a-server-farm.md."""
    suite = "sid"

    def write_peers(self):
        self.write("pjsip.conf", f"""[udp]
type = transport
bind = {self.host}:{self.port}

[holdline]
type = endpoint
transport = udp
context = incoming
allow = alaw,ulaw

[holdline]
type = identify
endpoint = holdline
match = {self.node}/24
""")


def connect(t, dialplan):
    """Gives the PBX its numbers, starts it, and waits until it has registered."""
    host, aor = t.cluster.hosts[0], "%s@%s" % t.user("b")[:2]
    t.cluster.command(host, "number", "add", NUMBERS, f"pbx:{aor}").check_returncode()
    pbx = Asterisk(t, dialplan)
    # Asterisk waits up to 10 s before its first REGISTER.
    assert wait(lambda: f'"{aor}"' in t.cluster.get(host, "/v1/registrations"), 30), f"Asterisk does not register: see {os.path.basename(pbx.log)}"
    return pbx


def dial(t, carrier, stream, number):
    """Calls a number of the PBX from CALLER, and returns the transaction."""
    return carrier.invite(t.uri(number), body=stream.sdp(), frm=f"<sip:{CALLER}@{carrier.ip}>")


def accept_reinvites(*parties):
    """Lets each party, an endpoint and its stream, accept and follow re-INVITEs until none has arrived for a second."""
    quiet_since = time.time()
    while time.time() < quiet_since + 1:
        for endpoint, stream in parties:
            if change := endpoint.poll("INVITE", 0.05):
                endpoint.reply(change, 200, body=stream.sdp())
                stream.to, quiet_since = target(change if change.body else endpoint.expect(is_answer)), time.time()


def is_answer(message):
    return message.method == "ACK" and message.body
