"""Headers from carriers, gateways and call centers that the switch does not interpret.

Expected: They are relayed unchanged in both directions.
"""
SOURCE = "livekit/sip #251 (P-Charging-Vector), voipmonitor #81 (Diversion), baresip #1780 (History-Info)"
RFC = "3261 16.6; 5806, 7044, 7433, 7989, 6442"
SEVERITY = 4


def run(t):
    a, b = t.ua("a"), t.ua("b")
    fields = ["P-Charging-Vector: icid-value=\"ab;1\";icid-generated-at=10.1.1.1;orig-ioi=home1.example",
              "P-Access-Network-Info: 3GPP-E-UTRAN-FDD;utran-cell-id-3gpp=2340", "P-Early-Media: supported",
              'Diversion: "Desk, 4" <sip:+49304@pbx.example>;reason=no-answer;counter=1, <tel:+49305>;reason=unconditional;privacy=off',
              "History-Info: <sip:+49304@pbx.example?Reason=SIP%3Bcause%3D302>;index=1, <sip:+49305@pbx.example;cause=302>;index=1.1",
              "User-to-User: 56a390f3d2b7310023a2;encoding=hex", "Session-ID: ab30317f1a784dc48ff824d0d3715d86;remote=00000000000000000000000000000000",
              'Alert-Info: <http://127.0.0.1/ring>;info=alert-autoanswer;delay=0', "Call-Info: <sip:x>;answer-after=0", "X-Cisco-Id: 7 , 8",
              "Geolocation: <cid:a@b>", "Cisco-Guid: 1-2-3-4"]
    out = a.invite(t.uri(), headers=fields)
    got = b.expect("INVITE")
    for field in fields:
        name, value = field.split(": ", 1)
        t.check(got.get(name) == value, f"{name} was relayed as {got.get(name)}")
    back = ["P-Early-Media: sendrecv, gated", "P-Asserted-Identity: \"Real, One\" <sip:+49306@x>", "Session-ID: 11;remote=22", "X-Answer: 1"]
    b.reply(got, 183, tag="x", headers=back, body=b"v=0\r\n")
    early = out.expect(183)
    for field in back:
        name, value = field.split(": ", 1)
        t.check(early.get(name) == value, f"{name} in the 183 was relayed as {early.get(name)}")
    b.reply(got, 486, tag="x")
    out.expect("486 INVITE")
