"""Kamailio is a carrier that demands registration. The cluster has two accounts there, over UDP and over TCP, and a
third with a wrong password. The site that holds a registration is then lost.

Expected: Calls work in both directions and belong to the right trunk, before and after the loss. The Call-ID stays and
the CSeq rises. The wrong password raises an alarm with the response. A removed trunk is unregistered.
"""
import glob
import json
import re

import sip
import stacks

SOURCE = "Kamailio 5.6 (registrar, usrloc, auth)"
RFC = "3261 10.2, 22.2"
SEVERITY = 5

ACCOUNTS = {"acme": "udp", "beta": "tcp"}


class Carrier(stacks.Program):
    def __init__(self, t):
        self.ip, self.pstn = t.ips["b"], t.ips["c"]
        super().__init__(t, "kamailio", 5060, "udp")

    def launch(self):
        return self.spawn("/usr/sbin/kamailio", "-f", f"{stacks.HERE}/../../harness/peers/carrier.cfg", "-DD", "-E", "-m", "32",
                          "-Y", self.directory, "-L", glob.glob("/usr/lib/*/kamailio/modules/")[0],
                          "-A", f'PSTN_IP="{self.pstn}"', "-A", f'PSTN="sip:{self.pstn}:5060"',
                          "-l", f"udp:{self.ip}:5060", "-l", f"tcp:{self.ip}:5060")

    def saved(self, user):
        """Returns the Call-ID, CSeq, source and expiry of each REGISTER that was accepted."""
        with open(self.log) as log:
            found = re.findall(rf"saved {user} (\S+) (\d+) (\S+) expires=(\d+)", log.read())
        return [(callid, int(cseq), source, int(expires)) for callid, cseq, source, expires in found]


def trunk(user, transport, password):
    return (f'[[trunk]]\nname = "{user}"\nrole = "carrier"\naddress = "$b:5060"\ntransport = "{transport}"\nregister = true\n'
            f'credentials = {{ username = "{user}", password = "{password}" }}\n'
            'registration = { expires_s = 10, account_header = "from" }\n\n')


def calls(t, pbx, pstn, carrier, digit):
    """Places a call in each direction for each account, and checks the CDRs."""
    for index, user in enumerate(ACCOUNTS, 1):
        number = f"+331555{digit}{index}"
        invite = pstn.invite(f"sip:{user}@{carrier.ip}", to=f"<sip:{number}@{carrier.ip}>")
        complete(t, invite, pbx, number)
        number = f"+49{index}555{digit}"
        got = complete(t, pbx.invite(f"sip:{number}@{pbx.node[0]}", frm=f"<sip:+3315550100@{pbx.ip}>"), pstn, number)
        t.check("+3315550100" in got.get("p-asserted-identity", ""), "the caller ID is not asserted")
    cdrs = t.cluster.cdrs(4 * digit)
    inbound = [cdr["trunk_in"] for cdr in cdrs if f"+331555{digit}" in cdr["to"]]
    t.check(sorted(inbound) == list(ACCOUNTS), f"the inbound calls belong to {inbound}")


def complete(t, invite, callee, number):
    got = callee.expect("INVITE")
    t.check(f":{number}@" in got.start, f"expected a call to {number}: {got.start}")
    callee.reply(got, 200, tag="t", body=sip.sdp())
    leg = invite.leg(invite.expect("200 INVITE"))
    leg.ack()
    callee.expect("ACK")
    t.hang_up(leg, sip.callee_leg(callee, got, "t"))
    return got


def run(t):
    carrier = Carrier(t)
    pbx, pstn = t.ua("a"), t.ua("c", node=(carrier.ip, 5060))
    config = "".join(trunk(user, transport, f"secret-{user}") for user, transport in ACCOUNTS.items()) + trunk("wrong", "udp", "x")
    config += "".join(f'[[route]]\nprefix = "+49{index}"\ntrunks = ["{user}"]\n\n' for index, user in enumerate(ACCOUNTS, 1))
    t.start_cluster(config + "[alarms]\nraise_after_ms = 500\n", nodes=3, is_sites=True,
                    a='role = "customer"\ninbound.caller_ids = ["*"]')
    cluster = t.cluster
    assert stacks.wait(lambda: all(map(carrier.saved, ACCOUNTS)), 20), "the accounts are not registered"
    calls(t, pbx, pstn, carrier, 1)
    alarms = lambda: cluster.command(11, "alarm", "list").stdout
    t.check(stacks.wait(lambda: "sip:wrong@" in alarms() and "401 Unauthorized" in alarms(), 15), f"alarms: {alarms()}")
    listed = cluster.command(11, "trunk", "list").stdout
    t.note(listed + cluster.command(11, "trunk", "show", "acme").stdout + alarms())
    t.check(len(re.findall(r"(?m) registered$", listed)) == 2 and " failed\n" in listed, listed)
    t.check('holdline_trunk_registrations{trunk="acme"} 1' in cluster.get(11, "/metrics"), "the metric is missing")

    lost = carrier.saved("acme")[-1][2]
    cluster.kill(int(lost.split(".")[-1]))
    host = cluster.live_host()
    pbx.node = (f"{t.network}.{host}", 5060)
    has_moved = lambda: all(carrier.saved(user)[-1][2] != lost for user in ACCOUNTS)
    assert stacks.wait(has_moved, 15), "the carrier still has the lost address"
    trunks = lambda: json.loads(cluster.get(host, "/v1/trunks"))["items"]
    assert stacks.wait(lambda: [it["state"] for trunk in trunks() for it in trunk["registrations"]].count("registered") == 2, 5)
    calls(t, pbx, pstn, carrier, 2)

    for command in (("route", "remove", "+491", "--yes"), ("trunk", "remove", "acme", "--yes")):
        result = cluster.command(host, *command)
        assert result.returncode == 0, result.stderr
    t.check(stacks.wait(lambda: carrier.saved("acme")[-1][3] == 0, 5), "the removed trunk is not unregistered")
    t.check(pstn.invite(f"sip:acme@{carrier.ip}").expect(sip.final).status == 480, "the carrier still has a binding")
    for user in ACCOUNTS:
        callids, cseqs, _, _ = zip(*carrier.saved(user))
        t.check(len(set(callids)) == 1 and list(cseqs) == sorted(cseqs), f"{user}: {carrier.saved(user)}")
