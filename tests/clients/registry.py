"""A mock of Confluent's Schema Registry on loopback."""

import contextlib
import json
import ssl
import threading
import uuid
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote, urlsplit


class Registry(ThreadingHTTPServer):
    """A subject has only version 1."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.documents: dict[tuple[str, ...], dict[str, Any]] = {}
        self.requests: list[str] = []
        self.authorization: str | None = None

    def register(self, subject: str, document: dict[str, Any]) -> dict[str, Any]:
        key = ("subjects", subject, "versions", "1")
        if key not in self.documents:
            stored = {**document, "id": len(self.documents) + 1, "subject": subject, "version": 1}
            if stored.get("schemaType") == "AVRO":
                del stored["schemaType"]
            self.documents[key] = self.documents["schemas", "ids", str(stored["id"])] = stored
            stored["guid"] = str(uuid.uuid4())
            self.documents["schemas", "guids", stored["guid"]] = stored
            self.documents["subjects", subject, "versions", "latest"] = stored
        return self.documents[key]


class _Handler(BaseHTTPRequestHandler):
    server: Registry

    def do_POST(self) -> None:
        document = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._respond(200, self.server.register(self._segments()[1], document))

    def do_GET(self) -> None:
        self.server.requests.append(self.path)
        segments = self._segments()
        if self.headers["Authorization"] != self.server.authorization:
            self._respond(401, {"error_code": 401})
        elif segments[0] == "moved":
            self._respond(302, {})
        elif segments in self.server.documents:
            self._respond(200, self.server.documents[segments])
        else:
            self._respond(
                404, {"error_code": {"schemas": 40403, "subjects": 40401}.get(segments[0], 404), "message": ""}
            )

    def _segments(self) -> tuple[str, ...]:
        return tuple(map(unquote, urlsplit(self.path).path.split("/")[1:]))

    def _respond(self, status: int, document: dict[str, Any]) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Location", self.path.removeprefix("/moved"))
        self.end_headers()
        with contextlib.suppress(ConnectionError):  # the client stops reading an oversized schema
            self.wfile.write(body)


@contextlib.contextmanager
def mock_registry(tls: ssl.SSLContext | None = None) -> Iterator[Registry]:
    with Registry(tls) as registry:
        threading.Thread(target=registry.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield registry
        finally:
            registry.shutdown()
