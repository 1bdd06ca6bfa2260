"""A node has one address on the office network and another toward the carrier, which accepts only the latter.

Expected: The switch sends to each trunk from the address configured for it, and uses that address in Via and
Contact.
"""
SOURCE = "livekit/sip #744, pjproject #2278, drachtio-server #319"
RFC = "3261 18.1.1, 8.1.1.8"
SEVERITY = 5


def run(t):
    outside = t.ips["d"]
    t.start_cluster(a="", b='local = ["$d:5060"]', extra_addresses=["$d:5060"])
    a, b = t.ua("a"), t.ua("b")
    a.invite(t.uri("+49305550113"))
    got = b.expect("INVITE")
    t.check_feature(got.src[0] == outside and outside in got.contact(), f"the call reaches the carrier from {got.src[0]}, the inside address, with Contact {got.contact()}")
