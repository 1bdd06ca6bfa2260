"""baresip talks to the echo agent of deploy/examples, which uses Pipecat. Its node is killed while the agent speaks.

Expected: The stream reconnects with the same call and stream SIDs, the echo returns, and the agent keeps its state.
"""
import re
import sys
import time
from pathlib import Path

from audio import RESUME_SECONDS, TonePhone, is_tone, kill_holder, longest_gap, media_address, say
from stacks import HERE, Program, wait

SOURCE = "Holdline issue 71"
RFC = "Twilio, Media Streams"
SEVERITY = 4

# A takeover takes up to 1 s, and Pipecat builds a new pipeline.
MAX_GAP_SECONDS = 3


class Agent(Program):
    def __init__(self, t):
        self.host = t.ips["d"]
        super().__init__(t, "agent", 8080, "ws")
        assert wait(self.is_listening, 120), f"the agent does not start:\n{Path(self.log).read_text()}"

    def launch(self):
        return self.spawn(sys.executable, f"{HERE}/../../../deploy/examples/echo_agent.py", f"{self.host}:{self.port}")

    def find(self, pattern):
        return re.findall(pattern, Path(self.log).read_text())


def run(t):
    agent, phone = Agent(t), TonePhone(t, "a", 1000)
    config = '[[application]]\nname = "app"\nurl = "http://$d:8080/"\ndialect = "twilio"\n[call_api]\nallow_networks = ["$d/32"]\n'
    t.start_cluster(a=phone.trunk + 'application = "app"', config=config, nodes=3)
    phone.do("dial", t.uri("+49305550146"))
    assert wait(lambda: phone.hears(phone.hertz), 2 * RESUME_SECONDS), f"no echo arrives\n{phone.report()}"
    phone.press("4")
    with phone.listen() as packets:
        time.sleep(1)
        kill_holder(t, media_address(phone.sdp(False)))
        time.sleep(4)
    echo = [at for at, packet in packets if is_tone(packet, phone.hertz)]
    gap = longest_gap(echo + [packets[0][0] + 5])
    say(t, f"the echo paused for {gap:.2f} s")
    t.check(gap < MAX_GAP_SECONDS, f"the echo paused for {gap:.2f} s")
    phone.press("2")
    t.check(wait(lambda: agent.find("has pressed 42\n"), 5), f"the agent has the digits {agent.find('has pressed (.*)')}")
    connections = agent.find(r"call (CA\w{32}) \w+ on stream (MZ\w{32})")
    t.check(len(connections) == 2 and len(set(connections)) == 1, f"the agent's connections are {connections}")
    phone.do("hang up")
    t.check(len(t.cluster.cdrs()) == 1, "the call does not have exactly one CDR")
