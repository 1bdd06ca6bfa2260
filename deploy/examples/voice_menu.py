#!/usr/bin/env python3
"""A voice menu with two levels, in TwiML.

Usage: voice_menu.py HOST:PORT
Before you expose it, check the signature of each request, as route_by_database.py does.
"""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

MAIN = """
<Gather numDigits="1" action="/choice" timeout="30">
  <Say>Welcome. For sales, press 1. For the status of an order, press 2.</Say>
</Gather>
<Redirect>/</Redirect>"""

ORDER = """
<Gather action="/order" timeout="30">
  <Say>Enter your order number, followed by the pound key.</Say>
</Gather>
<Redirect>/</Redirect>"""


def verbs(path, digits):
    if path == "/choice" and digits == "1":
        return "<Dial>+4930123456</Dial>"
    if path == "/choice" and digits == "2":
        return ORDER
    if path == "/order" and digits.isdigit():
        return f"<Say>Order {' '.join(digits)} is on its way. Goodbye.</Say>"
    return MAIN


class Application(BaseHTTPRequestHandler):
    def do_POST(self):
        fields = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        digits = fields.get("Digits", "")
        print(self.path, digits, flush=True)
        reply = f"<Response>{verbs(self.path, digits)}</Response>".encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/xml")
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    def log_message(self, *_):
        pass


host, port = sys.argv[1].rsplit(":", 1)
server = ThreadingHTTPServer((host, int(port)), Application)
print("listening", flush=True)
server.serve_forever()
