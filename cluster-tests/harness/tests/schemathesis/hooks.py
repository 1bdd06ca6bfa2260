"""What a role may not see or do, for Schemathesis; run by tests/access.rs.

It goes by canaries in the cluster, and not only by what the document says of rights.
"""

import json
import os
import zlib

import schemathesis

ROLE, TENANT = os.environ["WHO"].split(":")
KNOWN = json.loads(os.environ["KNOWN"])
CALLS = [call["id"] for call in KNOWN["calls"]]
RECORDS = [cdr["call"] for cdr in KNOWN["cdrs"]]
assert CALLS and RECORDS

HIDDEN = ["canary-secret", KNOWN["root"]]
if TENANT:
    HIDDEN += ["canary-tenant", "canary-trunk", '"default"']
if TENANT or ROLE in ("viewer", "billing"):
    HIDDEN += ["canary-person", *CALLS]
if TENANT or ROLE == "viewer":
    HIDDEN += RECORDS + [cdr["to"] for cdr in KNOWN["cdrs"]]

# Random names find nothing: every other request asks for what is there.
THERE = {
    "calls": CALLS + RECORDS,
    "users": ["canary-person@users.test", "ann@own.test"],
    "registrations": ["canary-person@users.test", "ann@own.test"],
    "bans": ["127.0.0.249"],
    "trunks": ["canary-trunk", "own-trunk"],
    "tenants": ["canary-tenant", "own"],
    "domains": ["users.test", "own.test"],
}


@schemathesis.hook
def before_call(ctx, case, kwargs):
    subject = case.operation.path.removeprefix("/v1/").split("/")[0]
    for name, value in (case.path_parameters or {}).items():
        dice = zlib.crc32(ascii((value, case.query)).encode())
        if subject in THERE and dice % 2:
            case.path_parameters[name] = THERE[subject][dice // 2 % len(THERE[subject])]
        # The token that asks has to outlive the run.
        if subject == "tokens" and str(value).startswith("fuzz-"):
            case.path_parameters[name] = "ann"


@schemathesis.check
def keeps_to_its_role(ctx, response, case):
    path, method = case.operation.path, case.method.upper()
    is_done = response.status_code < 300
    access = case.operation.definition.raw.get("x-access")
    if access and method == case.operation.method.upper():
        may = ROLE in access["roles"] and (not TENANT or access["one_tenant"])
        assert may or not is_done, f"{ROLE} of {TENANT or 'all'} was let in"
    assert ROLE != "viewer" or method in ("GET", "HEAD") or not is_done, "a viewer has changed something"
    # A backup is all there is.
    if path == "/v1/openapi.json" or (path, ROLE, TENANT) == ("/v1/snapshot", "admin", ""):
        return
    body = response.content.decode(errors="replace")
    # An error may repeat what was asked, and so does the audit log.
    asked = "" if is_done else str((case.path_parameters, case.query, case.body))
    if path == "/v1/audit" and is_done:
        body = json.dumps([{**entry, "action": None} for entry in json.loads(body)["items"]])
    shown = [word for word in HIDDEN if word in body and word.strip('"') not in asked]
    assert not shown, f"{ROLE} of {TENANT or 'all'} was shown {shown}"
