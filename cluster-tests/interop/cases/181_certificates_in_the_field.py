"""Carriers and PBXs have certificates that no public CA would issue, or send their chains incomplete or out of order.

Expected: Each is reached with the trunk's own settings, and with no other trunk's.
"""
import pathlib
import subprocess

from peers import Server, TLS, certificate
from sip import final

SOURCE = "cases 105 and 108; Asterisk's ast_tls_cert"
RFC = "5922 7.1; 5280 4.1.2.1; 8446 4.4.2"
SEVERITY = 4


def run(t):
    def openssl(words):
        return subprocess.run(["openssl", *words.split()], cwd=t.directory, check=True, capture_output=True, text=True).stdout

    def issue(name, by="ca", extensions="", days=2):
        """Without extensions, OpenSSL before 3.2 creates a version 1 certificate."""
        file(f"{name}.ext").write_text(extensions)
        openssl(f"req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}.example -keyout {name}.key -out {name}.csr")
        openssl(f"x509 -req -in {name}.csr -CA {by}.pem -CAkey {by}.key -days {days} -out {name}.pem" + f" -extfile {name}.ext" * bool(extensions))

    def join(name, *parts):
        file(f"{name}.pem").write_text("".join(file(f"{part}.pem").read_text() for part in parts))

    file = lambda name: pathlib.Path(t.directory, name)
    authority, named = "basicConstraints=critical,CA:TRUE", lambda name: f"subjectAltName=DNS:{name}.example"
    certificate(t, "own", "own.example", self_signed=True)
    certificate(t, "private", "private.example", self_signed=True)
    issue("upper", extensions=authority)
    issue("lower", "upper", authority)
    for name, by, extensions in (("v1", "ca", ""), ("cn", "ca", "extendedKeyUsage=serverAuth"), ("ip", "ca", f"subjectAltName=IP:{t.ips['b']}"),
                                 ("bare", "lower", named("bare")), ("mixed", "lower", named("mixed")), ("theirs", "private", named("theirs"))):
        issue(name, by, extensions)
    issue("expired", days=-1)
    join("mixed", "mixed", "upper", "lower")
    # Our own chain is in reverse order, and our key is RSA in PKCS #1.
    openssl("genrsa -traditional -out node.key 2048")
    openssl("req -new -key node.key -subj /CN=node.example -out node.csr")
    file("node.ext").write_text(named("node"))
    openssl("x509 -req -in node.csr -CA lower.pem -CAkey lower.key -days 2 -extfile node.ext -out node.pem")
    join("node", "upper", "lower", "node")
    pin = 'tls_fingerprints = ["%s"]' % openssl("x509 -in own.pem -noout -fingerprint -sha256").split("=")[1].strip()
    trunks = [("v1", "", True), ("cn", "", True), ("ip", "", True), ("mixed", "", True), ("expired", "", False),
              ("bare", 'tls_ca = "$dir/lower.pem"', True), ("bare", "", False),
              ("theirs", 'tls_ca = "$dir/private.pem"', True), ("theirs", "", False), ("cn", 'tls_ca = "$dir/private.pem"', False),
              ("own", pin, True), ("own", 'tls_ca = "$dir/own.pem"', True), ("own", "", False), ("cn", pin, False)]
    config, peers = "", {}
    for index, (name, keys, _) in enumerate(trunks, 10):
        if name not in peers:
            peers[name] = t.ua("b", Server, port=5100 + index, cert=name, request_cert=True)
        config += (f'[[trunk]]\nname = "t{index}"\naddress = "$b:{peers[name].port}"\ntransport = "tls"\nsources = []\n{keys}\n'
                   + f'tls_server_name = "{name}.example"\n' * (name != "ip") + f'[[route]]\nprefix = "+44{index}"\ntrunks = ["t{index}"]\n')
    t.start_cluster(a="", config=config, node=TLS)
    a = t.ua("a")
    for index, (name, keys, is_reached) in enumerate(trunks, 10):
        out = a.invite(t.uri(f"+44{index}5550181"))
        got = peers[name].poll("INVITE", 5 if is_reached else 1)
        t.check(bool(got) == is_reached, f"{name} with {keys or 'no keys'}: reached is {bool(got)}; TLS errors: {peers[name].failures}")
        if got:
            t.check(got.src.peer_names == ["node.example"], f"the switch presented {got.src.peer_names}")
            peers[name].reply(got, 486, tag="x")
        out.expect(final)
