"""A SHAKEN certificate authority (openssl), its HTTPS repository, and Debian's secsipidx as the other provider."""
import base64
import http.server
import json
import ssl
import subprocess
import threading
import time

from peers import certificate

# A TNAuthList with the service provider code 1234.
TN_AUTH_LIST = "1.3.6.1.5.5.7.1.26=DER:30:08:a0:06:16:04:31:32:33:34"


def run(t, *words):
    return subprocess.run(words, cwd=t.directory, capture_output=True, text=True)


class Repository:
    """Serves the case's directory at https://localhost. It never responds to a request for /hang."""

    def __init__(self, t):
        certificate(t, "web", "localhost")
        self.t, self.requests, self.closed = t, [], threading.Event()
        repository = self

        class Handler(http.server.SimpleHTTPRequestHandler):
            def do_GET(self):
                repository.requests.append(self.path)
                repository.closed.wait() if self.path == "/hang" else super().do_GET()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), lambda *args: Handler(*args, directory=t.directory))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(f"{t.directory}/web.pem", f"{t.directory}/web.key")
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.closed.set()
        self.server.shutdown()

    def url(self, name):
        return f"https://localhost:{self.server.server_port}/{name}"

    def issue(self, name, extensions=TN_AUTH_LIST, days=90):
        """Writes NAME.key as `openssl ecparam` does, and the certificate NAME.pem."""
        with open(f"{self.t.directory}/{name}.ext", "w") as file:
            file.write(f"keyUsage=critical,digitalSignature\n{extensions}\n")
        for words in (f"ecparam -name prime256v1 -genkey -noout -out {name}.key",
                      f"req -new -key {name}.key -subj /CN=SHAKEN-{name} -out {name}.csr",
                      f"x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days {days} -extfile {name}.ext -out {name}.pem"):
            run(self.t, "openssl", *words.split()).check_returncode()

    def config(self, name):
        """Returns the [stir] table of a switch that signs as NAME."""
        return (f'[stir]\nkey = "$dir/{name}.key"\ncertificate = "$dir/{name}.pem"\ncertificate_url = "{self.url(name + ".pem")}"\n'
                'roots = "$dir/ca.pem"\ntls_ca = "$dir/ca.pem"\nallow_addresses = ["127.0.0.1/32"]\n')

    def sign(self, name, orig, dest, attest="A", ahead=0, url=None):
        """Returns an Identity header that secsipidx has signed. `ahead` moves its date by that many seconds."""
        url = url or self.url(f"{name}.pem")
        if ahead:
            header = {"alg": "ES256", "ppt": "shaken", "typ": "passport", "x5u": url}
            claims = {"attest": attest, "dest": {"tn": [dest]}, "iat": int(time.time()) + ahead, "orig": {"tn": orig}, "origid": "x"}
            done = run(self.t, "secsipidx", "-sign", "-header", json.dumps(header), "-payload", json.dumps(claims), "-k", f"{name}.key")
            parameters = f";info=<{url}>;alg=ES256;ppt=shaken"
        else:
            done = run(self.t, "secsipidx", "-sign-full", "-orig-tn", orig, "-dest-tn", dest, "-attest", attest, "-x5u", url, "-k", f"{name}.key")
            parameters = ""
        done.check_returncode()
        return f"Identity: {done.stdout.split()[-1]}{parameters}"

    def is_accepted(self, name, identity):
        """Returns whether secsipidx accepts an Identity header as signed by NAME."""
        done = run(self.t, "secsipidx", "-check", "-identity", identity, "-p", f"{name}.pem", "-expire", "60", "-ca-file", "ca.pem",
                   "-cert-verify", "5")
        return done.returncode == 0


def claims(identity):
    return json.loads(base64.urlsafe_b64decode(identity.split(".")[1] + "=="))
