"""Two baresip phones, each behind a record-routing Kamailio, lose the site that carries their call.

Expected: Over UDP and TCP, an established call moves to another site, and a BYE from either party reaches the other. A
ringing call connects, or its callee is released and nothing is billed.
"""
import stacks

SOURCE = "Kamailio 5.6"
RFC = "3261 12.2.2, 14.2"
SEVERITY = 5


def run(t):
    stacks.lose_site(t, stacks.Baresip, is_proxied=True)
