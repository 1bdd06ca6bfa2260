"""Schemathesis hooks that check what each role may read and change. Run by tests/access.rs.

The checks search responses for canary values, so they do not rely only on the permissions in the OpenAPI document.
"""

import atexit
import json
import os
import zlib

import schemathesis
from schemathesis.config import OperationConfig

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

# Random names match nothing, so half of the requests use an existing resource instead.
EXISTING = {
    "calls": CALLS + RECORDS,
    "users": ["canary-person@users.test", "ann@own.test"],
    "registrations": ["canary-person@users.test", "ann@own.test"],
    "bans": ["127.0.0.249"],
    "trunks": ["canary-trunk", "own-trunk"],
    "tenants": ["canary-tenant", "own"],
    "domains": ["users.test", "own.test"],
}

NOT_CALLED = set()


def may_call(definition):
    access = definition.get("x-access")
    return not access or (ROLE in access["roles"] and (not TENANT or access["one_tenant"]))


@schemathesis.hook
def after_load_schema(ctx, schema):
    """Spends the time on the operations whose handlers this role reaches."""
    for path, methods in schema.raw_schema["paths"].items():
        for method, definition in methods.items():
            label = f"{method.upper()} {path}"
            NOT_CALLED.add(label)
            # Coverage sends about 45 requests per operation.
            brief = {"include-name": label, "phases": {"coverage": {"enabled": False}}}
            if not may_call(definition):
                brief["generation"] = {"max-examples": 2}
            # A change that is not restricted to a tenant runs the same code as the admin's.
            if not may_call(definition) or (method != "get" and not TENANT and ROLE != "admin"):
                schema.config.operations.operations.append(OperationConfig.from_dict(brief))


@atexit.register
def every_operation_was_called():
    # Schemathesis leaves out the operation that serves the document.
    if missing := NOT_CALLED - {"GET /v1/openapi.json"}:
        print(f"{ROLE} of {TENANT or 'all'} never called {sorted(missing)}", flush=True)
        os._exit(1)


@schemathesis.hook
def before_call(ctx, case, kwargs):
    subject = case.operation.path.removeprefix("/v1/").split("/")[0]
    # A stream that follows new events never ends.
    if case.operation.path == "/v1/events":
        case.query = {**(case.query or {}), "follow": "false"}
    for name, value in (case.path_parameters or {}).items():
        digest = zlib.crc32(ascii((value, case.query)).encode())
        if subject in EXISTING and digest % 2:
            case.path_parameters[name] = EXISTING[subject][digest // 2 % len(EXISTING[subject])]
        # Do not let the fuzzer revoke its own token.
        if subject == "tokens" and str(value).startswith("fuzz-"):
            case.path_parameters[name] = "ann"


@schemathesis.check
def respects_role(ctx, response, case):
    path, method = case.operation.path, case.method.upper()
    succeeded = response.status_code < 300
    if method == case.operation.method.upper():
        NOT_CALLED.discard(case.operation.label)
        may = may_call(case.operation.definition.raw)
        assert may or not succeeded, f"{ROLE} of {TENANT or 'all'} was granted access"
    assert ROLE != "viewer" or method in ("GET", "HEAD") or not succeeded, "a viewer made a change"
    # The OpenAPI document is public, and a backup contains everything.
    if path == "/v1/openapi.json" or (path, ROLE, TENANT) == ("/v1/snapshot", "admin", ""):
        return
    body = response.content.decode(errors="replace")
    # Errors and the audit log may echo the request.
    echoed = "" if succeeded else str((case.path_parameters, case.query, case.body))
    if path == "/v1/audit" and succeeded:
        body = json.dumps([{**entry, "action": None} for entry in json.loads(body)["items"]])
    shown = [word for word in HIDDEN if word in body and word.strip('"') not in echoed]
    assert not shown, f"{ROLE} of {TENANT or 'all'} was shown {shown}"
