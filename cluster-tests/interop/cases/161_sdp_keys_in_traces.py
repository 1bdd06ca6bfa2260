"""A call with SRTP and ICE keys in its SDP is traced with the default settings and a HEP collector.

Expected: The ladder, the pcap file and HEP all show the SDP, and none of them shows a key.
"""
import socket
from pathlib import Path

from sip import sdp

SOURCE = "our own review of what traces disclose"
RFC = "4568 8.3; 8839 5.4; 4567 3.1; 8866 5.12"
SEVERITY = 3
KEYS = b"a=crypto:1 AES_CM_128_HMAC_SHA1_80 inline:SECRET1\r\na=ice-pwd:SECRET2\r\nk=clear:SECRET3\r\na=key-mgmt:mikey SECRET4\r\n"


def run(t):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as collector:
        collector.bind((t.ips["d"], 9060))
        collector.settimeout(10)
        t.start_cluster(a="", b="", config='[[trace.hep]]\nname = "homer"\naddress = "$d:9060"\n')
        t.hang_up(*t.call(t.ua("a"), t.ua("b"), "+49305550161", sdp_a=sdp() + KEYS, sdp_b=sdp(port=42000) + KEYS))
        hep = b""
        while b"BYE sip:" not in hep:
            hep += collector.recv(65535)
    trace = lambda *flags: t.cluster.command(t.cluster.live_host(), "call", "trace", "+49305550161", *flags).stdout
    pcap = Path(t.directory, "call.pcapng")
    trace("--pcap", str(pcap))
    for name, output in {"the ladder": trace("--messages").encode(), "the pcap file": pcap.read_bytes(), "HEP": hep}.items():
        t.check(output.count(b"AES_CM_128_HMAC_SHA1_80 inline:XXXXXXX") >= 4, f"{name} lacks the SDP of a message")
        t.check(b"SECRET" not in output, f"{name} shows a key")
