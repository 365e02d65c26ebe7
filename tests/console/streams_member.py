"""Stays in a streams group as `admin` until standard input closes. It needs tests/clients on PYTHONPATH."""

import select
import sys

from group_protocol import StreamsMember
from kafka.net.sasl.scram import ScramClient
from wire import Connection

bootstrap, password, group, topic = sys.argv[1:]


def login(address: str) -> Connection:
    c, scram = Connection(address), ScramClient("admin", password, "SCRAM-SHA-256")
    c.call("SaslHandshake", 1, {"Mechanism": "SCRAM-SHA-256"})
    scram.process_server_first_message(c.call("SaslAuthenticate", 1, {"AuthBytes": scram.first_message()}).AuthBytes)
    c.call("SaslAuthenticate", 1, {"AuthBytes": scram.final_message()})
    return c


coordinator = login(bootstrap).call("FindCoordinator", 3, {"Key": group})
member = StreamsMember(login(f"{coordinator.Host}:{coordinator.Port}"), group, topic)
member.join()
while not select.select([sys.stdin], [], [], 0.2)[0]:
    member.confirm()
