"""A user calls the number of another tenant's phone, which forwards the call to a carrier.

Expected: The caller's tenant sees its call, but neither where it was forwarded to nor the dialog with the carrier.
"""
import json
import os
import subprocess

from sip import Registration, invite_as_user, sdp

SOURCE = "issue 40"
RFC = "5806"
SEVERITY = 4
DOMAINS = "".join(f'[[domain]]\nname = "{name}.example"\ntenant = "{name}"\n' for name in ("acme", "beta"))
PASSWORD, PRIVATE = "pass-word-12345", "+49408888888"


def run(t):
    t.start_cluster(b="", config=DOMAINS)
    host = t.cluster.live_host()

    def cli(*words, token=t.cluster.token_file(host)):
        command = [t.cluster.binary, "--url", f"http://{t.cluster.network}.{host}:8060", "--token-file", token, *words]
        return subprocess.run(command, check=True, capture_output=True, text=True, stdin=subprocess.DEVNULL).stdout

    def secret(name, text):
        with open(f"{t.directory}/{name}", "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(text)
        return file.name

    for aor in ("alice@acme.example", "eve@beta.example"):
        cli("user", "add", aor, "--password-file", secret("password", PASSWORD))
    cli("number", "add", "+4930555100", "user:alice@acme.example")
    beta = secret("beta", max(cli("token", "create", "beta", "--role", "operator", "--tenant", "beta").split(), key=len))
    carrier, alice, eve = t.ua("b"), t.ua("c"), t.ua("d")
    Registration(alice, ("alice", "acme.example", PASSWORD)).send([alice.own_contact()])
    out = invite_as_user(eve, ("eve", "beta.example", PASSWORD), "sip:+4930555100@beta.example")
    alice.reply(alice.expect("INVITE"), 302, tag="x", headers=[f"Contact: <sip:{PRIVATE}@x>"], contact=None)
    got = carrier.expect("INVITE")
    carrier.reply(got, 200, tag="y", body=sdp())
    out.leg(out.expect("200 INVITE")).ack()
    carrier.expect("ACK")

    call = json.loads(cli("call", "list", "-o", "json", token=beta))["items"][0]["id"]
    show = ("call", "show", call, "-o", "json")
    everything, shown = cli(*show), cli(*show, token=beta)
    for detail in (PRIVATE, carrier.ip, got.callid, got.tag("from")):
        t.check(detail in everything, f"the administrator does not see {detail}")
        t.check(detail not in shown, f"the caller's tenant sees {detail}")
