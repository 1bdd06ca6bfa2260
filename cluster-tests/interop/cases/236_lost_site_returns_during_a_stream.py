"""The site that streams a call to a voice agent is lost, and the call moves. The site's node then starts again.

Expected: The stream reconnects from the new site only. The returning node, whose state is old, opens no stream.
"""
import base64
import hashlib
import socketserver
import threading
import time

import rtp
from application import Application
from stacks import wait

SOURCE = "Holdline issue 71"
RFC = "Twilio, Media Streams"
SEVERITY = 4


def serve_agent(t):
    """Starts a WebSocket server that discards its messages. Returns the server and the list of its connections."""
    connections = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            headers = [line.split(b":", 1) for line in iter(lambda: self.rfile.readline().strip(), b"")]
            key = next(header[1].strip() for header in headers if header[0].lower() == b"sec-websocket-key")
            accept = base64.b64encode(hashlib.sha1(key + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest())
            self.wfile.write(b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: %s\r\n\r\n" % accept)
            connections.append(self.client_address)
            while self.rfile.read1():
                pass

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    server = Server((t.ips["d"], 8081), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server, connections


def run(t):
    app = Application(t, {"/": f'<Connect><Stream url="ws://{t.ips["d"]}:8081/"/></Connect>'})
    t.start_cluster(a='application = "app"', config=app.config, nodes=3, is_sites=True)
    a, audio = t.ua("a"), rtp.Stream(t, "a")
    server, connections = serve_agent(t)
    try:
        out = a.invite(t.uri("+49305550236"), body=audio.sdp())
        leg = out.leg(out.expect("200 INVITE"))
        leg.ack()
        assert wait(lambda: connections, 10), "no stream is opened"
        # The node must have stored the stream before it is killed.
        time.sleep(3)
        t.cluster.kill(11)
        deadline = time.time() + 20
        while len(connections) < 2:
            assert time.time() < deadline, "the stream does not reconnect"
            if request := leg.poll(["INVITE", "OPTIONS"], 0.2):
                a.reply(request, 200, body=audio.sdp() if request.method == "INVITE" else b"")
        t.cluster.start(11)
        t.cluster.wait_ready(11)
        time.sleep(2)
        t.check(len(connections) == 2, f"the agent has had {len(connections)} connections instead of 2")
    finally:
        server.shutdown()
        server.server_close()
