"""Runs the client tests against a broker: `tests/clients/run --bootstrap HOST:PORT`.

Each test runs in a forked process with its own process group, log and time limit; one line per test, then the count.
"""

import argparse
import contextlib
import fnmatch
import importlib
import os
import random
import shutil
import signal
import string
import sys
import tempfile
import time
import traceback

import differences
import harness
import installed

MODULES = ["test_protocol", "test_protocol_topics", "test_protocol_log", "test_protocol_groups",
           "test_protocol_settings", "test_protocol_transactions", "test_protocol_consumer_groups", "test_protocol_share_groups",
           "test_batches", "test_kcat",
           "test_librdkafka", "test_librdkafka_groups", "test_librdkafka_admin", "test_kafka_python", "test_aiokafka", "test_kafkajs", "test_java_tools", "test_java_client",
           "test_go", "test_compaction", "test_transactions", "test_hdr", "test_prometheus", "test_security", "test_authorization",
           "test_authorization_groups", "test_groups", "test_group_tools", "test_schemas", "test_registry", "test_replay",
           "test_streams_groups", "test_kerberos", "test_top", "test_together"]
# These tests mostly wait for timers, so each counts as a part of a job.
IDLE = ["protocol.consumer_pauses*", "kafka_python.*_assignor", "kcat", "librdkafka", "kafkajs.admin", "java_client.groups_*"]
IDLE_SHARE = 0.5
# --short leaves out the tests in HEAVY, except those in KEPT. Each client and each feature keeps a test.
HEAVY = ["java", "security", "groups", "group_tools", "together", "transactions", "compaction", "batches", "librdkafka_groups",
         "kafka_python.*_assignor", "protocol.consumer_pauses*", "registry.serializers", "kerberos.java",
         "prometheus.board", "top.findings"]
KEPT = ["java_tools.get_offsets", "java_client.acksAndIdempotence", "security.librdkafka", "groups.franz_go_rebalance",
        "groups.librdkafka_queue", "transactions.librdkafka", "compaction.librdkafka", "librdkafka_groups.cooperative_assignor"]
TAIL_LINES = 40
# The exit code of a test whose client is missing.
SKIPPED = 77
# The value of each fixture that is entered, or the exception that it raised.
FIXTURES = {}


def arguments():
    parser = argparse.ArgumentParser(prog="tests/clients/run", description="Real Kafka clients against a broker.")
    parser.add_argument("--bootstrap", metavar="HOST:PORT", default="127.0.0.1:9092")
    parser.add_argument("--against", choices=["ringlog", "kafka"], default="ringlog",
                        help="which broker listens there; decides which of the known differences apply")
    parser.add_argument("--only", metavar="NAME[,..]", help="a client (kcat, java), a test (kcat.keys) or a pattern (*group*)")
    parser.add_argument("--short", action="store_true", help="leave out the heavy tests, as tests/run does without --release")
    parser.add_argument("--jobs", type=int, default=2, help="busy tests at a time (default 2)")
    parser.add_argument("--list", action="store_true", help="print the tests and what they assert, and stop")
    parser.add_argument("--logs", metavar="DIR", help="keep every test's log in this folder")
    return parser.parse_args()


def _matches(name, pattern):
    client = name.split(".")[0]
    return name == pattern or client == pattern or client.startswith(pattern + "_") or fnmatch.fnmatch(name, pattern)


def selected(only):
    if not only:
        return list(harness.TESTS)
    patterns = only.split(",")
    chosen = [t for t in harness.TESTS
              if any(_matches(t.name, p) for p in patterns)]
    if not chosen:
        sys.exit(f"tests/clients/run: no test matches {only}; see --list")
    return chosen


def is_heavy(name: str) -> bool:
    return any(_matches(name, p) for p in HEAVY) and not any(_matches(name, p) for p in KEPT)


def jobs_of(test):
    return IDLE_SHARE if any(_matches(test.name, pattern) for pattern in IDLE) else 1


def child(test, case, log):
    """The forked side: runs one test and never returns."""
    # Not a new session: the kernel compares nice values only within one, and tests/run compiles beside these tests.
    os.setpgid(0, 0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    out = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.dup2(out, 1)
    os.dup2(out, 2)
    sys.stdout = os.fdopen(1, "w", buffering=1)
    sys.stderr = os.fdopen(2, "w", buffering=1)
    code = 0
    try:
        if test.fixture is None:
            test.run(case)
        elif isinstance(FIXTURES[test.fixture], Exception):
            raise FIXTURES[test.fixture]
        else:
            test.run(case, FIXTURES[test.fixture])
    except installed.Missing as missing:
        with open(log + ".skipped", "w") as reason:
            reason.write(str(missing))
        code = SKIPPED
    except BaseException:
        traceback.print_exc()
        code = 1
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)  # client libraries' threads must not hold up the end


class Running:
    def __init__(self, test, case, log):
        self.test, self.log, self.began = test, log, time.monotonic()
        self.pid = os.fork()
        if self.pid == 0:
            child(test, case, log)

    def outcome(self):
        """None while it runs, else its result (ok, FAIL or SKIP) and a note."""
        # Not reaped before its group is ended: until then nobody else can have its number.
        ended = os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        late = time.monotonic() - self.began > self.test.timeout_s
        if ended is None and not late:
            return None
        status = self.end()
        if ended is None:
            return "FAIL", f"not done after {self.test.timeout_s:g} s"
        return {0: "ok", SKIPPED: "SKIP"}.get(os.waitstatus_to_exitcode(status), "FAIL"), ""

    def end(self):
        """Ends the test and whatever it started; returns its wait status."""
        try:
            os.killpg(self.pid, signal.SIGKILL)
        except ProcessLookupError:
            os.kill(self.pid, signal.SIGKILL)  # it has not come as far as its own group
        return os.waitpid(self.pid, 0)[1]


def report(running, result, note):
    if result == "SKIP":
        with open(running.log + ".skipped") as reason:
            print(f"SKIP {running.test.name} {reason.read()}", flush=True)
        return
    seconds, tail = time.monotonic() - running.began, []
    if result == "FAIL":
        with open(running.log, errors="replace") as log:
            tail = log.read().splitlines()[-TAIL_LINES:]
        # The last line of a traceback says what was raised.
        note = note or (tail[-1] if tail else "")
    print(f"{result} {running.test.name} {seconds:.1f} s{' ' + note if note else ''}", flush=True)
    for line in tail:
        print(f"    {line}", flush=True)


def run_all(tests, options, logs):
    """Runs the tests, as many at a time as asked for; returns how many passed and failed."""
    run_id = "".join(random.choices(string.ascii_lowercase, k=5))
    waiting, running, counts = list(tests), [], {"ok": 0, "FAIL": 0, "SKIP": 0}
    try:
        while waiting or running:
            while waiting and sum(jobs_of(one.test) for one in running) < options.jobs:
                test = waiting.pop(0)
                prefix = f"{run_id}-{test.name.replace('_', '-')}"
                case = harness.Case(options.bootstrap, options.against, prefix)
                running.append(Running(test, case, os.path.join(logs, test.name + ".log")))
            for one in list(running):
                outcome = one.outcome()
                if outcome is not None:
                    running.remove(one)
                    counts[outcome[0]] += 1
                    report(one, *outcome)
            time.sleep(0.02)
    finally:
        for one in running:  # only when interrupted
            one.end()
    return counts["ok"], counts["FAIL"]


def run_with_fixtures(tests, options, logs):
    """As `run_all`. A fixture that cannot start fails only the tests that need it."""
    with contextlib.ExitStack() as stack:
        for fixture in {t.fixture for t in tests} - {None}:
            try:
                FIXTURES[fixture] = stack.enter_context(fixture())
            except Exception as error:
                FIXTURES[fixture] = error
        return run_all(tests, options, logs)


def main():
    options = arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the running tests are ended
    os.environ["RINGLOG_TEST_AGAINST"] = options.against  # for a fixture that can start either broker
    for module in MODULES:
        importlib.import_module(module)
    tests = selected(options.only)
    if options.short:
        print(f"{sum(is_heavy(t.name) for t in tests)} left to --release")
        tests = [t for t in tests if not is_heavy(t.name)]
    unknown = set(differences.ONLY_ON) - {t.name for t in harness.TESTS}
    assert not unknown, f"differences.py names tests that do not exist: {sorted(unknown)}"
    if options.list:
        for t in tests:
            print(f"{t.name}: {' '.join((t.run.__doc__ or '').split())}")
        return 0

    logs = options.logs or tempfile.mkdtemp(prefix="ringlog-clients-")
    os.makedirs(logs, exist_ok=True)
    elsewhere = {t.name: differences.ONLY_ON[t.name] for t in tests
                 if differences.ONLY_ON.get(t.name, (options.against,))[0] != options.against}
    if options.against != "ringlog":
        elsewhere |= {t.name: ("ringlog", "it starts a Ringlog of its own") for t in tests
                      if t.fixture and not _matches(t.name, "kerberos")}
    began = time.monotonic()
    passed, failed = run_with_fixtures([t for t in tests if t.name not in elsewhere], options, logs)
    for name, (broker, why) in elsewhere.items():
        print(f"differs {name} only on {broker}: {why}")
    if not options.logs:
        shutil.rmtree(logs, ignore_errors=True)
    print(f"{len(elsewhere)} differences, {time.monotonic() - began:.0f} s")
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
