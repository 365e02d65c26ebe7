"""Debian's Prometheus: it takes what `/metrics` tells, and finds all that the board for Grafana asks for."""

import json
import os
import re
import subprocess
import sys
import tempfile
import urllib.request

from harness import CACHE, ROOT, eventually, same, test
from installed import need
from ports import reserve
from test_hdr import BINARY

PROMETHEUS = f"{CACHE}/prometheus/usr/bin/prometheus"
PROMTOOL = f"{CACHE}/prometheus/usr/bin/promtool"
BROKERS = 3


class Cluster:
    """Brokers over folders of their own, ended with the test."""

    def __init__(self, folder):
        ports = [reserve() for _ in range(3 * BROKERS)]
        self.clients, self.https, peers = ports[:BROKERS], ports[BROKERS:2 * BROKERS], ports[2 * BROKERS:]
        self.voters = ",".join(f"{n + 1}@127.0.0.1:{port}" for n, port in enumerate(peers))
        self.peers, self.folder = peers, folder
        self.processes = [self.start(n) for n in range(BROKERS)]
        for n in range(BROKERS):
            self.wait_ready(n)

    def start(self, n):
        options = {"--node-id": n + 1, "--listen": f"127.0.0.1:{self.clients[n]}", "--http": f"127.0.0.1:{self.https[n]}",
                   "--peer-listen": f"127.0.0.1:{self.peers[n]}", "--voters": self.voters, "--data-dir": f"{self.folder}/{n}",
                   "--shards": 1, "--log": "error", "--set": "default.replication.factor=3"}
        args = [str(part) for option in options.items() for part in option]
        return subprocess.Popen([BINARY, "start", *args], stdout=subprocess.PIPE, text=True)

    def wait_ready(self, n):
        assert re.match("ringlog ready: ", self.processes[n].stdout.readline())

    def again(self, n):
        """Kills a broker, and starts it again."""
        self.processes[n].kill()
        self.processes[n].wait()
        self.processes[n] = self.start(n)
        self.wait_ready(n)

    def end(self):
        for process in self.processes:
            process.kill()
            process.wait()


@test()
def alert_rules(t):
    """The alert rules are valid and pass their unit tests."""
    need("prometheus")
    t.run(os.path.join(ROOT, "tools/prometheus/check"), env={"PROMTOOL": PROMTOOL})


@test(timeout_s=120)
def board(t):
    """After some work, and a broker that was killed, each query of the board has an answer."""
    need("prometheus")
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(folder)
        port = reserve()
        url = f"http://127.0.0.1:{port}"
        targets = [f"127.0.0.1:{http}" for http in cluster.https]
        with open(f"{folder}/prometheus.yml", "w") as file:
            json.dump({"global": {"scrape_interval": "1s"},
                       "scrape_configs": [{"job_name": "ringlog", "static_configs": [{"targets": targets}]}]}, file)
        prometheus = subprocess.Popen([PROMETHEUS, f"--config.file={folder}/prometheus.yml", f"--web.listen-address=127.0.0.1:{port}",
                                       f"--storage.tsdb.path={folder}/tsdb", "--log.level=error"])
        try:
            eventually(lambda: scraped(url) == BROKERS, "all brokers are scraped")
            bootstrap = ",".join(f"127.0.0.1:{client}" for client in cluster.clients)
            work(t, bootstrap)
            t.run(BINARY, "backup", "create", f"file://{folder}/backup", "--bootstrap", bootstrap)
            cluster.again(2)
            work(t, bootstrap)
            eventually(lambda: check(url), "each query of the board has an answer", timeout_s=60, every_s=3)
        finally:
            prometheus.kill()
            prometheus.wait()
            cluster.end()


def scraped(url):
    try:
        with urllib.request.urlopen(f"{url}/api/v1/query?query=up==1", timeout=5) as answer:
            return len(json.load(answer)["data"]["result"])
    except OSError:
        return 0


def work(t, bootstrap):
    """Topics, records, and a group that reads them."""
    topic = t.name()
    t.run(BINARY, "topic", "create", topic, "--partitions", 3, "--bootstrap", bootstrap)
    t.run(BINARY, "bench", "produce", "--topic", topic, "--partitions", 3, "--rate", "100/s", "--records-per-request", 1,
          "--duration", "3s", "--warmup", "0s", "--bootstrap", bootstrap)
    read = t.run(BINARY, "consume", topic, "--group", t.name("group"), "--count", 50, "--format", "%o\\n",
                 "--bootstrap", bootstrap)
    same(len(read.lines()), 50, "records read by a group")


def check(url):
    """Whether the script that comes with the board finds everything."""
    script = os.path.join(ROOT, "tools/grafana/check")
    done = subprocess.run([sys.executable, script, url, "0.1"], capture_output=True, text=True)
    failed = [line for line in done.stdout.splitlines() if line.startswith("FAIL")]
    assert done.returncode == 0, failed[:5]
    return True
