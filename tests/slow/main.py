"""The command line. The script `run` starts it in a private mount namespace."""

import argparse
import shutil
import signal
import sys
import tempfile
import traceback
from contextlib import ExitStack
from pathlib import Path

import calm
import handover
import hang
import power
import sick
from rig import waits


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/slow/run")
    commands = parser.add_subparsers(required=True)
    for module in power, hang, sick, handover, calm:
        command = commands.add_parser(
            module.__name__, help=module.__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
        )
        command.set_defaults(scenario=module)
        module.add_options(command)
        add = command.add_argument
        add("--durability", choices=("quorum", "commit", "async"), default="quorum", help="the cluster's default")
        add("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of the brokers")
        add("--patience", type=float, default=120, help="seconds after which a wait for a state fails")
        add("--keep", action="store_true", help="keep the logs of a run that passes")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    waits.patience_s = options.patience
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, signal.default_int_handler)
    directory, failed = Path(tempfile.mkdtemp(prefix="ringlog-slow.")), 0
    try:
        with ExitStack() as stack:
            options.scenario.run(stack, directory, options)
        waits.check_threads()
    except (Exception, KeyboardInterrupt) as error:
        traceback.print_exc()
        print(f"FAIL {options.scenario.__name__} {str(error) or type(error).__name__}")
        failed = 1
    if failed or options.keep:
        print(f"the logs are in {directory}")
    else:
        shutil.rmtree(directory)
    print(f"{1 - failed} passed, {failed} failed")
    return failed


if __name__ == "__main__":
    sys.exit(main())
