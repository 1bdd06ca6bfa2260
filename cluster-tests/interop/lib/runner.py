"""Runs the SIP interoperability cases against a Holdline binary."""
import argparse
import concurrent.futures
import glob
import importlib.util
import json
import os
import re
import shutil
import sys
import tempfile
import threading
import time
import traceback

import cluster
import sip

CASES = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "cases")


class Case:
    """A case and the state of its current run. Passed to the case's `run` function as `t`."""

    def __init__(self, path):
        self.name = os.path.basename(path)[:-3]
        self.number = int(self.name.split("_")[0])
        self.has_own_cluster = self.number > 100
        spec = importlib.util.spec_from_file_location("case_" + self.name, path)
        self.module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(self.module)
        self.title, self.expected = (" ".join(part.split()) for part in self.module.__doc__.split("Expected:"))
        self.kills_node = getattr(self.module, "KILLS_NODE", False)
        self.ips = cluster.addresses(self.number)
        self.network = f"127.41.{self.number}" if self.has_own_cluster else cluster.SHARED_NETWORK
        # The address that peers send to.
        self.node = f"{self.network}.11"
        # Numbers that the shared cluster routes to this case's peers.
        self.to_b, self.to_b_or_c, self.to_c, self.to_a = (f"{digit}{self.number:02d}55" for digit in "1234")

    def reset(self, options, shared):
        self.options, self.cluster = options, None if self.has_own_cluster else shared
        self.directory = f"{options.work}/{self.number}"
        self.endpoints, self.failures, self.absent, self.notes, self.lines = [], [], [], [], []
        self.lock, self.started, self.killed = threading.Lock(), time.time(), None
        os.makedirs(self.directory, exist_ok=True)

    def uri(self, number=None):
        return f"sip:{number or self.to_b}@{self.node}"

    def user(self, name):
        """Returns the user name, domain and password of peer `name`."""
        return f"{name}{self.number:02d}", cluster.DOMAIN, cluster.password(name, self.number)

    def ua(self, name, kind=sip.Endpoint, port=None, **options):
        """Creates a peer. The first letter of `name` selects its IP address."""
        if port is None:
            port = 5060 if kind is sip.Endpoint else 0
        endpoint = kind(self, name, self.ips[name[0]], port, **options)
        self.endpoints.append(endpoint)
        return endpoint

    def check(self, condition, message):
        """Records a failure unless `condition` holds, and returns whether it does. The case continues."""
        if not condition:
            self.failures.append(message)
            self.trace("!!", "", message, b"")
        return bool(condition)

    def check_feature(self, condition, message):
        """Like `check`, but for a feature that the switch may lack: the verdict is ABSENT instead of FAIL."""
        if not condition:
            self.absent.append(message)
            self.trace("!!", "", message, b"")
        return bool(condition)

    def start_cluster(self, config="", route="b", node="", nodes=1, extra_addresses=(), is_sites=False, **trunks):
        """Starts the nodes of a case above 100.

        Each of the arguments `a` to `d` adds a trunk with the given extra keys. +49 routes to the trunks in `route`
        and +33 to trunk a. `config` extends the cluster configuration, `node` extends each node file, and
        `extra_addresses` are additional UDP addresses for the node. With `is_sites`, each node is in its own PoP.
        """
        text = cluster.DOMAIN_CONFIG
        for name, keys in trunks.items():
            address = "" if re.search(r"(?m)^ *address =", keys) else f'address = "${name}:5060"\n'
            text += f'[[trunk]]\nname = "{name}"\n{address}{keys}\n\n'
        for prefix, names in (("+49", route), ("+33", "a")):
            if names and all(name in trunks for name in names):
                text += f'[[route]]\nprefix = "{prefix}"\ntrunks = {json.dumps(list(names))}\n\n'
        self.cluster = cluster.Cluster(self.options, self.directory, self.network, [11, 12, 13][:nodes], is_sites)
        self.cluster.configure(text + config, node, extra_addresses, self.ips)
        self.cluster.start_all([self])

    def note(self, text):
        """Adds an observation to results.json."""
        self.notes.append(text)

    def trace(self, peer, direction, detail, raw):
        text = raw.decode("latin-1").replace("\r\n", "\n")
        with self.lock:
            self.lines.append(f"--- {time.time() - self.started:7.3f} {peer} {direction} {detail}\n{text}")

    def unconsumed(self):
        """Describes the messages that peers have received but the case has not consumed, to explain a timeout."""
        found = []
        for endpoint in self.endpoints:
            try:
                while endpoint.read(0.2):
                    pass
            except (OSError, ValueError):
                pass
            found += [f"{endpoint.name} received {m.start if m.is_response else m.method}" for m in endpoint.inbox if m.status != 100]
        return "; ".join(found) or "no other messages were received"

    def call(self, a, b, number=None, sdp_a=None, sdp_b=None, tag="bt", headers=(), b_headers=(), frm=None):
        """Sets up a basic call from `a` to `b` and returns the caller's and the callee's leg."""
        out = a.invite(self.uri(number), headers=headers, body=sdp_a, frm=frm)
        got = b.expect("INVITE")
        b.reply(got, 180, tag=tag)
        out.expect(180)
        b.reply(got, 200, tag=tag, body=sdp_b if sdp_b is not None else sip.sdp(port=42000), headers=b_headers)
        ok = out.expect("200 INVITE")
        leg_a, leg_b = out.leg(ok), sip.callee_leg(b, got, tag)
        leg_a.ack()
        b.expect("ACK")
        return leg_a, leg_b

    def hang_up(self, leg, other):
        """Sends BYE on `leg`, completes the transaction on both legs and returns the BYE that `other` received."""
        leg.bye()
        bye = other.expect("BYE")
        other.endpoint.reply(bye, 200)
        leg.expect("200 BYE")
        return bye

    def kill_owner(self, number=None):
        """Kills the node that owns the call to `number`."""
        host = self.cluster.owner(number or self.to_b)
        if host is None:
            raise AssertionError("the admin API does not list the call")
        role = "leader" if self.cluster.is_leader(host) else "follower"
        self.cluster.kill(host)
        self.killed = host
        self.note(f"killed node {host} (Raft {role})")
        self.trace("==", "", f"node {host} killed", b"")


def run_case(case, options, shared=None, suffix=""):
    """Runs one case, writes its trace, prints its verdict and returns its entry for results.json."""
    case.reset(options, shared)
    crashed = False
    try:
        case.module.run(case)
    except AssertionError as error:
        case.failures.append(str(error) or traceback.format_exc(limit=-2))
    except Exception:
        crashed = True
        case.failures.append("the case could not run: " + traceback.format_exc(limit=-3))
    finally:
        for endpoint in case.endpoints:
            endpoint.close()
        if case.has_own_cluster and case.cluster:
            case.cluster.stop()
    if case.killed and not case.has_own_cluster:
        shared.start(case.killed)
        shared.wait_ready(case.killed)
        time.sleep(3)  # Wait for failback.

    problems = case.failures + case.absent
    verdict = "FAIL" if case.failures else "ABSENT" if case.absent else "pass"
    if problems and not crashed and case.cluster and case.cluster.proposal_error:
        verdict = "ABSENT"
        problems.append(f"the proposed key was rejected: {case.cluster.proposal_error}")
    name, seconds = case.name + suffix, round(time.time() - case.started, 1)
    with open(f"{options.out}/trace/{name}.txt", "w") as file:
        file.write("\n".join([case.title, *(f"{verdict}: {problem}" for problem in problems), "", *case.lines]))
    print("\n        ".join([f"{verdict:<6} {name:<50} {seconds:5.1f} s", *problems]), flush=True)
    return {"case": name, "title": case.title, "verdict": verdict, "problems": problems, "notes": case.notes, "seconds": seconds,
            "source": case.module.SOURCE, "rfc": case.module.RFC, "severity": case.module.SEVERITY}


def run_parallel(cases, options, jobs, shared=None):
    with concurrent.futures.ThreadPoolExecutor(jobs) as pool:
        return list(pool.map(lambda case: run_case(case, options, shared), cases))


def run_on_shared_cluster(selected, configured, options):
    """Runs the `selected` cases on one cluster that has the trunks and users of all `configured` cases."""
    shared = cluster.Cluster(options, f"{options.work}/shared", cluster.SHARED_NETWORK, [11, 12, 13])
    try:
        shared.configure(cluster.shared_config(configured))
        shared.start_all(configured)
        results = run_parallel([case for case in selected if not case.kills_node], options, options.jobs, shared)
        # A case that kills the call's owner runs alone and twice: with the owner as follower, and as leader.
        for case in selected:
            if case.kills_node:
                for leader, suffix in ((12, ""), (11, "-leader")):
                    shared.transfer_leadership(leader)
                    results.append(run_case(case, options, shared, suffix))
        return results
    finally:
        shared.stop()


def save_logs(options):
    """Copies node logs and configuration files to the output directory."""
    logs = f"{options.out}/logs"
    shutil.rmtree(logs, ignore_errors=True)
    os.makedirs(logs)
    for path in glob.glob(f"{options.work}/*/node-*.*") + glob.glob(f"{options.work}/*/cluster.toml"):
        shutil.copy(path, f"{logs}/{os.path.basename(os.path.dirname(path))}-{os.path.basename(path)}")


def is_selected(case, selector):
    numbers = re.fullmatch(r"(\d+)(?:-(\d+))?", selector)
    return int(numbers[1]) <= case.number <= int(numbers[2] or numbers[1]) if numbers else selector in case.name


def main():
    parser = argparse.ArgumentParser(prog="run.sh", description=__doc__)
    parser.add_argument("binary", nargs="?", default="target/debug/holdline", help="the binary to test (default: target/debug/holdline)")
    parser.add_argument("cases", nargs="*", help="case numbers, ranges (01-78) or parts of names (default: all)")
    parser.add_argument("--list", action="store_true", help="print the cases as a Markdown table instead of running them")
    parser.add_argument("--strict", action="store_true", help="treat ABSENT as a failure")
    parser.add_argument("--jobs", type=int, default=4, help="number of cases to run in parallel (default: %(default)s)")
    parser.add_argument("--out", default=os.path.join(tempfile.gettempdir(), "holdline-interop"),
                        help="directory for traces, logs and results (default: %(default)s)")
    options = parser.parse_intermixed_args()

    cases = sorted(map(Case, glob.glob(f"{CASES}/*.py")), key=lambda case: case.number)
    if not cases:
        parser.error(f"no cases found in {CASES}")
    for selector in options.cases:
        if not any(is_selected(case, selector) for case in cases):
            parser.error(f'no case matches "{selector}"; use --list to see the cases')
    selected = [case for case in cases if not options.cases or any(is_selected(case, s) for s in options.cases)]
    if options.list:
        print("| Case | Scenario | Expected behavior | RFC | Source |\n|---|---|---|---|---|")
        for case in selected:
            print(f"| {case.number:02d} | {case.title} | {case.expected} | {case.module.RFC} | {case.module.SOURCE} |")
        return 0
    if not os.access(options.binary, os.X_OK):
        parser.error(f"{options.binary} is not executable; build it first")

    options.binary, options.out = os.path.abspath(options.binary), os.path.abspath(options.out)
    os.makedirs(f"{options.out}/trace", exist_ok=True)
    options.work = tempfile.mkdtemp(prefix="holdline-", dir=options.out)
    results = []
    try:
        shared = [case for case in selected if not case.has_own_cluster]
        if shared:
            results += run_on_shared_cluster(shared, [case for case in cases if not case.has_own_cluster], options)
        results += run_parallel([case for case in selected if case.has_own_cluster], options, max(1, options.jobs // 2))
    finally:
        save_logs(options)
        shutil.rmtree(options.work, ignore_errors=True)
    with open(f"{options.out}/results.json", "w") as file:
        json.dump(results, file, indent=1)
    passed, failed, absent = (sum(result["verdict"] == verdict for result in results) for verdict in ("pass", "FAIL", "ABSENT"))
    print(f"{passed} passed, {failed} failed, {absent} absent; traces and logs are in {options.out}")
    return 1 if failed or (absent and options.strict) else 0


if __name__ == "__main__":
    sys.exit(main())
