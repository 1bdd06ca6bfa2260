"""baresip, Linphone, Twinkle, sipsak and SIPp register with nothing configured but an account.

Expected: Each is registered with the switch's default settings, also with a login of the form user@domain. A wrong
password is not accepted, is logged with the user's name, and can be traced.
"""
import os
from pathlib import Path

from stacks import HOST, Baresip, Linphone, Program, wait

SOURCE = "pjproject #2712, twinkle #233, baresip #3006"
RFC = "3261 22.4; 8760 2.4"
SEVERITY = 5
PASSWORD = "pass-word-160"


class BaresipClient(Baresip):
    def account(self):
        login = f";auth_user={self.name}@{self.domain}" if "qualified" in self.name else ""
        password = "wrong" if "wrong" in self.name else PASSWORD
        return f"<sip:{self.name}@{self.domain}>;auth_pass={password}{login}"


class LinphoneClient(Linphone):
    def launch(self):
        process = super().launch()
        process.stdin.write(f"register sip:{self.name}@{self.domain} sip:{self.domain} {PASSWORD}\n".encode())
        process.stdin.flush()
        return process


class Twinkle(Program):
    def launch(self):
        os.makedirs(f"{self.directory}/.twinkle")
        self.write(".twinkle/twinkle.sys", f"sip_port={self.port}\n")
        self.write(".twinkle/twinkle.cfg",
                   f"user_name={self.name}\nuser_domain={self.domain}\nauth_name={self.name}\nauth_pass={PASSWORD}\n")
        return self.spawn("twinkle-console")


class Sipsak(Program):
    def launch(self):
        return self.spawn("sipsak", "-U", "-s", f"sip:{self.name}@{self.domain}", "-a", PASSWORD, "-H", HOST, "-x", "600",
                          "-C", f"sip:{self.name}@{HOST}:{self.port}")


class Sipp(Program):
    def launch(self):
        register = lambda cseq, credentials: f"""<send retrans="500"><![CDATA[
REGISTER sip:{self.domain} SIP/2.0
Via: SIP/2.0/[transport] [local_ip]:[local_port];branch=[branch]
From: <sip:{self.name}@{self.domain}>;tag=1
To: <sip:{self.name}@{self.domain}>
Call-ID: [call_id]
CSeq: {cseq} REGISTER
Contact: <sip:{self.name}@[local_ip]:[local_port]>
{credentials}Content-Length: 0

]]></send>"""
        self.write("register.xml", '<?xml version="1.0"?>\n<scenario name="register">' + register(1, "")
                   + '<recv response="401" auth="true"/>' + register(2, "[authentication]\n") + '<recv response="200"/></scenario>')
        return self.spawn("sipp", "-sf", "register.xml", "-m", "1", "-i", HOST, "-p", str(self.port), "-nostdin",
                          "-au", self.name, "-ap", PASSWORD, self.server)


CLIENTS = {"baresip": BaresipClient, "baresip-qualified": BaresipClient, "linphone": LinphoneClient, "twinkle": Twinkle,
           "sipsak": Sipsak, "sipp": Sipp, "baresip-wrong": BaresipClient}


def run(t):
    # Without DNS, only an address can be both the domain and the server. SIPp can tell them apart.
    t.start_cluster(config='[[domain]]\nname = "$ip"\n')
    host = t.cluster.hosts[0]
    domains = {name: t.user("a")[1] if name == "sipp" else t.node for name in CLIENTS}
    users = Path(t.directory, "clients.csv")
    users.write_text("".join(f"{name}@{domain},{PASSWORD}\n" for name, domain in domains.items()))
    result = t.cluster.command(host, "user", "import", "--yes", str(users))
    assert result.returncode == 0, result.stderr
    for index, (name, client) in enumerate(CLIENTS.items()):
        type(name, (client,), {"domain": domains[name], "server": t.node})(t, name, 16000 + 4 * index, "udp")
    is_registered = lambda name: f'"{name}@{domains[name]}"' in t.cluster.get(host, "/v1/registrations")
    for name in [name for name in CLIENTS if "wrong" not in name]:
        t.check(wait(lambda: is_registered(name), 20), f"{name} does not register")
    wrong, log = f"baresip-wrong@{t.node}", Path(t.directory, f"node-{host}.log")
    is_logged = lambda: any("registration.failed" in line and wrong in line for line in log.read_text().splitlines())
    t.check(wait(is_logged, 10), "no log line names the user with the wrong password")
    trace = lambda: t.cluster.command(host, "call", "trace", wrong).stdout
    t.check(wait(lambda: "could not register" in trace(), 10), f"the failed REGISTER has no trace: {trace()}")
    t.note(trace())
    t.check(not is_registered("baresip-wrong"), "a wrong password is accepted")
