"""baresip calls a two-level menu that is written with Twilio's SDK. Its node is killed during the prompt, and the next one between two digits.

Expected: The prompt resumes at most 2 s earlier and skips nothing, and the application receives each digit once.
"""
import math
import time

from application import Application
from audio import RATE, TonePhone, is_tone, kill_holder, longest_gap, media_address, say, wav
from stacks import wait

SOURCE = "Holdline issue 71"
RFC = "4733; Twilio, TwiML Gather"
SEVERITY = 4

# The prompt is a scale, so that each packet shows its position.
NOTE_SECONDS = 0.25
NOTES = [300 + 50 * step for step in range(48)]
# A takeover takes up to 1 s. The rest allows for a busy machine.
MAX_GAP_SECONDS = 2.5


def run(t):
    from twilio.twiml.voice_response import VoiceResponse

    def main(_):
        response = VoiceResponse()
        response.gather(num_digits=1, action="/choice", timeout=60).play("/scale.wav")
        return response

    def choice(_):
        response = VoiceResponse()
        response.gather(action="/order", timeout=60).say("Enter your order number.", voice="alice", language="en-US")
        return response

    def order(fields):
        response = VoiceResponse()
        response.say(f"Order {fields['Digits']}. Goodbye.")
        response.hangup()
        return response

    scale = wav(10000 * math.sin(2 * math.pi * hertz * i / RATE) for hertz in NOTES for i in range(int(RATE * NOTE_SECONDS)))
    app = Application(t, {"/": main, "/choice": choice, "/order": order, "/scale.wav": scale})
    phone = TonePhone(t, "a", 1000)
    t.start_cluster(a=phone.trunk + 'application = "app"', config=app.config, nodes=3)
    phone.do("dial", t.uri("+49305550145"))
    with phone.listen() as packets:
        relay = media_address(phone.sdp(False))
        time.sleep(3)
        killed = kill_holder(t, relay)
        time.sleep(5)
    notes = [(at, note) for at, packet in packets for note, hertz in enumerate(NOTES) if is_tone(packet, hertz)]
    steps = [(later - earlier) * NOTE_SECONDS for (_, earlier), (_, later) in zip(notes, notes[1:])]
    gap = longest_gap([at for at, _ in notes])
    say(t, f"the prompt paused for {gap:.2f} s, and resumed {-min(steps):.2f} s earlier")
    t.check(gap < MAX_GAP_SECONDS and notes[-1][0] > packets[-1][0] - 1, f"the prompt paused for {gap:.2f} s, or did not resume")
    t.check(-2 <= min(steps) and max(steps) <= NOTE_SECONDS, f"the prompt jumped by {min(steps)} s and {max(steps)} s")

    phone.press("2")
    t.check((app.poll("/choice") or {}).get("Digits") == "2", "the first menu does not receive its digit")
    t.cluster.start(killed)
    t.cluster.wait_ready(killed)
    phone.press("47")
    kill_holder(t, relay)
    time.sleep(1)
    phone.press("11#")
    digits = (app.poll("/order", 10) or {}).get("Digits")
    t.check(digits == "4711", f"the second menu receives {digits}")
    t.check(wait(lambda: phone.saw("ended"), 15), "the switch does not hang up")
    t.check(len(t.cluster.cdrs()) == 1, "the call does not have exactly one CDR")
