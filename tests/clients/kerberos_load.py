"""Kerberos logins at a fixed rate, for benches/compare: `kerberos_load.py DIRECTORY ADDRESS RATE`.

It creates a realm, and prints the variables of a broker in it as JSON. For each number of seconds on its input,
it then logs in on new connections for that long, and prints the rate that it reached. All logins use one ticket.
"""

import json
import sys
import time
from pathlib import Path

import gss
import wire
from kdc import Kdc


def log_in_for(seconds: float, address: str, rate: int) -> float:
    began, count = time.monotonic(), 0
    while time.monotonic() < began + seconds:
        with wire.Connection(address) as connection:
            # Decoding this response would cost more than the login.
            connection.send("ApiVersions", 0)
            connection.receive_frame()
            gss.Login().run(connection)
        count += 1
        time.sleep(max(0, began + count / rate - time.monotonic()))
    return count / (time.monotonic() - began)


def main(directory: str, address: str, rate: str) -> None:
    with Kdc(Path(directory)).running() as kdc:
        kdc.add("kafka/localhost")
        kdc.add("client")
        kdc.kinit("client", "-S", "kafka/localhost")
    settings = {"RINGLOG_SASL_ENABLED_MECHANISMS": "GSSAPI", "RINGLOG_SASL_JAAS_CONFIG": kdc.jaas("kafka/localhost")}
    print(json.dumps(kdc.env | settings), flush=True)
    for line in sys.stdin:
        print(log_in_for(float(line), address, int(rate)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
