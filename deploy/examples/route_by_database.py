#!/usr/bin/env python3
"""An application that connects each caller to the account manager that a database names.

Usage: route_by_database.py HOST:PORT DATABASE
WEBHOOK_SECRET is the tenant's `webhook_secret`, from `holdline tenant auth-token`.
"""

import base64
import hmac
import json
import os
import sqlite3
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

address, database = sys.argv[1:]
key = base64.b64decode(os.environ["WEBHOOK_SECRET"].removeprefix("whsec_"))


def is_authentic(headers, body):
    """Checks a Standard Webhooks signature. The `standardwebhooks` package does the same."""
    timestamp = headers.get("webhook-timestamp", "0")
    signed = f"{headers.get('webhook-id')}.{timestamp}.".encode() + body
    expected = b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256"))
    signatures = headers.get("webhook-signature", "").encode().split()
    return any(hmac.compare_digest(expected, it) for it in signatures) and abs(time.time() - int(timestamp)) < 300


def verbs(call):
    with closing(sqlite3.connect(database)) as db:
        rows = db.execute("SELECT manager FROM customers WHERE number = ?", [call["from"]]).fetchall()
    if not rows:
        return [{"verb": "reject"}]
    return [{"verb": "dial", "to": [manager for (manager,) in rows], "sequential": True, "timeout_s": 20}]


class Application(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not is_authentic(self.headers, body):
            return self.send_error(401)
        reply = json.dumps(verbs(json.loads(body))).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)


host, port = address.rsplit(":", 1)
server = ThreadingHTTPServer((host, int(port)), Application)
print("listening", flush=True)
server.serve_forever()
