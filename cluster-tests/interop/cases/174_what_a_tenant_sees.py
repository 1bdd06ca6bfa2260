"""A customer's token reads every GET endpoint of the OpenAPI document and every console page, and the customer sends the
carrier's BYE. A token with the role support reads the same.

Expected: The customer learns nothing about carriers, costs or other tenants, from no response and no filter, and its BYE
is rejected. The role support sees no complete phone number.
"""
import base64
import json
import re
import time
import urllib.error
import urllib.parse
import urllib.request

from sip import callee_leg, sdp

SOURCE = "issue 41"
RFC = "3261 12.2.2"
SEVERITY = 5
CONFIG = """
[[trunk]]
name = "acme-pbx"
tenant = "acme"
address = "$a:5060"
inbound.caller_ids = ["*"]

[[trunk]]
name = "zebra-east"
tenant = "wholesale"
role = "carrier"
address = "$b:5060"

[[trunk]]
name = "zebra-west"
tenant = "wholesale"
role = "carrier"
address = "$c:5060"
outbound = { callee = [{ prepend = "770177" }] }

[[trunk]]
name = "rival-pbx"
tenant = "rivalco"
address = "$d:5060"
inbound.caller_ids = ["*"]

[circuit_breaker]
enabled = false

[[route]]
name = "quagga"
prefix = "+49"
trunks = ["zebra-east", "zebra-west"]
"""
CALLER, ENDED, ACTIVE, FAILED = "+49305550174", "+49691234561", "+49691234562", "+49691234563"
OWN, FORWARD, OUTSIDER, RIVALS = "+49305550100", "+49408888888", "+49897654321", "+49711223344"
WITHHELD = "+49221998877"
MEDIA, COST, PHRASE = "198.51.100.174", "0.0073519", "Okapi Networks account 4711"
PASSPORT = base64.urlsafe_b64encode(json.dumps({"orig": {"tn": CALLER[1:]}}).encode()).decode().rstrip("=")


class Api:
    def __init__(self, t, token):
        self.url, self.token = f"http://{t.node}:8060", token

    def get(self, path, accept="*/*"):
        """Returns the status, and the headers with the body. Of a console page, it returns the first frame."""
        headers = {"Authorization": f"Bearer {self.token}", "Accept": accept}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        route, _, query = path.partition("?")
        if route == "/v1/events":
            # Read the retained events, because a stream that follows new ones never ends.
            query = {"after": "oldest", **dict(urllib.parse.parse_qsl(query)), "follow": "false"}
            path = f"{route}?{urllib.parse.urlencode(query)}"
        for _ in range(100):
            try:
                response = opener.open(urllib.request.Request(self.url + path, headers=headers), timeout=20)
            except urllib.error.HTTPError as error:
                response = error
            with response:
                is_page = path.startswith("/console/") and response.status == 200
                body = next(line for line in response if line.startswith(b"data:")) if is_page else response.read()
                if response.status not in (429, 503) and body.strip() != b"data: {}":
                    return response.status, f"{response.headers}\0{body.decode('latin-1')}"
            time.sleep(0.2)
        raise AssertionError(f"GET {path} is still rejected: {body}")

    def json(self, path):
        return json.loads(self.get(path)[1].split("\0", 1)[1])

    def walk(self, operations, names):
        """Returns the responses of all operations and console pages, with each of `names` in their paths."""
        found = {}
        for path, operation in operations.items():
            for concrete in {re.sub(r"\{\w+\}", urllib.parse.quote(name, safe=""), path) for name in names}:
                found[concrete] = self.get(concrete)
                if found[concrete][0] == 403:
                    break
            if "{" not in path and found[path][0] != 403:
                found[path + " as NDJSON"] = self.get(path, "application/x-ndjson")
                for name, value in variants(operation):
                    found[f"{path}?{name}={value}"] = self.get(f"{path}?{name}={value}")
        pages = ["calls", *(f"calls/{name}" for name in names if len(name) == 20)]
        for page in pages:
            found[page] = self.get(f"/console/live/{page}")
            links = re.findall(r'href=\\"#/([^"\\]+)', found[page][1].replace("&amp;", "&"))
            pages += [link for link in dict.fromkeys(links) if link not in pages and len(pages) < 40]
        return found


def parameters(operation):
    return [it for it in operation.get("parameters", []) if it.get("in") == "query" and it["name"] != "consistency"]


def variants(operation):
    """Yields the parameters that change the form of a response."""
    for parameter in parameters(operation):
        schema = json.dumps(parameter["schema"])
        values = [value for words in re.findall(r'"enum": (\[.*?\])', schema) for value in json.loads(words)]
        values += ["true"] if "boolean" in schema else []
        values += ["trunk", "trunk_in", "tenant", "destination", "prefix"] if parameter["name"] == "by" else []
        yield from ((parameter["name"], value) for value in values)


def place(t, caller, number, carriers, status=200, **options):
    """Places a call that the first carrier rejects. Returns the caller's leg, and the second carrier's INVITE."""
    out = caller.invite(t.uri(number), **options)
    first, second = carriers
    first.reply(first.expect("INVITE"), 503, reason=PHRASE, tag="okapi")
    got = second.expect("INVITE")
    headers = [f"X-Carrier: {PHRASE}", f'Reason: Q.850;cause=21;text="{PHRASE}"', f'Warning: 399 okapi "{PHRASE}"']
    second.reply(got, 183, reason=PHRASE, tag="okapi", headers=headers, body=sdp(MEDIA))
    second.reply(got, status, reason=PHRASE, tag="okapi", headers=headers, body=sdp(MEDIA) if status == 200 else b"")
    response = out.expect(f"{status} INVITE")
    out.leg(response).ack() if status == 200 else out.ack_failure(response)
    second.expect("ACK")
    return out.leg(response), got


def run(t):
    t.start_cluster(route="", config=CONFIG)
    host = t.cluster.live_host()

    def cli(*words):
        result = t.cluster.command(host, *words)
        assert result.returncode == 0, f"{words}: {result.stderr}"
        return result.stdout

    def token(name, *options):
        return Api(t, re.search(r"hlt_\w+", cli("token", "create", name, *options))[0])

    for deck, price in (("zebra-west", COST), ("retail", "0.02")):
        with open(f"{t.directory}/{deck}.csv", "w") as file:
            file.write(f"Prefix,Rate (EUR),Increment\n49,{price},60/60\n")
        cli("deck", "apply", deck, file.name, "--yes")
    cli("tenant", "set", "acme", "sell_deck=retail", "currency=EUR", "--yes")
    cli("number", "add", OWN, f"number:{FORWARD}", "--tenant", "acme")
    cli("number", "add", RIVALS, "trunk:rival-pbx")
    root, support = token("rival-boss", "--role", "admin"), token("helpdesk", "--role", "support")
    acme = token("boss", "--role", "admin", "--tenant", "acme")
    pbx, east, west, rival = (t.ua(name) for name in "abcd")
    # Events are retained only after a client has requested them.
    for api in (acme, support):
        api.get("/v1/events")

    own = {"frm": f'"+49 30 5550 174" <sip:{CALLER}@{pbx.ip}>', "headers": [f"Identity: e30.{PASSPORT}.c2ln;info=<https://x.example>"]}
    _, ended = place(t, pbx, ENDED, (east, west), **own)
    time.sleep(0.05)
    callee_leg(west, ended, "okapi").bye([f'Reason: Q.850;cause=16;text="{PHRASE}"'])
    pbx.reply(pbx.expect("BYE"), 200)
    _, active = place(t, pbx, ACTIVE, (east, west), **own)
    _, failed = place(t, pbx, FAILED, (east, west), 403, **own)
    # A carrier calls one of the customer's numbers, which is forwarded: the call is the customer's, but neither leg is.
    inbound = {"frm": f"<sip:{OUTSIDER}@{east.ip}>", "headers": [f"Diversion: <sip:+4989000@{east.ip}>"]}
    leg, forwarded = place(t, east, OWN, (east, west), callid="okapi-1", **inbound)
    t.hang_up(leg, callee_leg(west, forwarded, "okapi"))
    place(t, east, OWN, (east, west), callid="okapi-2", **inbound)
    withheld = {"frm": f"<sip:{WITHHELD}@{east.ip}>", "headers": ["Privacy: id"]}
    place(t, east, OWN, (east, west), 486, **withheld)
    leg, rivals = place(t, rival, "+49691234564", (east, west), frm=f"<sip:{RIVALS}@{rival.ip}>")
    t.hang_up(leg, callee_leg(west, rivals, "okapi"))

    forged = callee_leg(pbx, active, "okapi")
    forged.bye()
    t.check(forged.expect(lambda m: m.is_response and m.cseq[1] == "BYE").status == 403, "the customer's BYE on the carrier's leg got no 403")
    t.check(any(ACTIVE in call["to"] for call in root.json("/v1/calls")["items"]), "the customer's BYE ended the carrier's leg")

    document = root.json("/v1/openapi.json")["paths"]
    operations = {path: item["get"] for path, item in document.items() if "get" in item and path != "/v1/openapi.json"}
    calls = [call["id"] for call in root.json("/v1/traces?tenant=acme")["items"]]
    t.check(len(calls) == 6, f"the customer has {len(calls)} traces instead of 6")
    names = [*calls, "acme", "acme-pbx", OWN]
    legs = [value for invite in (ended, active, failed, forwarded) for value in (invite.callid, invite.tag("from"))]
    hidden = ["zebra", "wholesale", "quagga", "rival", "okapi", "770177", east.ip, west.ip, rival.ip, MEDIA, COST, RIVALS[1:], WITHHELD[1:], *legs]
    numbers = [number[1:] for number in (CALLER, ENDED, ACTIVE, FAILED, FORWARD, OUTSIDER, RIVALS)] + ["30 5550 174", PASSPORT]

    # Every planted string must be there to be found.
    readable = {path: it for path, it in operations.items() if re.match("/v1/(calls|cdrs|traces|stats)", path)}
    everything = "".join(text for _, text in root.walk(readable, calls).values()).lower()
    for word in hidden + numbers:
        t.check(word.lower() in everything, f"the administrator does not see {word}")
    packed = {ip: bytes(map(int, ip.split("."))).decode("latin-1").lower() for ip in (east.ip, west.ip)}
    for who, api, secrets, expected in (("the customer", acme, hidden, [ENDED, "0.02", pbx.ip]), ("support", support, numbers, ["+49691xxxxxx", "zebra-west"])):
        found = api.walk(operations, names)
        t.note(f"{who}: {len(found)} responses, {sum(status == 200 for status, _ in found.values())} with 200")
        for path, (status, text) in found.items():
            t.check(status < 500, f"{who}: {path}: {status} {text}")
            for word in secrets:
                at = max(text.lower().find(word.lower()), text.lower().find(packed.get(word, word.lower())))
                t.check(at < 0, f"{who} sees {word} in {path}: {text[max(0, at - 80):at + 80]!r}")
        for path in ("/v1/cdrs", "/v1/cdrs/export?format=csv") if api is acme else ("/v1/cdrs",):
            t.check(all(word in found[path][1] for word in expected), f"{who} misses its own data in {path}")
        t.check(expected[0] in found["/v1/events"][1], f"{who} misses its own events: {found['/v1/events']}")
        for path in (f"/v1/traces/{calls[-1]}", f"/v1/traces/{calls[-1]}/pcap", f"calls/{calls[-1]}"):
            t.check("INVITE" in found[path][1], f"{who} does not see the call in {path}: {found[path][1][:400]}")

    # A hidden value that exists must get the same response as one that does not.
    rivals_call = root.json("/v1/traces?tenant=rivalco")["items"][0]["id"]
    pairs = {
        "trunk": [("zebra-west", "bongo-west"), ("zebra-east", "bongo-east")],
        "tenant": [("rivalco", "bongoco")],
        "address": [(west.ip, "127.41.174.99")],
        "call_id|q": [(active.callid, "x" + active.callid[1:]), (ended.callid, "x" + ended.callid[1:]), ("okapi-1", "bongo-1"), ("okapi-2", "bongo-2")],
        "number|calle[er]|q": [(RIVALS, "+49711223355"), (WITHHELD, "+49221998866"), ("770177" + ENDED, "880188" + ENDED)],
        r"\{": [("zebra-west", "bongo-west"), ("rivalco", "bongoco"), (RIVALS, "+49711223355"), (rivals_call, rivals_call[:4] + "0" * 16)],
    }
    for path, operation in operations.items():
        if not operation.get("x-access", {}).get("one_tenant") or path == "/v1/audit":
            continue
        places = [(it["name"], f"{path}?{it['name']}={{}}") for it in parameters(operation)]
        for name, template in [("{", re.sub(r"\{\w+\}", "{}", path))] if "{" in path else places:
            for pair in (pair for pattern, some in pairs.items() if re.match(pattern, name) for pair in some):
                responses = [acme.get(template.replace("{}", urllib.parse.quote(value, safe=""))) for value in pair]
                bodies = [(status, re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z", "", text.split("\0", 1)[1]).replace(value, "")) for (status, text), value in zip(responses, pair)]
                t.check(bodies[0] == bodies[1], f"{template} reveals {pair[0]}: {bodies}")
    t.check(support.get(f"/v1/cdrs?callee={urllib.parse.quote(ENDED[:8])}*")[0] == 403, "support can search by prefix")
