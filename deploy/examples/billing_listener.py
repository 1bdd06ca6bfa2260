#!/usr/bin/env python3
"""Stores the price of each completed call in SQLite, once, across restarts and node failures.

Usage: billing_listener.py DATABASE
HOLDLINE_URL lists the nodes, separated by commas. HOLDLINE_TOKEN_FILE holds an API token.
"""

import json
import os
import sqlite3
import sys
import time
from http.client import HTTPException
from itertools import cycle
from pathlib import Path
from urllib.request import Request, urlopen

token = Path(os.environ["HOLDLINE_TOKEN_FILE"]).read_text().strip()
db = sqlite3.connect(sys.argv[1])
db.execute("CREATE TABLE IF NOT EXISTS charges (event PRIMARY KEY, call, tenant, seconds, price, currency)")
(last_id,) = db.execute("SELECT event FROM charges ORDER BY rowid DESC").fetchone() or [None]


def store(event):
    if event.get("type") != "call.completed":
        return print(f"events may be missing; reconcile with the CDRs: {event}", flush=True)
    call = event["data"]
    price, currency = call.get("price"), call.get("currency")  # absent if the call is not rated
    row = [event["id"], call["call_id"], event["tenant"], call["duration_s"], price, currency]
    # An event may arrive twice, but its ID is stable.
    with db:
        db.execute("INSERT OR IGNORE INTO charges VALUES (?, ?, ?, ?, ?, ?)", row)
    print(call["status"], call["to"], price, currency, flush=True)


for node in cycle(os.environ["HOLDLINE_URL"].split(",")):
    headers = {"Authorization": f"Bearer {token}"} | ({"Last-Event-ID": last_id} if last_id else {})
    try:
        with urlopen(Request(f"{node}/v1/events?type=call.completed", headers=headers), timeout=60) as stream:
            print("listening", flush=True)
            fields = {}
            for line in stream:
                name, _, value = line.decode().rstrip("\n").partition(":")
                fields[name] = value.strip()
                if line == b"\n":
                    if "data" in fields:
                        store(json.loads(fields["data"]))
                    last_id, fields = fields.get("id", last_id), {}
    except (OSError, HTTPException) as error:
        print(f"{node}: {error}", file=sys.stderr)
    time.sleep(0.5)
