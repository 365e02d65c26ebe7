"""HdrHistogram's own reader for Python: what Ringlog writes as logs is read by others."""

import json
import signal
import subprocess
import tempfile

from hdrh.histogram import HdrHistogram
from hdrh.log import HistogramLogReader

from harness import same, test
from rig.brokers import ANY_PORT, BINARY, single_broker

HOUR_NS = 3600 * 10**9


def read(path):
    """How many values a log has for each tag, and the greatest of them."""
    reader, found = HistogramLogReader(path, HdrHistogram(100, HOUR_NS, 3)), {}
    while (interval := reader.get_next_interval_histogram()) is not None:
        count, greatest = found.get(interval.get_tag(), (0, 0))
        found[interval.get_tag()] = (count + interval.get_total_count(), max(greatest, interval.get_max_value()))
    return found


def produced(told):
    """Produce requests in all intervals."""
    return sum(api["requests"] for one in told for api in one["apis"] if api["api"] == "Produce")


@test(timeout_s=60)
def logs(t):
    """`ringlog bench --hdr` and `ringlog latency --record` write logs that say what the commands themselves do."""
    with tempfile.TemporaryDirectory() as folder:
        with single_broker(ANY_PORT) as broker:
            address, http = broker.address, broker.http_address
            latency = subprocess.Popen([BINARY, "latency", "--http", http, "--interval", "300ms", "--json", "--record",
                                        f"{folder}/latency.hdr"], stdout=subprocess.PIPE, text=True)
            told = [json.loads(latency.stdout.readline())]  # it watches from here on
            bench = t.run(BINARY, "bench", "produce", "--bootstrap", address, "--rate", "60/s", "--records-per-request", 1,
                          "--duration", "5s", "--warmup", "0s", "--json", "--hdr", f"{folder}/bench.hdr").json_lines()[0]
            while produced(told) < bench["requests"]:
                told.append(json.loads(latency.stdout.readline()))
            latency.send_signal(signal.SIGINT)
            told += [json.loads(line) for line in latency.communicate()[0].splitlines()]
        sent = read(f"{folder}/bench.hdr")
        # Its log has all requests that were due, the last of which may have been answered after the end.
        same(sent[None][0], 300, "requests")
        assert abs(sent[None][1] / 1000 / bench["max_us"] - 1) < 0.01, (sent, bench["max_us"])
        found = read(f"{folder}/latency.hdr")
        same(found["Produce"][0], produced(told), "requests that the broker counted")
        assert found["Produce/sync"][0] > 0, found
