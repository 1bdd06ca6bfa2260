"""A phone behind NAT registers over UDP for an hour and stays idle, but its NAT binding expires within a minute.

Expected: The switch keeps the binding open, either with a keepalive every 30 s or by granting a short registration.
"""
import re

from sip import Registration

SOURCE = "baresip-studio #128, baresip #695, sipdroid #72, imsdroid #143, kamailio #3346"
RFC = "5626 4.4; 6223; 4787 4.3"
SEVERITY = 4


def run(t):
    t.start_cluster()
    b = t.ua("b", port=40123)
    response = Registration(b, t.user("b")).send(["<sip:b@192.168.1.23:5060>"], ["Expires: 3600"])
    granted = int(re.search(r"expires=(\d+)", response.get("contact")).group(1))
    t.check_feature(granted <= 60 or b.read(35), f"the registration was granted for {granted} s and no keepalive was sent within 35 s")
