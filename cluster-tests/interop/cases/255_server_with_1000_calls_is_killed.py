"""A member of a group that rescues calls is killed while it has 1,000 relayed calls.

Expected: Within 10 s, each call is connected to the other member, once. No caller gets a BYE.
"""
import re
import socket
import threading
import time

from audio import say
from stacks import wait

SOURCE = "Holdline issue 110"
RFC = "3261 section 11; 3725"
SEVERITY = 5
CALLS = 1000
GROUP = """
[[trunk_group]]
name = "farm"
members = [{ trunk = "b" }, { trunk = "c" }]
rescue = true

[[route]]
prefix = "+49"
group = "farm"
"""


class Agent:
    """Accepts every request and acknowledges every answer. It keeps no transactions, which is fast enough for 1,000 calls."""

    def __init__(self, t, name):
        self.ip, self.node, self.inbox, self.is_open = t.ips[name], (t.node, 5060), [], True
        # The time at which each call was established, by Call-ID; the former Call-ID of each rescue; the calls that got a BYE.
        self.established, self.rescues, self.ended = {}, {}, set()
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        self.socket.bind((self.ip, 5060))
        self.socket.settimeout(0.02)
        self.thread = threading.Thread(target=self.serve)
        self.thread.start()
        t.endpoints.append(self)

    def send(self, lines, has_sdp, to):
        sdp = f"v=0\r\no=- 1 1 IN IP4 {self.ip}\r\ns=-\r\nc=IN IP4 {self.ip}\r\nt=0 0\r\nm=audio 9000 RTP/AVP 8\r\n" * has_sdp
        lines += [f"Contact: <sip:{self.ip}>", *["Content-Type: application/sdp"] * has_sdp, f"Content-Length: {len(sdp)}"]
        self.socket.sendto("\r\n".join([*lines, "", sdp]).encode(), to)

    def request(self, method, number, to_tag=""):
        uri = f"sip:+4969555{number}@{self.node[0]}"
        self.send([f"{method} {uri} SIP/2.0", f"Via: SIP/2.0/UDP {self.ip};branch=z9hG4bK{method}{number}", "Max-Forwards: 70",
                   f"From: <sip:+33155550199@{self.ip}>;tag=1", f"To: <{uri}>{to_tag}", f"Call-ID: {number}", f"CSeq: 1 {method}"],
                  method == "INVITE", self.node)

    def serve(self):
        while self.is_open:
            try:
                data, source = self.socket.recvfrom(65535)
            except TimeoutError:
                continue
            text = data.decode()
            method, headers = text.split()[0], dict(re.findall(r"(?m)^([\w-]+): (.*)\r$", text))
            call = headers["Call-ID"]
            if text.startswith("SIP/2.0 200"):
                self.request("ACK", call, re.search(";tag=.*", headers["To"])[0])
            if text.startswith(("SIP/2.0 200", "ACK")):
                self.established.setdefault(call, time.time())
            elif method != "SIP/2.0":
                if method == "BYE":
                    self.ended.add(call)
                if former := headers.get("X-Holdline-Rescue-Call-ID"):
                    self.rescues[call] = former
                headers["To"] += "" if ";tag=" in headers["To"] else ";tag=2"
                self.send(["SIP/2.0 200 OK", *(f"{name}: {headers[name]}" for name in ("Via", "From", "To", "Call-ID", "CSeq"))], method == "INVITE", source)

    def read(self, timeout):
        return False

    def close(self):
        self.is_open = False
        self.thread.join()
        self.socket.close()


def run(t):
    caller, first, second = (Agent(t, name) for name in "abc")
    t.start_cluster(a="", b="", c="", route="", config=GROUP, nodes=3)
    for number in range(1000, 1000 + CALLS):
        caller.request("INVITE", number)
        time.sleep(0.02)
    assert wait(lambda: len(first.established) == CALLS, 20), f"{len(first.established)} calls are established"
    time.sleep(2)

    first.close()
    began = time.time()
    assert wait(lambda: len(second.established) >= CALLS, 40), f"{len(second.established)} calls are rescued"
    seconds = max(second.established.values()) - began
    say(t, f"{CALLS} calls rescued in {seconds:.1f} s")
    t.check(seconds <= 10, f"the rescues took {seconds:.1f} s")
    time.sleep(10)
    t.check(sorted(second.rescues.values()) == sorted(first.established), "some call was not rescued exactly once")
    t.check(not caller.ended and not second.ended, f"{len(caller.ended)} callers and {len(second.ended)} rescued legs got a BYE")
