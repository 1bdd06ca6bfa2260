"""Minimal SIP peers on plain sockets that send exactly what a case specifies.

The only automatic behavior is that of a transaction layer: a retransmitted request gets the last response again,
and a retransmitted final response to an INVITE gets its ACK again.
"""
import base64
import hashlib
import os
import random
import re
import select
import socket
import struct
import time

SDP = ("v=0\r\no=- 71 1 IN IP4 {ip}\r\ns=-\r\nc=IN IP4 {ip}\r\nt=0 0\r\n"
       "m=audio {port} RTP/AVP 8 101\r\na=rtpmap:8 PCMA/8000\r\na=rtpmap:101 telephone-event/8000\r\na={direction}\r\n")


def sdp(ip="192.0.2.44", port=40000, direction="sendrecv"):
    return SDP.format(ip=ip, port=port, direction=direction).encode()


def enc(x):
    return x if isinstance(x, bytes) else x.encode("utf-8")


def rnd(n=10):
    return "%0*x" % (n, random.getrandbits(4 * n))


COMPACT = {"i": "call-id", "m": "contact", "f": "from", "t": "to", "v": "via", "c": "content-type", "l": "content-length",
           "k": "supported", "s": "subject", "e": "content-encoding", "x": "session-expires", "r": "refer-to",
           "b": "referred-by", "o": "event", "u": "allow-events", "a": "accept-contact", "j": "reject-contact", "y": "identity"}


def split_list(value):
    """Splits a comma-separated header value, ignoring commas inside quotes and angle brackets."""
    out, cur, q, a, esc = [], "", False, False, False
    for ch in value:
        if esc:
            esc = False
        elif q and ch == "\\":
            esc = True
        elif ch == '"' and not a:
            q = not q
        elif ch == "<" and not q:
            a = True
        elif ch == ">" and not q:
            a = False
        elif ch == "," and not q and not a:
            out.append(cur.strip())
            cur = ""
            continue
        cur += ch
    return out + [cur.strip()]


class Message:
    """A received message. Text is decoded as Latin-1, so that each byte maps to one character."""

    def __init__(self, raw, src=None, via=None):
        self.raw, self.src, self.conn, self.at = raw, src, via, time.time()
        head, _, self.body = raw.partition(b"\r\n\r\n")
        text = re.sub(r"\r\n[ \t]+", " ", head.decode("latin-1"))
        lines = text.split("\r\n")
        self.start = lines[0]
        self.headers = []
        for line in lines[1:]:
            name, _, value = line.partition(":")
            name = name.strip().lower()
            self.headers.append((COMPACT.get(name, name), value.strip()))
        words = self.start.split(" ", 2)
        self.is_response = words[0].upper().startswith("SIP/")
        self.status = int(words[1]) if self.is_response else None
        self.reason = words[2] if self.is_response and len(words) > 2 else ""
        self.method = None if self.is_response else words[0]
        self.uri = None if self.is_response or len(words) < 2 else words[1]

    def all(self, name):
        return [v for n, v in self.headers if n == name.lower()]

    def list(self, name):
        return [e for v in self.all(name) for e in split_list(v)]

    def get(self, name, default=None):
        return next(iter(self.all(name)), default)

    def has(self, name):
        return bool(self.all(name))

    @property
    def callid(self):
        return self.get("call-id")

    @property
    def cseq(self):
        n, m = self.get("cseq", "0 ?").split(None, 1)
        return int(n), m

    def tag(self, name):
        found = re.search(r";\s*tag\s*=\s*([^;,\s]+)", self.get(name, "").rsplit(">", 1)[-1])
        return found and found.group(1)

    @property
    def branch(self):
        found = re.search(r"branch=([^;,\s]+)", self.get("via", ""))
        return found and found.group(1)

    def contact(self):
        value = re.sub(r'^\s*"(\\.|[^"\\])*"', "", self.get("contact", ""))
        found = re.match(r"[^;<]*<([^>]*)>", value)
        return found.group(1) if found else value.split(";")[0].strip()

    def brief(self):
        what = f"{self.status}/{self.cseq[1]}" if self.is_response else self.method
        return what + (" +body" if self.body else "")

    def __repr__(self):
        return f"<{self.brief()}>"


class MissingMessage(AssertionError):
    """An expected message did not arrive."""


def matches(spec, m):
    """`spec` is a predicate, a status (486), a method ("BYE"), both ("200 BYE") or a list of alternatives."""
    if callable(spec):
        return spec(m)
    if isinstance(spec, int):
        return m.status == spec
    if isinstance(spec, (tuple, list)):
        return any(matches(s, m) for s in spec)
    if spec[0].isdigit():
        status, method = spec.split()
        return m.status == int(status) and m.cseq[1] == method
    return m.method == spec


class Endpoint:
    """A UDP peer. It queues received messages in `inbox` and records all traffic in the case's trace."""
    transport = "UDP"

    def __init__(self, case, name, ip, port=5060, node=None):
        self.case, self.name, self.ip, self.port = case, name, ip, port
        self.node = node or (case.node, 5060)
        self.inbox, self.seen, self.retransmissions = [], {}, 0
        self.responses, self.acked = {}, {}
        self.open()

    def open(self):
        self.sock = socket.socket(socket.AF_INET6 if ":" in self.ip else socket.AF_INET, socket.SOCK_DGRAM)
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.sock.bind((self.ip.strip("[]"), self.port))
        self.port = self.sock.getsockname()[1]

    def close(self):
        self.sock.close()

    def send(self, raw, to=None):
        raw = enc(raw)
        to = to or self.node
        self.case.trace(self.name, "->", "%s:%d" % to[:2], raw)
        self.sock.sendto(raw, to)
        return raw

    def read(self, timeout):
        """Receives one datagram, and returns whether one arrived within `timeout`."""
        ready, _, _ = select.select([self.sock], [], [], max(0, timeout))
        if not ready:
            return False
        raw, src = self.sock.recvfrom(65535)
        self.receive(raw, src)
        return True

    def receive(self, raw, src):
        if not raw.strip():
            self.case.trace(self.name, "<-", str(src), raw)
            return
        is_retransmission = raw in self.seen
        self.case.trace(self.name, "<- retransmission" if is_retransmission else "<-", str(src), raw)
        self.seen[raw] = self.seen.get(raw, 0) + 1
        if is_retransmission:
            self.retransmissions += 1
            m = Message(raw)
            known = self.responses if m.method else self.acked if m.cseq[1] == "INVITE" and m.status >= 200 else {}
            if (m.callid, *m.cseq) in known:
                self.send(*known[m.callid, *m.cseq])
        else:
            self.inbox.append(Message(raw, src, self))

    def poll(self, spec, timeout=1.0):
        """Removes and returns the first matching message, or returns None after `timeout`."""
        end = time.time() + timeout
        while True:
            for m in self.inbox:
                if matches(spec, m):
                    self.inbox.remove(m)
                    return m
            left = end - time.time()
            if left <= 0 or not self.read(left):
                if time.time() >= end:
                    return None

    def expect(self, spec, timeout=5.0):
        found = self.poll(spec, timeout)
        if found is None:
            raise MissingMessage(f"{self.name}: no {name_of(spec)} within {timeout:g} s; {self.case.unconsumed()}")
        return found

    def expect_none(self, spec, timeout=0.7):
        found = self.poll(spec, timeout)
        if found is not None:
            raise AssertionError(f"{self.name}: unexpected {found.brief()}")

    def send_until(self, raw, spec, timeout=12.0, to=None):
        """Retransmits `raw` (T1 = 0.5 s, T2 = 4 s) until a matching message arrives, and returns that message."""
        pause, end = 0.5, time.time() + timeout
        while time.time() < end:
            self.send(raw, to)
            found = self.poll(spec, min(pause, end - time.time()))
            if found:
                return found
            pause = min(pause * 2, 4)
        raise MissingMessage(f"{self.name}: no {name_of(spec)} within {timeout:g} s despite retransmissions")

    def via(self, branch=None, extra=";rport"):
        return f"SIP/2.0/{self.transport} {self.ip}:{self.port};branch={branch or 'z9hG4bK' + rnd()}{extra}"

    def own_contact(self):
        return f"<sip:{self.name}@{self.ip}:{self.port}>"

    def invite(self, uri, **options):
        return Invite(self, uri, **options)

    def request(self, method, uri, frm, headers=(), body=b"", ctype=None, callid=None, cseq=1):
        """Sends an out-of-dialog request and returns its Call-ID."""
        callid = callid or rnd(12)
        self.send(build_message([f"{method} {uri} SIP/2.0", f"Via: {self.via()}", "Max-Forwards: 70", f"From: <{frm}>;tag={callid[:6]}", f"To: <{uri}>",
                          f"Call-ID: {callid}", f"CSeq: {cseq} {method}", f"Contact: {self.own_contact()}"], headers, body, ctype))
        return callid

    def reply(self, req, status, reason=None, tag=None, headers=(), body=b"", ctype="application/sdp", contact=True, rr=True):
        """Sends a response to `req`, adding `tag` to its To header."""
        raw = build_reply(req, status, reason, tag, headers, body, ctype, self.own_contact() if contact is True else contact, rr)
        self.responses[req.callid, *req.cseq] = (raw, req.src)
        self.send(raw, req.src)
        return raw


def name_of(spec):
    spec = getattr(spec, "spec", spec)
    return "matching message" if callable(spec) else str(spec)


def final(m):
    return m.is_response and m.status >= 200


def of_call(callid, spec):
    """Returns a spec that matches `spec` only within the given call."""
    def predicate(m):
        return m.callid == callid and matches(spec, m)
    predicate.spec = spec
    return predicate


PHRASES = {100: "Trying", 180: "Ringing", 181: "Forwarded", 182: "Queued", 183: "Session Progress", 199: "Early Dialog Terminated", 200: "OK",
           202: "Accepted", 300: "Multiple Choices", 302: "Moved Temporarily", 401: "Unauthorized", 404: "Not Found", 407: "Proxy Authentication Required",
           420: "Bad Extension", 422: "Session Interval Too Small", 480: "Temporarily Unavailable", 481: "Call Does Not Exist", 486: "Busy Here",
           487: "Request Terminated", 488: "Not Acceptable Here", 491: "Request Pending", 500: "Server Error", 503: "Unavailable", 603: "Decline"}


def build_reply(req, status, reason, tag, headers, body, ctype, contact, rr):
    lines = [f"SIP/2.0 {status} {PHRASES.get(status, 'Response') if reason is None else reason}"]
    lines += [f"Via: {v}" for v in req.all("via")]
    if rr and req.method == "INVITE":
        lines += [f"Record-Route: {v}" for v in req.all("record-route")]
    to = req.get("to")
    if tag and not req.tag("to"):
        to += f";tag={tag}"
    lines += [f"From: {req.get('from')}", f"To: {to}", f"Call-ID: {req.callid}", "CSeq: %d %s" % req.cseq]
    if contact and (req.method in ("INVITE", "UPDATE", "SUBSCRIBE", "REFER")) and 100 < status < 300:
        lines.append(f"Contact: {contact}")
    return build_message(lines, headers, body, ctype)


def build_message(lines, headers, body, ctype):
    raw = b"\r\n".join([line.encode("latin-1") if type(line) is str else enc(line) for line in lines] + [enc(h) for h in headers])
    body = enc(body)
    if body and ctype:
        raw += b"\r\nContent-Type: " + enc(ctype)
    return raw + b"\r\nContent-Length: %d\r\n\r\n" % len(body) + body


class Utf8(str):
    """Text to send as UTF-8. A plain `str` line is sent as Latin-1, which preserves received bytes."""


class Invite:
    """An INVITE client transaction."""

    def __init__(self, endpoint, uri, frm=None, to=None, headers=(), body=None, ctype="application/sdp", contact=None, cseq=1, callid=None,
                 tag=None, via=None, max_forwards="70", send=True, branch=None):
        self.endpoint, self.uri, self.number = endpoint, uri, cseq
        self.tag = tag or "t" + rnd(8)
        self.branch = branch or "z9hG4bK" + rnd()
        self.callid = callid or f"{rnd(12)}@{endpoint.ip}"
        self.frm = frm or f"<sip:+4930555{endpoint.case.number:02d}@{endpoint.ip}>"
        self.to = to or f"<{uri}>"
        self.via = via or endpoint.via(self.branch)
        self.contact = contact or endpoint.own_contact()
        self.headers, self.ctype = list(headers), ctype
        self.body = sdp() if body is None else enc(body)
        self.max_forwards = max_forwards
        self.raw = self.text()
        if send:
            self.send()

    def text(self):
        lines = [Utf8(f"INVITE {self.uri} SIP/2.0"), Utf8(f"Via: {self.via}")]
        if self.max_forwards:
            lines.append(f"Max-Forwards: {self.max_forwards}")
        frm = self.frm if isinstance(self.frm, bytes) else self.frm.encode("utf-8")
        lines += [b"From: " + frm + f";tag={self.tag}".encode(), Utf8(f"To: {self.to}"), Utf8(f"Call-ID: {self.callid}"),
                  f"CSeq: {self.number} INVITE"]
        if self.contact != "none":
            lines.append(Utf8(f"Contact: {self.contact}"))
        return build_message(lines, self.headers, self.body, self.ctype)

    def send(self):
        self.endpoint.send(self.raw)

    def expect(self, spec, timeout=5.0):
        return self.endpoint.expect(of_call(self.callid, spec), timeout)

    def sibling(self, method, to=None, headers=()):
        """Sends a CANCEL, or the ACK for a failure response, with the INVITE's branch, CSeq number and URI."""
        frm = self.frm if isinstance(self.frm, bytes) else self.frm.encode("utf-8")
        lines = [Utf8(f"{method} {self.uri} SIP/2.0"), Utf8(f"Via: {self.via}"), "Max-Forwards: 70", b"From: " + frm + f";tag={self.tag}".encode(),
                 f"To: {to or self.to}", Utf8(f"Call-ID: {self.callid}"), f"CSeq: {self.number} {method}"]
        raw = build_message(lines, headers, b"", None)
        if method == "ACK":
            self.endpoint.acked[self.callid, self.number, "INVITE"] = (raw,)
        return self.endpoint.send(raw)

    def cancel(self, headers=()):
        return self.sibling("CANCEL", headers=headers)

    def ack_failure(self, response):
        return self.sibling("ACK", to=response.get("to"))

    def leg(self, response):
        """Returns the caller's side of the dialog that `response` creates."""
        frm = enc(self.frm).decode("latin-1")
        return Leg(self.endpoint, self.callid, f"{frm};tag={self.tag}", response.get("to"), response.contact(),
                   list(reversed(response.list("record-route"))), self.number, self.contact)


def callee_leg(endpoint, invite, tag, cseq=100):
    """Returns the callee's side of the dialog created by responding to `invite` with `tag`."""
    return Leg(endpoint, invite.callid, f"{invite.get('to')};tag={tag}", invite.get("from"), invite.contact(), invite.list("record-route"), cseq,
               endpoint.own_contact())


class Leg:
    """One side of a dialog, which builds and sends in-dialog requests."""

    def __init__(self, endpoint, callid, local, remote, target, routes, cseq, contact):
        self.endpoint, self.callid, self.local, self.remote = endpoint, callid, local, remote
        self.target, self.routes, self.number, self.contact = target, routes, cseq, contact
        self.invited = cseq

    def make(self, method, headers=(), body=b"", ctype="application/sdp", cseq=None, branch=None, max_forwards=70):
        if cseq is None:
            if method != "ACK":
                self.number += 1
            cseq = self.invited if method == "ACK" else self.number
        if method == "INVITE":
            self.invited = cseq
        lines = [f"{method} {self.target} SIP/2.0", f"Via: {self.endpoint.via(branch)}", f"Max-Forwards: {max_forwards}"]
        lines += [f"Route: {route}" for route in self.routes]
        lines += [f"From: {self.local}", f"To: {self.remote}", f"Call-ID: {self.callid}", f"CSeq: {cseq} {method}"]
        if method in ("INVITE", "UPDATE", "REFER", "SUBSCRIBE"):
            lines.append(f"Contact: {self.contact}")
        return build_message(lines, headers, body, ctype)

    def send(self, method, *args, **options):
        return self.endpoint.send(self.make(method, *args, **options))

    def ack(self, body=b"", **options):
        raw = self.make("ACK", body=body, **options)
        self.endpoint.acked[self.callid, options.get("cseq") or self.invited, "INVITE"] = (raw,)
        return self.endpoint.send(raw)

    def bye(self, headers=(), body=b"", ctype=None):
        return self.send("BYE", headers, body, ctype)

    def expect(self, spec, timeout=5.0):
        return self.endpoint.expect(of_call(self.callid, spec), timeout)

    def poll(self, spec, timeout=1.0):
        return self.endpoint.poll(of_call(self.callid, spec), timeout)


class TcpEndpoint(Endpoint):
    """A peer that connects to the node over TCP."""
    transport = "TCP"

    def open(self):
        self.sock = socket.create_connection(self.node, timeout=5, source_address=(self.ip, self.port))
        self.port = self.sock.getsockname()[1]
        self.buffer = b""

    def own_contact(self):
        return f"<sip:{self.name}@{self.ip}:{self.port};transport=tcp>"

    def send(self, raw, to=None):
        raw = enc(raw)
        self.case.trace(self.name, "-> tcp", "%s:%d" % self.node, raw)
        self.sock.sendall(self.frame(raw))
        return raw

    def frame(self, raw):
        return raw

    def read(self, timeout):
        ready, _, _ = select.select([self.sock], [], [], max(0, timeout))
        if not ready:
            return False
        try:
            data = self.sock.recv(65535)
        except OSError:
            data = b""
        if not data:
            self.is_closed = True
            time.sleep(min(0.05, max(0, timeout)))
            return True
        self.buffer += data
        for raw in self.messages():
            self.receive(raw, self.node)
        return True

    is_closed = False

    def messages(self):
        while True:
            self.buffer = self.buffer.lstrip(b"\r\n")
            head, gap, rest = self.buffer.partition(b"\r\n\r\n")
            if not gap:
                return
            found = re.search(rb"(?im)^(?:content-length|l)\s*:\s*(\d+)", head)
            size = int(found.group(1)) if found else 0
            if len(rest) < size:
                return
            raw, self.buffer = head + gap + rest[:size], rest[size:]
            yield raw


class WebSocketEndpoint(TcpEndpoint):
    """A browser that uses SIP over WebSocket (RFC 7118) and has an unreachable Contact."""
    transport = "WS"

    def __init__(self, case, name, ip, port=0, node=None, host=None):
        self.host = host or rnd(12) + ".invalid"
        super().__init__(case, name, ip, port, node or (case.node, 5080))

    def open(self):
        super().open()
        key = base64.b64encode(os.urandom(16)).decode()
        self.sock.sendall((f"GET / HTTP/1.1\r\nHost: {self.node[0]}:{self.node[1]}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                           f"Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: sip\r\nOrigin: http://127.0.41.1\r\n\r\n").encode())
        response = b""
        while b"\r\n\r\n" not in response:
            data = self.sock.recv(4096)
            if not data:
                raise MissingMessage(f"{self.name}: the WebSocket handshake failed: {response!r}")
            response += data
        head, _, self.buffer = response.partition(b"\r\n\r\n")
        assert b" 101 " in head.split(b"\r\n")[0], head

    def via(self, branch=None, extra=""):
        return f"SIP/2.0/WS {self.host};branch={branch or 'z9hG4bK' + rnd()}{extra}"

    def own_contact(self):
        return f"<sip:{self.name}@{self.host};transport=ws>"

    def frame(self, raw, opcode=1):
        mask = os.urandom(4)
        size = len(raw)
        if size < 126:
            head = struct.pack("!BB", 0x80 | opcode, 0x80 | size)
        elif size < 65536:
            head = struct.pack("!BBH", 0x80 | opcode, 0x80 | 126, size)
        else:
            head = struct.pack("!BBQ", 0x80 | opcode, 0x80 | 127, size)
        return head + mask + bytes(b ^ mask[i % 4] for i, b in enumerate(raw))

    def messages(self):
        while len(self.buffer) >= 2:
            opcode, size, at = self.buffer[0] & 15, self.buffer[1] & 127, 2
            if size == 126:
                size, at = struct.unpack("!H", self.buffer[2:4])[0], 4
            elif size == 127:
                size, at = struct.unpack("!Q", self.buffer[2:10])[0], 10
            if len(self.buffer) < at + size:
                return
            raw, self.buffer = self.buffer[at:at + size], self.buffer[at + size:]
            if opcode == 9:
                self.sock.sendall(self.frame(raw, 10))
            elif opcode in (1, 2):
                yield raw


def digest(algorithm, user, realm, password, method, uri, nonce, nc="00000001", cnonce="c0ffee11", qop="auth", body=b""):
    h = {"MD5": hashlib.md5, "SHA-256": hashlib.sha256}[algorithm]
    hx = lambda *parts: h(b":".join(enc(p) for p in parts)).hexdigest()
    a1 = hx(user, realm, password)
    a2 = hx(method, uri, hx(body)) if qop == "auth-int" else hx(method, uri)
    return hx(a1, nonce, nc, cnonce, qop, a2) if qop else hx(a1, nonce, a2)


def challenge_of(response, algorithm):
    """Returns the parameters of the challenge for `algorithm`, or None if it is not offered."""
    for value in response.all("www-authenticate") + response.all("proxy-authenticate"):
        found = dict((k.lower(), v.strip('"')) for k, v in re.findall(r'(\w+)\s*=\s*("[^"]*"|[^,\s]+)', value))
        if found.get("algorithm", "MD5").upper() == algorithm:
            return found


def credentials(response, account, method, uri, algorithm="MD5", style='algorithm={a}, qop={q}', qop="auth", nc="00000001", body=b""):
    user, domain, secret = account
    challenge = challenge_of(response, algorithm)
    value = digest(algorithm, user, challenge["realm"], secret, method, uri, challenge["nonce"], nc, qop=qop, body=body)
    params = style.format(a=algorithm, q=qop)
    return (f'Digest username="{user}", realm="{challenge["realm"]}", nonce="{challenge["nonce"]}", uri="{uri}", response="{value}", '
            f'cnonce="c0ffee11", nc={nc}, {params}')


class Registration:
    """A phone's registration, which keeps its Call-ID and CSeq across requests."""

    def __init__(self, endpoint, account, callid=None):
        self.endpoint, self.account, self.callid, self.cseq = endpoint, account, callid or rnd(12), 0

    def text(self, contacts, headers=(), request_uri=None, authorization=None):
        user, domain, _ = self.account
        self.cseq += 1
        lines = [f"REGISTER {request_uri or 'sip:' + domain} SIP/2.0", f"Via: {self.endpoint.via()}", "Max-Forwards: 70",
                 f"From: <sip:{user}@{domain}>;tag={rnd(6)}", f"To: <sip:{user}@{domain}>", f"Call-ID: {self.callid}", f"CSeq: {self.cseq} REGISTER"]
        lines += [f"Contact: {contact}" for contact in contacts]
        if authorization:
            lines.append(f"Authorization: {authorization}")
        return build_message(lines, headers, b"", None)

    def send(self, contacts, headers=(), request_uri=None, digest_uri=None, timeout=10, **options):
        """Sends REGISTER, retries with credentials if challenged, and returns the last response."""
        is_response = lambda m: m.is_response and m.callid == self.callid and m.cseq[0] == self.cseq
        first = self.endpoint.send_until(self.text(contacts, headers, request_uri), is_response, timeout)
        if first.status != 401:
            return first
        uri = digest_uri or request_uri or "sip:" + self.account[1]
        return self.endpoint.send_until(self.text(contacts, headers, request_uri, credentials(first, self.account, "REGISTER", uri, **options)), is_response, timeout)


def invite_as_user(endpoint, account, uri, headers=(), digest_uri=None, **options):
    """Sends an INVITE, acknowledges the 407 and returns the retry with credentials."""
    frm = options.pop("frm", None) or f"<sip:{account[0]}@{account[1]}>"
    first = Invite(endpoint, uri, frm=frm, headers=headers, **options)
    challenge = first.expect(lambda m: m.status >= 200)
    if challenge.status != 407:
        raise MissingMessage(f"{endpoint.name}: {challenge.status} instead of 407")
    first.ack_failure(challenge)
    authorization = "Proxy-Authorization: " + credentials(challenge, account, "INVITE", digest_uri or uri)
    return Invite(endpoint, uri, frm=frm, headers=list(headers) + [authorization], callid=first.callid, tag=first.tag, cseq=2, **options)


def request_as_user(endpoint, account, method, uri, headers=(), **options):
    """Sends an out-of-dialog request, retrying with credentials if challenged.

    Returns the Call-ID and leaves the final response for the caller to `expect`.
    """
    frm = f"sip:{account[0]}@{account[1]}"
    callid = endpoint.request(method, uri, frm, headers, **options)
    first = endpoint.poll(of_call(callid, final), 1)
    if first and first.status in (401, 407):
        name = "Authorization" if first.status == 401 else "Proxy-Authorization"
        endpoint.request(method, uri, frm, [*headers, f"{name}: {credentials(first, account, method, uri)}"], callid=callid, cseq=2, **options)
    elif first:
        endpoint.inbox.append(first)
    return callid
