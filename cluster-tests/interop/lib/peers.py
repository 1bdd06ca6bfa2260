"""Certificates (created with openssl), listening TCP and TLS peers, and a DNS server."""
import select
import socket
import ssl
import struct
import subprocess
import threading
import time

import sip

# Node configuration for a TLS listener. `certificate(t, "node", ...)` creates its files.
TLS = '''[[sip.listener]]
address = "$ip:5061"
transport = "tls"

[sip.tls]
certificate = "$dir/node.pem"
key = "$dir/node.key"
ca = "$dir/ca.pem"
'''


def certificate(t, name, *names, usage="serverAuth,clientAuth", self_signed=False):
    """Writes NAME.pem and NAME.key for the host names. The first call also creates the case's CA (ca.pem)."""
    run = lambda *words: subprocess.run(["openssl", *words], cwd=t.directory, check=True, capture_output=True)
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    if not getattr(t, "has_ca", False):
        run("req", "-x509", *key, "-days", "2", "-subj", "/CN=interop-ca", "-keyout", "ca.key", "-out", "ca.pem")
        t.has_ca = True
    subject, alternative = f"/CN={names[0]}", "subjectAltName=" + ",".join(f"DNS:{one}" for one in names)
    if self_signed:
        run("req", "-x509", *key, "-days", "2", "-subj", subject, "-addext", alternative, "-keyout", f"{name}.key", "-out", f"{name}.pem")
        return
    with open(f"{t.directory}/{name}.ext", "w") as file:
        file.write(f"{alternative}\nextendedKeyUsage={usage}\n")
    run("req", *key, "-subj", subject, "-keyout", f"{name}.key", "-out", f"{name}.csr")
    run("x509", "-req", "-in", f"{name}.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-days", "2", "-extfile", f"{name}.ext",
        "-out", f"{name}.pem")


class Connection:
    """A TCP or TLS connection. `peer_names` holds the DNS names in the other side's certificate."""

    def __init__(self, sock):
        self.sock, self.buffer, self.peer = sock, b"", sock.getpeername()
        found = sock.getpeercert() if isinstance(sock, ssl.SSLSocket) else None
        self.peer_names = [value for kind, value in (found or {}).get("subjectAltName", ()) if kind == "DNS"]
        sock.setblocking(False)

    messages = sip.TcpEndpoint.messages

    def __str__(self):
        return "%s:%d" % self.peer[:2]


class Server(sip.Endpoint):
    """A peer that accepts and opens connections, over TLS if `cert` names a certificate and otherwise over TCP.

    With `request_cert`, it requests and verifies an optional client certificate. A message's `src` is its connection.
    """

    def __init__(self, case, name, ip, port, cert=None, request_cert=False):
        self.cert, self.request_cert, self.connections, self.failures = cert, request_cert, [], []
        self.transport = "TLS" if cert else "TCP"
        super().__init__(case, name, ip, port or (5061 if cert else 5060), (case.node, 5061 if cert else 5060))

    def context(self, side):
        context = ssl.SSLContext(side)
        context.load_cert_chain(f"{self.case.directory}/{self.cert}.pem", f"{self.case.directory}/{self.cert}.key")
        context.load_verify_locations(f"{self.case.directory}/ca.pem")
        if side == ssl.PROTOCOL_TLS_SERVER and self.request_cert:
            context.verify_mode = ssl.CERT_OPTIONAL
        return context

    def open(self):
        self.sock = socket.create_server((self.ip, self.port))

    def connect(self, name=None):
        """Opens a connection to the node. For TLS, `name` is the server name to request and verify."""
        sock = socket.create_connection(self.node, timeout=5, source_address=(self.ip, 0))
        if self.cert:
            sock = self.context(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(sock, server_hostname=name)
        self.connections.append(Connection(sock))
        return self.connections[-1]

    def drop(self):
        """Closes all connections but keeps listening."""
        while self.connections:
            self.connections.pop().sock.close()

    def close(self):
        self.drop()
        self.sock.close()

    def own_contact(self):
        return f"<sip:{self.name}@{self.ip}:{self.port};transport={self.transport.lower()}>"

    def send(self, raw, to=None):
        if not (to or self.connections):
            raise sip.MissingMessage(f"{self.name}: no connection; TLS errors: {self.failures}")
        to, raw = to or self.connections[-1], sip.enc(raw)
        self.case.trace(self.name, f"-> {self.transport}", str(to), raw)
        to.sock.sendall(raw)
        return raw

    def fail(self, error):
        reason = getattr(error, "verify_message", None) or getattr(error, "reason", None) or str(error)
        self.failures += [reason] * (reason not in self.failures)
        self.case.trace(self.name, "!!", f"TLS: {error}", b"")

    def read(self, timeout):
        ready, _, _ = select.select([self.sock] + [c.sock for c in self.connections], [], [], max(0, timeout))
        for one in [c for c in self.connections if c.sock in ready]:
            try:
                data = one.sock.recv(65535)
            except ssl.SSLWantReadError:
                continue
            except OSError as error:
                self.fail(error)
                data = b""
            one.buffer += data
            for raw in one.messages():
                self.receive(raw, one)
            if not data:
                self.connections.remove(one)
                one.sock.close()
        if self.sock in ready:
            sock, _ = self.sock.accept()
            sock.settimeout(5)
            try:
                self.connections.append(Connection(self.context(ssl.PROTOCOL_TLS_SERVER).wrap_socket(sock, server_side=True) if self.cert else sock))
            except OSError as error:
                self.fail(error)
        return bool(ready)


class FilteredPort:
    """Emulates a firewalled port, where connection attempts time out, with a listener whose backlog is full."""

    def __init__(self, t, ip, port):
        self.socks, self.inbox = [socket.create_server((ip, port), backlog=0)], []
        for _ in range(3):
            self.socks.append(socket.socket())
            self.socks[-1].setblocking(False)
            self.socks[-1].connect_ex((ip, port))
        time.sleep(0.1)
        t.endpoints.append(self)

    def read(self, timeout):
        return False

    def close(self):
        for sock in self.socks:
            sock.close()


class NameServer:
    """A DNS server for a table of {name: [address or (priority, weight, port, target), ...]}.

    `NameServer.NODE` is the node configuration that selects it.
    """
    NODE = '[dns]\nservers = ["$d:5353"]\n'

    def __init__(self, t, table):
        self.table, self.inbox, self.is_open = table, [], True
        self.sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.sock.bind((t.ips["d"], 5353))
        self.sock.settimeout(0.2)
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()
        t.endpoints.append(self)

    def serve(self):
        while self.is_open:
            try:
                question, source = self.sock.recvfrom(1500)
            except OSError:
                continue
            labels, at = [], 12
            while question[at]:
                labels.append(question[at + 1:at + 1 + question[at]].decode().lower())
                at += 1 + question[at]
            wanted, = struct.unpack("!H", question[at + 1:at + 3])
            found = [data for kind, data in map(self.record, self.table.get(".".join(labels), ())) if kind == wanted]
            answers = b"".join(struct.pack("!HHHIH", 0xC00C, wanted, 1, 60, len(data)) + data for data in found)
            self.sock.sendto(question[:2] + struct.pack("!HHHHH", 0x8580, 1, len(found), 0, 0) + question[12:at + 5] + answers, source)

    @staticmethod
    def record(value):
        if isinstance(value, tuple):
            return 33, struct.pack("!HHH", *value[:3]) + b"".join(bytes([len(label)]) + label.encode() for label in value[3].split(".")) + b"\0"
        return (28, socket.inet_pton(socket.AF_INET6, value)) if ":" in value else (1, socket.inet_aton(value))

    def read(self, timeout):
        return False

    def close(self):
        self.is_open = False
        self.thread.join()
        self.sock.close()
