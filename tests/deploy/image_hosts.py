"""The image on the hosts that build and run it."""

import sys
from pathlib import Path

from containers import BUILDAH, CHECKOUT, CONFIG, REPOSITORY, Container, run
from image import READY, SINGLE


def test_a_windows_checkout_has_the_same_bytes() -> None:
    """All tests use an image that was built from this checkout."""
    for file in (REPOSITORY / "tools/compose").iterdir():
        assert (CHECKOUT / "tools/compose" / file.name).read_bytes() == file.read_bytes(), file.name


def test_buildah_runs_the_image() -> None:
    # buildah's default of 1,024 open files is too low for a broker.
    container = run(*BUILDAH, "from", "--pull-never", "--ulimit=nofile=4096:4096", "ringlog").strip()
    script = f"""
        {" ".join(CONFIG["Entrypoint"] + CONFIG["Cmd"])} >&2 &
        trap "kill $!; wait $!" EXIT
        echo hello | /opt/kafka/bin/kafka-console-producer.sh --bootstrap-server localhost:9092 --topic t
        curl -fsS -o /dev/null --retry 60 --retry-delay 1 http://127.0.0.1:9640/health/synced
        nc -z localhost 9092
        id -un
        entrypoint consume t --count 1"""
    variables = [f"--env={name}={value}" for name, value in SINGLE.items()]
    output = run(*BUILDAH, "run", "--isolation=chroot", *variables, container, "sh", "-ec", script)
    assert output == "ringlog\nhello\n", output


def test_the_broker_starts_where_madvise_cannot_populate_pages() -> None:
    broker = Container("broker")
    broker.prefix[:0] = [sys.executable, str(Path(__file__).with_name("without_populate.py"))]
    broker.start(SINGLE).wait_for(READY).round_trip("-b broker:19092")
    assert broker.stop() == 0
