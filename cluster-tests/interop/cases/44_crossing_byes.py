"""Both sides hang up at the same time.

Expected: Each side gets its 200 immediately.
"""
import time

SOURCE = "freeswitch #3088, opensips #2930"
RFC = "3261 15.1.2; 5407 3.2.4"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    leg_a, leg_b = t.call(a, b)
    started = time.time()
    leg_a.bye()
    leg_b.bye()
    leg_a.expect("200 BYE", 2)
    leg_b.expect("200 BYE", 2)
    t.check(time.time() - started < 1, "the responses took more than a second")
    for leg in (leg_a, leg_b):
        bye = leg.poll("BYE", 0.3)
        if bye:
            leg.endpoint.reply(bye, 481)
