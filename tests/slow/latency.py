"""Reports the clients' latency while one broker has a fault. No figure fails the run."""

import statistics
import time
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from pathlib import Path

import waits
from choices import names_of
from cluster import PARTITIONS, Cluster
from faults import FAULTS, inject
from flood import Bench, Flood
from kafka_cluster import Kafka
from probes import TOPICS, Probes
from ringlog_cluster import DEGRADED, Ringlog

SYSTEMS = "quorum", "commit", "kafka"
# With little memory the budgets shrink, and so does the stall that `quorum` can hide.
DEFAULT_BUDGETS = "ringlog.memory.total.bytes=4GiB"
WARM_UP_S, SATURATION_S = 2, 5


def add_options(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("--systems", type=names_of(SYSTEMS), default=",".join(SYSTEMS), help="Ringlog's durabilities, and Kafka")
    add("--faults", type=names_of(FAULTS), default=",".join(FAULTS), help="the ratios need `none`")
    add("--seconds", type=float, default=30, help="duration of each measurement")
    add("--rounds", type=int, default=1, help="repeat all faults, and report the medians and ranges")
    add("--settle", type=float, default=10, help="seconds of `slow` and `pause` before the measurement")
    add("--victim", choices=("controller", "other"), default="other", help="the faulty broker")
    add("--load", type=float, nargs="?", const=0, help="repeat beside these MB/s, or a third of the saturated rate")
    add("--records-only", action="store_true", help="no offset commits or transactions, for hosts with few cores")
    add("--jvm-warm-up", type=float, default=480, help="seconds of requests before Kafka is measured")


def start(stack: ExitStack, directory: Path, system: str, options: Namespace) -> Cluster:
    settings = [DEFAULT_BUDGETS, *options.set]
    cluster = Kafka(stack, directory) if system == "kafka" else Ringlog(stack, directory, system, settings)
    for topic in *TOPICS, "bulk":
        cluster.create(topic, keep_all=False)
    if system == "kafka":
        with ExitStack() as clients:
            Probes(clients, cluster, options.records_only)
            Flood(clients, cluster, "bulk", range(PARTITIONS), 10)
            waits.sleep(options.jvm_warm_up)
    return cluster


def measure(stack: ExitStack, cluster: Cluster, fault: str, load: float, options: Namespace) -> dict[str, list[float]]:
    victim = cluster.victim(options.victim)
    probes = Probes(stack, cluster, options.records_only)
    flood = Flood(stack, cluster, "bulk", range(PARTITIONS), load) if load else None
    cluster.await_health()
    for topic in () if options.records_only else ("__consumer_offsets", "__transaction_state"):
        assert any(it.leader == victim for it in cluster.partitions(topic).values()), f"{victim} leads none of {topic}"
    waits.sleep(WARM_UP_S)
    degraded = "degraded before the fault" if cluster.logged(DEGRADED) else ""
    began = time.monotonic()

    def watch_logs() -> None:
        nonlocal degraded
        if not degraded and (lines := cluster.logged(DEGRADED)):
            degraded = f"degraded after {time.monotonic() - began:.1f} s: {lines[0]}"

    def counters() -> tuple[float, float, float]:
        return time.monotonic(), cluster.cpu_s(), flood.acknowledged_mb if flood else 0

    waits.repeat(stack, watch_logs, 0.2)
    inject(stack, cluster, victim, fault)
    waits.sleep(options.settle if FAULTS[fault].needs_demotion else 0)
    probes.is_measuring = True
    first, first_cpu_s, first_mb = counters()
    waits.sleep(options.seconds)
    last, cpu_s, mb = counters()
    print(
        f"  victim {victim}, load {(mb - first_mb) / (last - first):.1f} MB/s, CPU {cpu_s - first_cpu_s:.2f} s, "
        f"peak RSS {cluster.peak_rss_mib()} MiB, "
        f"{degraded or 'not degraded'}"
    )
    return probes.latencies_ms(first, last)


def percentile(values: list[float], percent: int) -> float:
    return values[len(values) * percent // 100]


def report(latencies: dict[str, list[float]], calm: dict[str, list[float]] | None) -> None:
    for kind, values in latencies.items():
        p50, p99 = percentile(values, 50), percentile(values, 99)
        ratio = f"{p99 / percentile(calm[kind], 99):7.2f} x calm" if calm else ""
        print(f"  {kind:14}{len(values):6} samples   p50 {p50:7.1f} ms   p99 {p99:7.1f} ms {ratio}")


def report_rounds(rounds: list[dict[str, list[float]]]) -> None:
    for kind in rounds[0]:
        cells = []
        for percent in 50, 99:
            values = [percentile(latencies[kind], percent) for latencies in rounds]
            cells.append(f"p{percent} {statistics.median(values):.1f} ms ({min(values):.1f} to {max(values):.1f})")
        print(f"  {kind:14}", *cells, sep="   ")


def run_system(stack: ExitStack, directory: Path, system: str, options: Namespace) -> None:
    # Kafka needs a long warm-up and demotes no broker, so one cluster serves all measurements.
    shared = start(stack, directory / system, system, options) if system == "kafka" else None
    loads = [0] if options.load is None else [0, options.load]
    if options.load == 0:
        with ExitStack() as case:
            cluster = shared or start(case, directory / system, system, options)
            loads[1] = Bench(case, cluster, "bulk", SATURATION_S).await_mb_per_s() / 3
    for load in loads:
        beside = f", beside {load:.1f} MB/s" if load else ""
        rounds: list[dict[str, dict[str, list[float]]]] = [{} for _ in range(options.rounds)]
        for number, results in enumerate(rounds):
            for fault in options.faults:
                print(f"{system}, fault {fault}{beside}")
                with ExitStack() as case:
                    cluster = shared or start(case, directory / f"{system}-{fault}-{load:g}-{number}", system, options)
                    results[fault] = measure(case, cluster, fault, load, options)
                report(results[fault], results.get("none"))
        for fault in options.faults if len(rounds) > 1 else ():
            print(f"{system}, fault {fault}{beside}, median and range of {len(rounds)} rounds")
            report_rounds([results[fault] for results in rounds])


def run(stack: ExitStack, directory: Path, options: Namespace) -> None:
    for system in options.systems:
        with stack:
            run_system(stack, directory, system, options)
