"""Three sites are drained and restarted in turn, as `holdline upgrade` does, while phones behind a NAT talk at each.

Expected: No audio gap exceeds 100 ms, and every BYE arrives. That also holds for a phone's BYE after its node has been
stopped without waiting for the drain.
"""
import time

import nat

SOURCE = "baresip 1.0, Linphone 5.1"
RFC = "3261 12.2, 14; 4787 4.1"
SEVERITY = 5


def restart(t, host):
    nat.stop(t, host)
    t.cluster.start(host)
    t.cluster.wait_ready(host)


def run(t):
    kinds = [(11, "udp", "baresip"), (12, "tcp", "baresip"), (13, "tcp", "linphone"), (13, "udp", "linphone")]
    with nat.calls_behind_nat(t, *kinds) as (first, second, third, last):
        for host, call, party in ((11, first, "linphone"), (12, second, "linphone")):
            nat.drain(t, host, [call])
            call.hang_up(party)
            nat.finish_drain(t, host)
            restart(t, host)
        nat.drain(t, 13, [third, last])
        third.hang_up("baresip")
        # The node gives up waiting for the last call, whose phones keep their NAT's mapping to its address.
        restart(t, 13)
        time.sleep(1)
        last.hang_up("baresip")
