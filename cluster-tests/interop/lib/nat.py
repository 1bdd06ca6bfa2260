"""Real phones behind a real NAT, in network namespaces of the case's own. It needs root.

    phones (192.168.7.x) --- router, which masquerades as 203.0.113.1 --- nodes (198.51.100.x)

The NAT is symmetric: it gives each destination another source port, and admits only the packets of that destination.
"""
import array
import contextlib
import ctypes
import json
import math
import os
import socket
import struct
import subprocess
import threading
import time
import wave
from pathlib import Path

from stacks import Baresip, Linphone, wait

NODES, LAN, PUBLIC = "198.51.100", "192.168.7", "203.0.113.1"
PASSWORD = "pass-word-nat"
MAX_GAP_SECONDS = 0.1
PACKET_SECONDS = 0.02
CLONE_NEWNET = 0x40000000
ETH_P_IP = 0x0800
SO_TIMESTAMP = 29


def enter(file):
    """Moves this thread, and the processes that it then starts, to a network namespace."""
    if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


class Namespace:
    """A network namespace without a name, which lasts for as long as something uses it."""

    def __init__(self):
        with subprocess.Popen(["unshare", "--net", "sh", "-c", "ip link set lo up && echo && cat"],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdout.readline(), "cannot create a network namespace: run this case as root"
            self.file = open(f"/proc/{holder.pid}/ns/net")
        self.path = f"/proc/{os.getpid()}/fd/{self.file.fileno()}"

    @contextlib.contextmanager
    def entered(self):
        with open("/proc/thread-self/ns/net") as before:
            enter(self.file)
            try:
                yield
            finally:
                enter(before)

    def run(self, script):
        with self.entered():
            subprocess.run(["sh", "-ec", script], check=True, env={"PATH": os.environ["PATH"] + ":/usr/sbin:/sbin"})


class Network:
    """The nodes' namespace and the router."""

    def __init__(self):
        self.outside, self.router, self.homes = Namespace(), Namespace(), []
        self.outside.run(f"""
            for host in 11 12 13; do ip address add {NODES}.$host/32 dev lo; done
            ip link add wan type veth peer wan netns {self.router.path}
            ip address add 203.0.113.2/24 dev wan
            ip link set wan up""")
        # A bridge without an address of its own would change it as hosts are added.
        self.router.run(f"""
            ip address add {PUBLIC}/24 dev wan
            ip link set wan up
            ip route add default via 203.0.113.2
            ip link add lan address 02:00:00:00:00:01 type bridge
            ip address add {LAN}.1/24 dev lan
            ip link set lan up
            echo 1 >/proc/sys/net/ipv4/ip_forward
            nft 'add table ip home
                 add chain ip home out {{ type nat hook postrouting priority srcnat; }}
                 add rule ip home out oifname wan masquerade fully-random
                 add chain ip home in {{ type filter hook input priority filter; }}
                 add rule ip home in iifname wan drop'""")

    def add_host(self):
        """Returns the namespace and the address of a new host behind the NAT."""
        home, number = Namespace(), 10 + len(self.homes)
        self.homes.append(home)
        self.router.run(f"ip link add host{number} type veth peer eth0 netns {home.path}; ip link set host{number} master lan up")
        home.run(f"ip address add {LAN}.{number}/24 dev eth0; ip link set eth0 up; ip route add default via {LAN}.1")
        return home, f"{LAN}.{number}"


class Arrivals(threading.Thread):
    """Records when RTP arrives at the current namespace, by the kernel's clock, and from which host."""

    def __init__(self):
        super().__init__(daemon=True)
        self.packets, self.is_closed = [], False
        self.sock = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_IP))
        self.sock.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)
        self.sock.settimeout(0.2)
        self.start()

    def run(self):
        with self.sock:
            while not self.is_closed:
                with contextlib.suppress(socket.timeout):
                    packet, [(_, _, stamp)], _, _ = self.sock.recvmsg(2048, 64)
                    source = socket.inet_ntoa(packet[12:16])
                    # 20 ms of G.711 follow the headers of IP, UDP and RTP.
                    if packet[9] == socket.IPPROTO_UDP and len(packet) == 200 and packet[28] >> 6 == 2 and source.startswith(NODES):
                        seconds, microseconds = struct.unpack("ll", stamp)
                        self.packets.append((seconds + microseconds / 1e6, source))

    def longest_gap(self, since, until):
        times = [since, *(at for at, _ in self.packets if since < at < until), until]
        return max(later - earlier for earlier, later in zip(times, times[1:]))


class AtHome:
    """A phone on a host of its own behind the NAT, which registers at a node and plays a tone."""

    def __init__(self, t, network, name, transport, node):
        self.home, self.host = network.add_host()
        self.domain = node
        with self.home.entered():
            self.arrivals = Arrivals()
            super().__init__(t, name, 5060, transport)

    def write_tone(self):
        second = array.array("h", (int(10000 * math.sin(2 * math.pi * 440 * i / 8000)) for i in range(8000)))
        with wave.open(f"{self.directory}/tone.wav", "wb") as file:
            file.setparams((1, 2, 8000, 0, "NONE", ""))
            file.writeframes(second.tobytes() * 600)

    def is_listening(self):
        with self.home.entered():
            return super().is_listening()

    def close(self):
        self.arrivals.is_closed = True
        super().close()


class BaresipAtHome(AtHome, Baresip):
    def account(self):
        return f"<sip:{self.name}@{self.domain};transport={self.transport}>;auth_pass={PASSWORD};audio_codecs=PCMA"

    def audio_source(self):
        self.write_tone()
        return f"aufile,{self.directory}/tone.wav"


class LinphoneAtHome(AtHome, Linphone):
    def launch(self):
        self.write_tone()
        process = super().launch()
        process.stdin.write(f"play {self.directory}/tone.wav\n"
                            f"register sip:{self.name}@{self.domain} sip:{self.domain};transport={self.transport} {PASSWORD}\n".encode())
        process.stdin.flush()
        return process


class Call:
    """A call between a baresip and a Linphone that are registered at one node."""

    def __init__(self, t, network, host, transport, caller):
        self.t, self.host, self.label = t, host, f"{caller} calls over {transport} at node {host}"
        self.phones = {name: stack(t, network, f"{name}{len(network.homes)}", transport, f"{NODES}.{host}")
                       for name, stack in (("baresip", BaresipAtHome), ("linphone", LinphoneAtHome))}
        self.caller, self.callee = sorted(self.phones.values(), key=lambda phone: not phone.name.startswith(caller))

    def check(self, condition, problem):
        return self.t.check(condition, f"{self.label}: {problem}")

    def users(self):
        return [f"{phone.name}@{phone.domain}" for phone in self.phones.values()]

    def set_up(self):
        registrations = lambda: self.t.cluster.get(self.host, "/v1/registrations")
        assert wait(lambda: all(f'"{user}"' in registrations() for user in self.users()), 30), f"{self.label}: not registered"
        self.caller.do("dial", f"sip:{self.callee.name}@{self.callee.domain}")
        assert wait(lambda: self.callee.saw("incoming"), 15), f"{self.label}: the callee does not ring"
        self.callee.do("answer")
        assert wait(lambda: all(len(phone.arrivals.packets) > 25 for phone in self.phones.values()), 15), f"{self.label}: no audio"
        self.since = time.time()

    def has_left(self, host):
        """Returns whether both phones now get their audio from another node."""
        return wait(lambda: all(phone.arrivals.packets[-1][1] != f"{NODES}.{host}" for phone in self.phones.values()), 3)

    def hang_up(self, name):
        """Checks the audio so far, has a phone hang up, and checks that the other learns of it."""
        until = time.time()
        for phone in self.phones.values():
            self.check(phone.is_in_call(), f"{phone.name} was hung up on")
            gap = phone.arrivals.longest_gap(self.since, until) - PACKET_SECONDS
            self.t.note(f"{self.label}: longest audio gap at {phone.name}: {gap * 1000:.0f} ms")
            self.check(gap <= MAX_GAP_SECONDS, f"{phone.name} had no audio for {gap * 1000:.0f} ms")
        self.party = "caller" if self.phones[name] is self.caller else "callee"
        self.phones[name].do("hang up")
        self.check(wait(lambda: not any(phone.is_in_call() for phone in self.phones.values()), 5), f"the BYE of {name} does not arrive")


@contextlib.contextmanager
def calls_behind_nat(t, *kinds):
    """Starts three sites and yields a call for each (host, transport, caller). Checks their CDRs at the end."""
    network = Network()
    with network.outside.entered():
        t.network = NODES
        t.start_cluster("".join(f'[[domain]]\nname = "{NODES}.{host}"\n\n' for host in (11, 12, 13)), nodes=3, is_sites=True)
        users = Path(t.directory, "phones.csv")
        users.write_text("".join(f"{name}{2 * index + offset}@{NODES}.{kind[0]},{PASSWORD}\n" for index, kind in enumerate(kinds)
                                 for offset, name in enumerate(("baresip", "linphone"))))
        result = t.cluster.command(11, "user", "import", "--yes", str(users))
        assert result.returncode == 0, result.stderr
        calls = [Call(t, network, *kind) for kind in kinds]
        for program in t.endpoints:
            assert wait(program.is_listening, 30), f"{program.name} does not start"
        for call in calls:
            call.set_up()
        yield calls
        cdrs = t.cluster.cdrs(len(calls))
        for call in calls:
            ends = [cdr["hangup_by"] for cdr in cdrs if f":{call.callee.name}@" in cdr["to"]]
            call.check(ends == [call.party], f"the CDRs name {ends} instead of the {call.party}")


def drain(t, host, staying):
    """Drains a node for 5 s, and checks that it waits for the calls in `staying`, and names their phones."""
    node = t.cluster.node_id(host)
    result = t.cluster.command(host, "node", "drain", str(node), "--wait=5s")
    t.check(result.returncode == (7 if staying else 0), f"the drain of node {host} exits with {result.returncode}: {result.stderr}")
    members = json.loads(t.cluster.get(host, "/v1/nodes"))["items"]
    legs = next(member for member in members if member["id"] == node).get("legs_at_address", [])
    users = sorted(user for call in staying for user in call.users())
    t.check(sorted(leg["party"] for leg in legs) == users, f"node {host} waits for {legs} instead of {users}")
    t.check(not staying or any(user in result.stderr for user in users), f"the drain names no phone: {result.stderr}")


def finish_drain(t, host):
    result = t.cluster.command(host, "node", "drain", str(t.cluster.node_id(host)), "--wait=10s")
    t.check(result.returncode == 0, f"the drain of node {host} does not complete: {result.stderr}")


def stop(t, host):
    """Sends SIGTERM to a node, and waits for its exit."""
    t.cluster.processes[host].terminate()
    t.cluster.processes[host].wait(35)
