"""Neither saturation nor skewed load may degrade a healthy broker."""

from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from pathlib import Path

from choices import names_of
from cluster import DEGRADED, NODES, PARTITIONS, SlowCluster
from flood import Bench
from rig import waits

PHASES = {"saturation": ["balanced"], "skew": ["skewed", "single"]}


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--minutes", type=float, default=1, help="duration of each phase")
    parser.add_argument("--phases", type=names_of(PHASES), default=",".join(PHASES), help="the loads")
    parser.add_argument("--rate", default="max", help="of each topic, as in `ringlog bench produce`")


def run(stack: ExitStack, directory: Path, options: Namespace) -> None:
    cluster = SlowCluster(stack, directory, options)
    cluster.create("balanced", keep_all=False)
    cluster.create("skewed", [list(NODES)] * PARTITIONS, keep_all=False)
    cluster.create("single", [[NODES[0]]] * PARTITIONS, keep_all=False)

    def check() -> None:
        lines = cluster.logged(DEGRADED)
        assert not lines, lines[0]

    waits.repeat(stack, check, 1)
    for phase in options.phases:
        topics = PHASES[phase]
        benches = {topic: Bench(stack, cluster, topic, options.minutes * 60, options.rate) for topic in topics}
        for topic, bench in benches.items():
            print(f"{phase}: {bench.await_mb_per_s():.0f} MB/s to {topic}; peak RSS {cluster.peak_rss_mib()} MiB")
        cluster.await_health()
    check()
