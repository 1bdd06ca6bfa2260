"""A PJSIP phone for one call: pjsua.py PORT TRANSPORT. It reads `call URI`, `answer` and `terminate`, and prints its events."""
import select
import sys

import pjsua2 as pj


class Call(pj.Call):
    def onCallState(self, _):
        print("EVENT", self.getInfo().stateText)


class Account(pj.Account):
    def onIncomingCall(self, incoming):
        self.call = Call(self, incoming.callId)
        self.call.answer(with_status(180))
        print("EVENT incoming")


def with_status(status):
    parameters = pj.CallOpParam(True)
    parameters.statusCode, parameters.opt.videoCount = status, 0
    return parameters


def main(port, transport_name):
    endpoint, config = pj.Endpoint(), pj.EpConfig()
    endpoint.libCreate()
    config.uaConfig.threadCnt, config.medConfig.ecTailLen = 0, 0
    endpoint.libInit(config)
    transport = pj.TransportConfig()
    transport.port, transport.boundAddress = port, "127.0.0.1"
    for kind in (pj.PJSIP_TRANSPORT_UDP, pj.PJSIP_TRANSPORT_TCP):
        endpoint.transportCreate(kind, transport)
    endpoint.libStart()
    endpoint.audDevManager().setNullDev()
    # With all codecs, the INVITE is so large that PJSIP sends it over TCP (RFC 3261 section 18.1.1).
    for codec in endpoint.codecEnum2():
        endpoint.codecSetPriority(codec.codecId, 128 if codec.codecId.startswith("PCMA") else 0)
    account, settings = Account(), pj.AccountConfig()
    settings.idUri = f"sip:{port}@127.0.0.1"
    # By default, the Contact of a call over TCP names the connection's source port, where nothing listens.
    settings.sipConfig.contactForced = f"<sip:{port}@127.0.0.1:{port};transport={transport_name}>"
    settings.mediaConfig.transportConfig.boundAddress, settings.mediaConfig.transportConfig.port = "127.0.0.1", 0
    account.create(settings)
    while True:
        endpoint.libHandleEvents(50)
        if select.select([sys.stdin], [], [], 0)[0]:
            command, *arguments = sys.stdin.readline().split()
            if command == "call":
                account.call = Call(account)
                account.call.makeCall(arguments[0], with_status(0))
            elif command == "answer":
                account.call.answer(with_status(200))
            else:
                account.call.hangup(with_status(0))


main(int(sys.argv[1]), sys.argv[2])
