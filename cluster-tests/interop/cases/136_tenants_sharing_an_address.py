"""Two customers' PBXs share an IP address and differ only by port, as at a hosting provider.

Expected: The switch distinguishes them by port or by a number prefix, and bills each call to the right tenant.
"""
SOURCE = "somleng #1677, jambonz sbc-inbound #224"
RFC = "4904 (trunk groups); 3261 18.2.1"
SEVERITY = 3


def run(t):
    trunk = 'address = "$a:{0}"\ntenant = "{1}"\ninbound.caller_ids = ["*"]\nsources = ["$a:{0}"]\n'
    try:
        t.start_cluster(a=trunk.format(5060, "acme"), c=trunk.format(5062, "globex"), b="")
    except AssertionError as error:
        t.check_feature(False, str(error))
        return
    b = t.ua("b")
    t.hang_up(*t.call(t.ua("a", port=5062), b, "+49305550136"))
    t.check(t.cluster.cdrs()[0]["tenant"] == "globex", "the call is billed to the wrong tenant")
