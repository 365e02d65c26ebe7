"""Three Kafka brokers that do not sync.

The jars and the JVM's options are those of tools/peers/kafka, whose `start` cannot give each broker its own drive.
"""

import re
from pathlib import Path

from cluster import SETTINGS, Cluster
from drive import call

PEER = Path(__file__).resolve().parents[2] / "tools/peers/kafka"
CLUSTER_ID = "cmluZ2xvZy1zbG93LXJpZw"
JVM = "-Xms1G -Xmx1G -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"


class Kafka(Cluster):
    def prepare(self, node: int) -> list[str]:
        port, config = self.ports[node], self.directory / f"broker{node}.properties"
        settings = SETTINGS | {
            "process.roles": "broker,controller",
            "node.id": node,
            "controller.quorum.voters": self.voters,
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 1}",
            "log.dirs": self.drives[node][0].path / "data",
            # By default retention starts after 30 s, which is enough to fill the drive.
            "log.initial.task.delay.ms": 0,
        }
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        call(PEER / "kafka", "tool", "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", config)
        logging = f"-Dlog4j2.configurationFile={PEER}/log4j2.properties"
        return ["java", "-cp", call(PEER / "kafka", "libs") + "/*", logging, *JVM.split(), "kafka.Kafka", str(config)]

    def controller(self) -> int:
        arguments = f"tool MetadataQuorumCommand --bootstrap-server {self.bootstrap} describe --status"
        return int(re.findall(r"LeaderId:\s*(\d+)", call(PEER / "kafka", *arguments.split()))[0])
