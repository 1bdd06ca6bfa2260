"""baresip calls a group of two Asterisk 22 servers. The one that has answered is paused, frozen or killed, in the end with the call's owner.

Expected: A pause of 3 s and a silent Wait() change nothing. Otherwise the caller hears the other server, within 2 s of a kill and 6 s of a freeze.
"""
import math
import signal
import time

from asterisk import Server
from audio import RATE, TonePhone, is_tone, say
from stacks import wait

SOURCE = "Holdline issue 110"
RFC = "3261 section 11; 3725"
SEVERITY = 5
TONES = {"b": 700, "c": 1100}
PLAYS, WAITS = "+4969555100", "+4969555101"
GROUP = """
[[trunk_group]]
name = "farm"
members = [{ trunk = "b" }, { trunk = "c" }]
rescue = true

[[route]]
prefix = "+49"
group = "farm"
"""


def start_server(t, name):
    path = f"{t.directory}/tone-{name}"
    second = b"".join(int(10000 * math.sin(2 * math.pi * TONES[name] * i / RATE)).to_bytes(2, "little", signed=True) for i in range(RATE))
    with open(f"{path}.sln", "wb") as file:
        file.write(second * 120)
    announce = "Verbose(rescue: ${PJSIP_HEADER(read,X-Holdline-Rescue)}.)"
    return Server(t, {PLAYS: ["Answer()", announce, f"Playback({path})"], WAITS: ["Answer()", "Playtones(700)", "Wait(2)", "StopPlaytones()", "Wait(120)"]}, name)


def call(t, phone):
    """Places a call, and returns the names of the server that has answered it and of the other."""
    phone.do("dial", t.uri(PLAYS))
    assert wait(lambda: any(map(phone.hears, TONES.values())), 15), phone.report()
    time.sleep(2)
    return sorted(TONES, key=lambda name: not phone.hears(TONES[name]))


def hang_up(phone):
    ended = phone.saw("ended")
    phone.do("hang up")
    assert wait(lambda: phone.saw("ended") > ended, 5), "baresip does not hang up"


def expect_rescue(t, phone, other, what, fault, limit):
    with phone.listen() as packets:
        began = time.time()
        fault()
        assert wait(lambda: phone.hears(TONES[other]), 20), f"{what}: the other server is not heard\n{phone.report()}"
    seconds = next(at for at, packet in packets if is_tone(packet, TONES[other])) - began
    say(t, f"{what}: audio from the other server after {seconds:.2f} s")
    t.check(seconds <= limit, f"{what}: the rescue took {seconds:.2f} s")
    hang_up(phone)


def rescues(t):
    return sum(cdr.get("kind") == "rescue" for cdr in t.cluster.cdrs())


def run(t):
    phone = TonePhone(t, "a", 500)
    t.start_cluster(a=phone.trunk, b="", c="", route="", config=GROUP, nodes=3)
    servers = {name: start_server(t, name) for name in TONES}

    def restart(name):
        server = servers[name]
        server.process.wait()
        open(server.log, "w").close()
        server.process = server.launch()
        assert wait(lambda: server.has_logged("Asterisk Ready"), 60), "Asterisk does not restart"

    phone.do("dial", t.uri(WAITS))
    time.sleep(65)
    t.check(phone.saw("connected") == 1 and not phone.saw("ended"), "a call in Wait() has ended")
    hang_up(phone)

    first, other = call(t, phone)
    servers[first].process.send_signal(signal.SIGSTOP)
    time.sleep(3)
    servers[first].process.send_signal(signal.SIGCONT)
    time.sleep(5)
    t.check(phone.hears(TONES[first]), "after a pause of 3 s, the same server is not heard")

    # A stopped process sends no ICMP errors, like a host without power.
    try:
        expect_rescue(t, phone, other, "frozen", lambda: servers[first].process.send_signal(signal.SIGSTOP), 6)
    finally:
        servers[first].process.send_signal(signal.SIGCONT)
    t.check(servers[other].has_logged("rescue: 1."), "the dialplan does not see that it is a rescue")
    t.check(wait(lambda: servers[first].has_logged(f"(incoming, {PLAYS}, 3) exited"), 10), "the frozen server keeps its call")

    first, other = call(t, phone)
    expect_rescue(t, phone, other, "killed", servers[first].process.kill, 2)
    restart(first)

    def kill_both():
        servers[first].process.kill()
        time.sleep(0.8)
        t.kill_owner(PLAYS)

    first, other = call(t, phone)
    expect_rescue(t, phone, other, "killed, and then the owner", kill_both, 8)
    t.check(wait(lambda: rescues(t) == 3, 10), f"there are {rescues(t)} CDRs of rescues instead of 3")
