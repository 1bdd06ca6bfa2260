#!/usr/bin/env python3
"""Calls an agent, and connects the customer once the agent has answered.

Usage: click_to_call.py CALLER_ID AGENT CUSTOMER
HOLDLINE_URL lists the nodes, separated by commas. HOLDLINE_TOKEN_FILE holds an API token.
"""

import json
import os
import sys
import time
import uuid
from itertools import cycle, islice
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

caller_id, agent, customer = sys.argv[1:]
nodes = os.environ["HOLDLINE_URL"].split(",")
token = Path(os.environ["HOLDLINE_TOKEN_FILE"]).read_text().strip()

body = json.dumps({"from": caller_id, "to": agent, "connect_to": customer}).encode()
headers = {
    "Authorization": f"Bearer {token}",
    "Content-Type": "application/json",
    # Every try has the same key, so the call is placed once, whichever nodes receive them.
    "Idempotency-Key": str(uuid.uuid4()),
}

for node in islice(cycle(nodes), 10):
    try:
        with urlopen(Request(f"{node}/v1/calls", body, headers), timeout=20) as response:
            print(json.load(response)["id"])
            sys.exit()
    except HTTPError as error:
        if error.code != 429 and error.code < 500:
            sys.exit(f"rejected: {error.read().decode()}")
        time.sleep(int(error.headers.get("Retry-After", 1)))
    except OSError as error:
        print(f"{node}: {error}", file=sys.stderr)
        time.sleep(0.2)
sys.exit("no node confirmed the call")
