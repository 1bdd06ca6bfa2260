"""Real SIP stacks as processes, and the scenario in which their site is lost.

All of them listen on 127.0.0.1, because that is the source address of their TCP connections. Each has its own port.
"""
import glob
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

HERE = os.path.dirname(os.path.abspath(__file__))
HOST = "127.0.0.1"
SITE = 11
# The switch has 8 s to move a call. The rest allows for a busy machine.
MOVE_SECONDS = 10


def wait(condition, seconds):
    """Returns whether `condition()` becomes true in time."""
    deadline = time.time() + seconds
    while not condition():
        if time.time() > deadline:
            return False
        time.sleep(0.1)
    return True


class Program:
    """A process with its own directory. The runner closes it like any other peer."""
    host = HOST

    def __init__(self, t, name, port, transport):
        self.name, self.port, self.transport, self.inbox = name, port, transport, []
        self.directory = f"{t.directory}/{name}-{port}"
        # The runner saves the files whose names start with "node-".
        self.log = f"{t.directory}/node-{name}-{port}.log"
        os.makedirs(self.directory)
        self.process = self.launch()
        t.endpoints.append(self)

    def spawn(self, *command):
        with open(self.log, "ab") as log:
            return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=self.directory,
                                    env={**os.environ, "HOME": self.directory})

    def write(self, name, text):
        with open(f"{self.directory}/{name}", "w") as file:
            file.write(text)

    def is_listening(self):
        with socket.socket() as probe:
            return probe.connect_ex((self.host, self.port)) == 0

    def read(self, timeout):
        return False

    def close(self):
        self.process.terminate()
        try:
            self.process.wait(2)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


class Phone(Program):
    """A phone for one call at a time. `EVENTS` maps "incoming", "connected" and "ended" to patterns in its output."""
    COMMANDS = {"dial": "call", "answer": "answer", "hang up": "terminate"}

    def do(self, action, argument=""):
        self.process.stdin.write(f"{self.COMMANDS[action]} {argument}\n".encode())
        self.process.stdin.flush()

    def output(self):
        return Path(self.log).read_text(errors="replace")

    def saw(self, event):
        """Returns how often an event has occurred."""
        return len(re.findall(self.EVENTS[event], self.output()))

    def is_in_call(self):
        return self.saw("ended") < max(1, self.saw("incoming"))

    def contacts(self):
        """Returns the IP addresses in the Contact headers of its SIP trace."""
        text = "".join(Path(path).read_text(errors="replace") for path in glob.glob(self.log + "*"))
        return set(re.findall(r"(?m)^Contact:.*[:@](127\.[\d.]+)", text))


class Baresip(Phone):
    COMMANDS = {"dial": "dial", "answer": "accept", "hang up": "hangup"}
    EVENTS = {"incoming": "CALL_INCOMING", "connected": "CALL_ESTABLISHED", "ended": "CALL_CLOSED"}

    def account(self):
        return f"<sip:{self.port}@{self.host};transport={self.transport}>;regint=0;audio_codecs=PCMA"

    def audio_source(self):
        return "aubridge,sink"

    def launch(self):
        self.control, self.events = None, ""
        self.write("accounts", self.account() + "\n")
        self.write("config", f"""sip_listen {self.host}:{self.port}
net_interface {self.host}
module_path /usr/lib/baresip/modules
module g711.so
module aubridge.so
module aufile.so
module_tmp account.so
module_app menu.so
module_app ctrl_tcp.so
ctrl_tcp_listen {self.host}:{self.port + 2}
audio_source {self.audio_source()}
audio_player aubridge,sink
audio_alert aubridge,alert
""")
        return self.spawn("stdbuf", "-oL", "baresip", "-s", "-f", self.directory)

    def is_listening(self):
        try:
            self.control = socket.create_connection((self.host, self.port + 2))
        except OSError:
            return False
        self.control.setblocking(False)
        return True

    def do(self, action, argument=""):
        text = json.dumps({"command": self.COMMANDS[action], "params": argument})
        self.control.sendall(f"{len(text)}:{text},".encode())

    def output(self):
        try:
            self.events += self.control.recv(65535).decode()
        except BlockingIOError:
            pass
        return self.events


class Linphone(Phone):
    EVENTS = {"incoming": "Receiving new incoming call", "connected": r"Call \d+ with .* connected", "ended": r"Call \d+ with .* (ended|error)"}

    def launch(self):
        os.makedirs(f"{self.directory}/.local/share/linphone")
        self.write("linphonerc", f"""[sip]
auto_net_state_mon=0
register_only_when_network_is_up=0
sip_port={self.port}
sip_tcp_port={self.port}
sip_tls_port=0
bind_address={self.host}
use_ipv6=0
guess_hostname=0
contact=sip:{self.port}@{self.host}
inc_timeout=120
[rtp]
audio_rtp_port=-1
[sound]
echocancellation=0
""")
        process = self.spawn("linphonec", "-c", "linphonerc", "-d", "4", "-l", self.log + ".trace")
        process.stdin.write(b"soundcard use files\n" + b"".join(b"codec disable %d\n" % index for index in range(3)))
        return process


class Pjsip(Phone):
    EVENTS = {"incoming": "EVENT incoming", "connected": "EVENT CONFIRMED", "ended": "EVENT DISCONN"}

    def launch(self):
        """PJSUA_PYTHON names an interpreter that has the module pjsua2."""
        return self.spawn(os.environ.get("PJSUA_PYTHON", sys.executable), "-u", f"{HERE}/pjsua.py", str(self.port),
                          self.transport)


class Kamailio(Program):
    """A record-routing proxy that sends new calls to `next_hop`."""

    def __init__(self, t, port, transport, next_hop):
        self.next_hop = next_hop
        super().__init__(t, "kamailio", port, transport)

    def launch(self):
        return self.spawn("/usr/sbin/kamailio", "-f", f"{HERE}/../../harness/peers/proxy.cfg", "-DD", "-E", "-m", "16", "-Y", self.directory,
                          "-L", glob.glob("/usr/lib/*/kamailio/modules/")[0], "-A", "WITH_TCP",
                          "-A", f'NEXT="sip:{self.next_hop};transport={self.transport}"',
                          "-l", f"udp:{HOST}:{self.port}", "-l", f"tcp:{HOST}:{self.port}")


class Call:
    """Two phones, each behind a proxy of its own if `is_proxied`, and what happens to their call."""

    def __init__(self, t, stack, is_proxied, port, transport, fate):
        self.t, self.transport, self.fate, self.number = t, transport, fate, str(port + 4)
        self.is_ringing = fate in ("ringing", "answered in the outage")
        self.caller, self.callee = stack(t, "caller", port, transport), stack(t, "callee", port + 4, transport)
        self.first_hop, trunk = f"{t.node}:5060", f"{HOST}:{self.callee.port}"
        if is_proxied:
            Kamailio(t, port + 8, transport, self.first_hop)
            Kamailio(t, port + 9, transport, trunk)
            self.first_hop, trunk = f"{HOST}:{port + 8}", f"{HOST}:{port + 9}"
        self.config = (f'[[trunk]]\nname = "t{port}"\naddress = "{trunk}"\ntransport = "{transport}"\nsources = []\n\n'
                       f'[[route]]\nprefix = "{self.number}"\ntrunks = ["t{port}"]\n\n')

    def check(self, condition, problem):
        return self.t.check(condition, f"{self.transport}, {self.fate}: {problem}")

    def both(self, event):
        return self.caller.saw(event) and self.callee.saw(event)

    def set_up(self):
        self.caller.do("dial", f"sip:{self.number}@{self.first_hop};transport={self.transport}")
        assert wait(lambda: self.callee.saw("incoming"), 15), f"{self.transport}: the callee does not ring"
        if not self.is_ringing:
            self.callee.do("answer")
            assert wait(lambda: self.both("connected"), 15), f"{self.transport}: the call does not connect"

    def answer_again(self):
        """Answers the second call if the successor has released the callee and dialed it again."""
        if self.is_ringing and self.callee.saw("incoming") > 1:
            self.check(self.callee.saw("ended"), "the callee was dialed again, but its first call was not released")
            self.callee.do("answer")
            wait(lambda: self.caller.saw("connected"), 3)

    def finish(self):
        """Ends the call after its site is lost, and returns the party that the CDR must name, if it is billed."""
        if self.is_ringing and not self.caller.saw("connected"):
            self.check(not self.callee.is_in_call(), "the caller is not connected, and the callee was not released")
            self.t.note(f"{self.transport}, {self.fate}: not connected; the caller " + ("was told" if self.caller.saw("ended") else "still waits"))
            return None
        if self.is_ringing:
            self.t.note(f"{self.transport}, {self.fate}: connected")
        self.check(self.caller.is_in_call() and self.callee.is_in_call(), "the call was dropped")
        # On loopback, another node could bind the lost address and serve the call from there.
        for phone in (self.caller, self.callee):
            self.check(phone.contacts() - {HOST, self.t.node}, f"the {phone.name} got no Contact at another site")
        party, other = (self.callee, self.caller) if self.fate == "callee hangs up" else (self.caller, self.callee)
        party.do("hang up")
        self.check(wait(lambda: not other.is_in_call(), 5), f"the {party.name}'s BYE does not reach the {other.name}")
        return party.name


def lose_site(t, stack, is_proxied=False):
    """Places four calls over UDP and four over TCP at one of three sites, and then freezes its node.

    Like a host without power, a frozen node sends neither a TCP reset nor an ICMP error. A BYE reaches the other party
    only if its sender has taken the new Contact from the re-INVITE.
    """
    fates = ("caller hangs up", "callee hangs up", "ringing", "answered in the outage")
    kinds = [(transport, fate) for transport in ("udp", "tcp") for fate in fates]
    calls = [Call(t, stack, is_proxied, t.number * 100 + index * 10, *kind) for index, kind in enumerate(kinds)]
    callers = f'[[trunk]]\nname = "callers"\naddress = "{HOST}:5060"\n\n'
    t.start_cluster(callers + "".join(call.config for call in calls), nodes=3, is_sites=True)
    for program in t.endpoints:
        assert wait(program.is_listening, 30), f"{program.name} does not start: see {os.path.basename(program.log)}"
    for call in calls:
        call.set_up()
    time.sleep(1)
    t.cluster.processes[SITE].send_signal(signal.SIGSTOP)
    try:
        for call in calls:
            if call.fate == "answered in the outage":
                call.callee.do("answer")
        time.sleep(MOVE_SECONDS)
        for call in calls:
            call.answer_again()
        parties = [call.finish() for call in calls]
    finally:
        t.cluster.kill(SITE)
    cdrs = t.cluster.cdrs(len(calls))
    for call, party in zip(calls, parties):
        own = [cdr for cdr in cdrs if f":{call.number}@" in cdr["to"]]
        billed, causes = [cdr["hangup_by"] for cdr in own if cdr["duration_ms"] > 0], [cdr["end_reason"] for cdr in own]
        call.check(billed == [party] * bool(party), f"billed calls ended by {billed} ({causes}), but expected {party or 'none'}")
    t.check(len(cdrs) == len(calls), f"{len(cdrs)} CDRs for {len(calls)} calls")
