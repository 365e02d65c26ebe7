"""Debian's Prometheus: it takes what `/metrics` tells, and finds all that the board for Grafana asks for."""

import json
import os
import subprocess
import sys
import urllib.request

from harness import CACHE, ROOT, eventually, same, test
from installed import need
from ports import reserve
from rig.brokers import BINARY, Cluster, Process, scratch

PROMETHEUS = f"{CACHE}/prometheus/usr/bin/prometheus"
PROMTOOL = f"{CACHE}/prometheus/usr/bin/promtool"
BROKERS = 3


@test()
def alert_rules(t):
    """The alert rules are valid and pass their unit tests."""
    need("prometheus")
    t.run(os.path.join(ROOT, "tools/prometheus/check"), env={"PROMTOOL": PROMTOOL})


@test(timeout_s=120)
def board(t):
    """After some work, and a broker that was killed, each query of the board has an answer."""
    need("prometheus")
    with scratch() as (stack, folder):
        cluster = Cluster(stack, folder, BROKERS)
        cluster.start("--shards=1", "--set=default.replication.factor=3")
        port = reserve()
        url = f"http://127.0.0.1:{port}"
        targets = [broker.http_address for broker in cluster.brokers.values()]
        with open(f"{folder}/prometheus.yml", "w") as file:
            json.dump({"global": {"scrape_interval": "1s"},
                       "scrape_configs": [{"job_name": "ringlog", "static_configs": [{"targets": targets}]}]}, file)
        flags = [f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/tsdb"]
        Process(stack, folder / "prometheus.log", [PROMETHEUS, *flags, f"--web.listen-address=127.0.0.1:{port}"])
        eventually(lambda: scraped(url) == BROKERS, "all brokers are scraped")
        work(t, cluster.bootstrap)
        cluster.client("backup", "create", f"file://{folder}/backup")
        cluster.brokers[3].kill()
        cluster.brokers[3].start()
        cluster.await_ready()
        work(t, cluster.bootstrap)
        eventually(lambda: check(url), "each query of the board has an answer", timeout_s=60, every_s=3)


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
