"""Runs the functions named test_* of the other modules. Start it with ./run, which creates the namespaces."""

import os
import sys
import time
import traceback

import addresses
import chart
import containers
import disruptions
import image
import image_hosts
import kafka_tools

assert os.getpid() == 1, "start this with tests/deploy/run"
containers.prepare()
passed = failed = 0
for module in (image, image_hosts, kafka_tools, addresses, chart, disruptions):
    for function, test in vars(module).items():
        name = f"{module.__name__}.{function}"
        if not function.startswith("test_") or not any(part in name for part in sys.argv[1:] or [""]):
            continue
        began = time.monotonic()
        try:
            test()
            print(f"ok {name} {time.monotonic() - began:.1f} s")
            passed += 1
        except Exception:
            for container in containers.ALL:
                print(f"--- {container.name}\n{container.log()[-1500:]}")
            print(f"{traceback.format_exc()}FAIL {name}")
            failed += 1
        while containers.ALL:
            containers.ALL[0].remove()
print(f"{passed} passed, {failed} failed")
sys.exit(failed > 0 or passed == 0)
