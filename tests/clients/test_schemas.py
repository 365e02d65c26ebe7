"""`--schema-registry` on records from confluent-kafka's serializers.

The serializers take long to import, so only the tests that use them do that.
"""

import base64
import contextlib
import datetime
import http.client
import json
import os
import pty
import re
import ssl
import subprocess
import tempfile
from decimal import Decimal
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.serialization import SerializationContext
from harness import same, test
from rig.brokers import ANY_PORT, BINARY, single_broker, web_server

from registry import mock_registry

LARGE = 2**63 - 1
NOON = datetime.datetime(2026, 1, 2, 12, tzinfo=datetime.UTC)

CUSTOMER = {"type": "record", "name": "crm.Customer", "fields": [{"name": "id", "type": "long"}]}
ORDER = {
    "type": "record",
    "name": "Order",
    "namespace": "shop",
    "fields": [
        {"name": "customer", "type": ["null", "crm.Customer"]},
        {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "REFUNDED"]}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "tags", "type": {"type": "map", "values": "bytes"}},
    ],
}
DECODED = {
    "customer": {"id": LARGE},
    "state": "REFUNDED",
    "at": "2026-01-02T12:00:00Z",
    "total": -12.5,
    "tags": {"é": "/w=="},
}

# The serializer needs descriptors, and a registry returns text.
CUSTOMER_TEXT = "syntax = 'proto3'; package crm; message Customer { int64 id = 1; }"
CUSTOMER_DESCRIPTOR = """name: 'crm/customer.proto' syntax: 'proto3' package: 'crm'
    message_type { name: 'Customer' field { name: 'id' number: 1 type: TYPE_INT64 } }"""
ORDER_TEXT = """syntax = 'proto3'; import 'crm/customer.proto'; import 'google/protobuf/timestamp.proto';
    enum State { NEW = 0; REFUNDED = 1; }
    message First {}
    message Shop { message Order { crm.Customer customer = 1; State state = 2; google.protobuf.Timestamp at = 3;
        double total = 4; map<string, bytes> tags = 5; } }"""
ORDER_DESCRIPTOR = """name: 'order.proto' syntax: 'proto3'
    dependency: ['crm/customer.proto', 'google/protobuf/timestamp.proto']
    enum_type { name: 'State' value { name: 'NEW' number: 0 } value { name: 'REFUNDED' number: 1 } }
    message_type { name: 'First' }
    message_type { name: 'Shop' nested_type { name: 'Order'
        field { name: 'customer' number: 1 type_name: 'crm.Customer' }
        field { name: 'state' number: 2 type_name: 'State' }
        field { name: 'at' number: 3 type_name: 'google.protobuf.Timestamp' }
        field { name: 'total' number: 4 type: TYPE_DOUBLE }
        field { name: 'tags' number: 5 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: 'TagsEntry' }
        nested_type { name: 'TagsEntry' options { map_entry: true }
            field { name: 'key' number: 1 type: TYPE_STRING }
            field { name: 'value' number: 2 type: TYPE_BYTES } } } }"""
NESTED_TEXT = """syntax = 'proto3';
    message M { map<int32, int32> m = 1; message A { int32 id = 1; } message B { string name = 1; } }"""
NESTED_DESCRIPTOR = """name: 'nested.proto' syntax: 'proto3' message_type { name: 'M'
    field { name: 'm' number: 1 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: 'MEntry' }
    nested_type { name: 'MEntry' options { map_entry: true }
        field { name: 'key' number: 1 type: TYPE_INT32 } field { name: 'value' number: 2 type: TYPE_INT32 } }
    nested_type { name: 'A' field { name: 'id' number: 1 type: TYPE_INT32 } }
    nested_type { name: 'B' field { name: 'name' number: 1 type: TYPE_STRING } } }"""


@contextlib.contextmanager
def broker():
    with single_broker(ANY_PORT) as running:
        yield running.address


def write(t, address, records):
    t.bootstrap = address
    topic, producer = t.topic(), Producer({"bootstrap.servers": address})
    for key, value, *headers in records:
        producer.produce(topic, value, key, headers=headers)
    same(producer.flush(30), 0, "unsent records")
    return topic


def ringlog(t, url, *args, **kwargs):
    return t.run(BINARY, *args, "-b", t.bootstrap, "--schema-registry", url, **kwargs)


def framed(schema_id, payload=b""):
    return b"\0" + schema_id.to_bytes(4, "big") + payload


def reference(subject):
    return {"name": subject, "subject": subject, "version": 1}


def avro_records(client):
    from confluent_kafka.schema_registry import Schema, SchemaReference
    from confluent_kafka.schema_registry.avro import AvroSerializer

    client.register_schema("customer", Schema(json.dumps(CUSTOMER), "AVRO"))
    order = AvroSerializer(client, Schema(json.dumps(ORDER), "AVRO", [SchemaReference("crm.Customer", "customer", 1)]))
    value = {**DECODED, "at": NOON, "total": Decimal("-12.50"), "tags": {"é": b"\xff"}}
    return [
        (
            AvroSerializer(client, '"string"')("42", SerializationContext("avro", "key")),
            order(value, SerializationContext("avro", "value")),
        ),
        (None, AvroSerializer(client, '"bytes"')(b"abc", SerializationContext("bytes", "value"))),
    ]


def protobuf_records(client, registry):
    from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
    from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

    pool = descriptor_pool.Default()
    for descriptor in (CUSTOMER_DESCRIPTOR, ORDER_DESCRIPTOR):
        pool.Add(text_format.Parse(descriptor, descriptor_pb2.FileDescriptorProto()))
    order = message_factory.GetMessageClass(pool.FindMessageTypeByName("Shop.Order"))
    serialize, context = ProtobufSerializer(order, client), SerializationContext("protobuf", "value")
    records = [
        (None, serialize(value, context))
        for value in (order(**{**DECODED, "at": NOON, "tags": {"é": b"\xff"}}), order())
    ]
    for subject, text in (("crm/customer.proto", CUSTOMER_TEXT), ("protobuf-value", ORDER_TEXT)):
        registry.documents["subjects", subject, "versions", "1"]["schema"] = text
    return records


def console_search(t, url, parameters):
    with web_server("console", "-b", t.bootstrap, "--schema-registry", url) as console:
        origin, token = console.split("/#token=")
        connection = http.client.HTTPConnection(origin.removeprefix("http://"))

        def call(route, body):
            headers = {"Origin": origin, "Authorization": f"Bearer {token}", "Content-Type": "application/json"}
            connection.request("POST", f"/api/records/{route}", json.dumps(body), headers)
            return json.load(connection.getresponse())

        state = call("search", parameters)
        while state["status"] == "running":
            state = call("poll", {"id": state["id"], "have": 0})
        return state["records"]


@test(timeout_s=90, fixture=broker)
def serializers(t, address):
    """consume, search and the console decode all three formats, with references, and fetch each schema once."""
    from confluent_kafka.schema_registry import SchemaRegistryClient
    from confluent_kafka.schema_registry.json_schema import JSONSerializer

    with mock_registry() as registry:
        client = SchemaRegistryClient({"url": registry.url})
        document = JSONSerializer('{"title": "Order"}', client)(DECODED, SerializationContext("json", "value"))
        topic = write(
            t, address, [*avro_records(client), *protobuf_records(client, registry), (None, document), (b"42", None)]
        )
        registry.requests.clear()
        records = ringlog(t, registry.url, "consume", topic, "-e", "--json").json_lines()
        same(
            [record["value"] for record in records],
            [DECODED, "YWJj", DECODED, {"state": "NEW", "total": 0, "tags": {}}, DECODED, None],
        )
        same([record["value_schema"]["format"] for record in records[::2]], ["avro", "protobuf", "json"])
        same(sorted(registry.requests), sorted(set(registry.requests)), "requests")
        line = ringlog(t, registry.url, "consume", topic, "-c", 1, "-K", "=").out
        assert line.startswith('42={"customer":') and '"total":-12.50' in line, line

        for condition, offsets in [
            (f"--field=/customer/id={LARGE}", [0, 2, 4]),
            (f"--field=/customer/id={LARGE - 1}", []),
            ("--contains=REFUNDED", [0, 2, 4]),
            ("--field=/state=NEW", [3]),
            ("--key=42", [0, 5]),
        ]:
            found = ringlog(t, registry.url, "search", topic, condition, "--json").json_lines()
            same(found, [records[offset] for offset in offsets], condition)
        rows = console_search(t, registry.url, {"topic": topic, "fields": ["/state=REFUNDED"]})
        same([json.loads(row["value"]["text"]) for row in rows], [DECODED] * 3, "the console's values")


def produce(t, topic, lines, *args):
    command = [BINARY, "produce", topic, "-b", t.bootstrap, *args]
    return subprocess.run(command, input=lines, capture_output=True, text=True, timeout=60, check=False)


def stored(t, topic):
    records = t.run(BINARY, "consume", topic, "-b", t.bootstrap, "--export").json_lines()
    return [{name: part for name, part in it.items() if name.startswith(("key", "value", "headers"))} for it in records]


def nested_messages():
    from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

    pool = descriptor_pool.DescriptorPool()
    pool.Add(text_format.Parse(NESTED_DESCRIPTOR, descriptor_pb2.FileDescriptorProto()))
    a, b = (message_factory.GetMessageClass(pool.FindMessageTypeByName(name)) for name in ("M.A", "M.B"))
    return a(id=7), b(name="x"), b()


@test(timeout_s=90, fixture=broker)
def round_trip(t, address):
    """Ids in headers, unions and nested messages decode, and produce turns the output into the serializers' bytes."""
    from confluent_kafka import schema_registry
    from confluent_kafka.schema_registry.avro import AvroSerializer
    from confluent_kafka.schema_registry.json_schema import JSONSerializer
    from confluent_kafka.schema_registry.protobuf import ProtobufSerializer

    union = json.dumps([{**CUSTOMER, "name": name, "namespace": "my-shop"} for name in ("Paid", "Refunded")])
    expected = [{"@type": "my-shop.Refunded", "id": 7}, {"n": 7}, {"id": 7}, {"name": "x"}, {"name": ""}] * 2
    with mock_registry() as registry:
        client, records = schema_registry.SchemaRegistryClient({"url": registry.url}), []
        for place in (schema_registry.prefix_schema_id_serializer, schema_registry.header_schema_id_serializer):
            conf = {"schema.id.serializer": place}
            for name, serialize, value in [
                ("union", AvroSerializer(client, union, conf=conf), ("my-shop.Refunded", {"id": 7})),
                ("json", JSONSerializer('{"title": "Count"}', client, conf=conf), {"n": 7}),
                *(("nested", ProtobufSerializer(type(it), client, conf), it) for it in nested_messages()),
            ]:
                key, body = (SerializationContext(name, part, []) for part in ("key", "value"))
                records.append((serialize(value, key), serialize(value, body), *key.headers, *body.headers))
        topic = write(t, address, [*records, *avro_records(client), *protobuf_records(client, registry)])
        decoded = ringlog(t, registry.url, "consume", topic, "-e", "--json")
        for part in ("key", "value"):
            same([record.get(part) for record in decoded.json_lines()[:10]], expected, part)
        same(ringlog(t, registry.url, "search", topic, "--field=/id>=7", "-f%o").out, "0257")
        same(ringlog(t, registry.url, "search", topic, "--field=/@type=my-shop.Paid").out, "")
        blind = t.run(BINARY, "search", topic, "-b", address, "--field=/id=7", check=False)
        assert blind.code == 1 and "use --schema-registry" in blind.err, blind
        assert "only their bytes" in t.run(BINARY, "search", topic, "-b", address, "--contains=REFUNDED").err

        exported = t.run(BINARY, "consume", topic, "-b", address, "--export")
        for lines in (decoded.out, exported.out):
            copy = t.topic()
            same(produce(t, copy, lines, "--format=json", "--schema-registry", registry.url).stderr, "")
            same(stored(t, copy), stored(t, topic))
        assert "without --schema-registry" in produce(t, copy, decoded.out, "--format=json").stderr

        registry.documents["subjects", "nested-value", "versions", "1"]["schema"] = NESTED_TEXT
        same(ringlog(t, registry.url, "consume", topic, "-c", 10).json_lines(), expected, "with map<> in the text")


@test(fixture=broker)
def typed_json(t, address):
    """produce encodes with the topic's subjects, and plain text is refused."""
    topic = write(t, address, [])
    with mock_registry() as registry:
        flags = ("-K", "=", "--schema-registry", registry.url)
        assert f"no subject {topic}-value" in produce(t, topic, "k=text\n", *flags).stderr
        same(produce(t, topic, "text\n").stderr, "")
        value = registry.register(f"{topic}-value", {"schema": json.dumps(CUSTOMER)})["id"]
        key = registry.register("name", {"schema": '"string"'})["id"]
        result = produce(t, topic, 'a={"id": 1}\nb={"id": "x"}\n', *flags)
        assert result.returncode == 1 and re.search("line 2: .*/id: expected .* 1 record was", result.stderr), result
        same(produce(t, topic, 'd=\nc={"id": 2}\n', "-Z", "--key-schema=name", *flags).stderr, "")
        assert "only their bytes" in t.run(BINARY, "search", topic, "-b", address, "--key=a").err
        result = produce(t, topic, "text\n")
        assert result.returncode == 1 and "plain text would break" in result.stderr, result
        same(produce(t, topic, "text\n", "--raw").stderr, "")
        same(produce(t, topic, "e=text\n", "--value-schema=none", *flags).stderr, "")
        same(
            [tuple(part and part.encode() for part in record.values()) for record in stored(t, topic)[1:]],
            [
                (b"a", framed(value, b"\2")),
                (framed(key, b"\2d"), None),
                (framed(key, b"\2c"), framed(value, b"\4")),
                (None, b"text"),
                (b"e", b"text"),
            ],
        )
        other, header = t.topic(), [["__value_schema_id", framed(value).decode()]]
        assert "no subject" in produce(t, other, "k=text\n", "--key-schema=name", *flags).stderr
        lines = "\n".join(json.dumps({"value": it, "headers": header}) for it in ({"id": 1}, '{"id": 1}', "\2"))
        same(produce(t, other, lines, "--format=json", *flags).stderr, "")
        same(stored(t, other), [{"key": None, "value": "\2", "headers": header}] * 3)
        hashes = write(t, address, [(b"\1" * 20, b"\1" * 20 + b"text")])
        same(ringlog(t, f"{registry.url}/no-guids", "search", hashes, "--contains=text", "-f%o").out, "0")
        for record in [(None, b"\xff\0"), (None, b"\2", ("__value_schema_id", b"?"))]:
            search = ringlog(t, registry.url, "search", write(t, address, [record]), "--field=/id=1", check=False)
            assert search.code == 1 and "schema id" in search.err, search


@test(fixture=broker)
def terminal(t, address):
    """Records cannot control a terminal, and a pipe gets their exact bytes."""
    text = "é\t\x1b[2J\x9b\u202e"
    topic = write(t, address, [(b"\x9b", text.encode(), ("\a", b"\r"))])

    def shown(*args):
        reader, writer = pty.openpty()
        with open(reader, "rb") as screen, open(writer, "wb") as output:
            subprocess.run([BINARY, *args, topic, "-c1", "-b", address], stdout=output, timeout=60, check=True)
            return screen.readline().decode().rstrip()

    for command in ("search", "consume"):
        same(shown(command, "-f", r"%s %k %h\n"), "é\t" + r"\u{1b}[2J\u{9b}\u{202e} \x9b \u{7}=\r")
        line = shown(command, "--json")
        assert line.isprintable() and json.loads(line)["value"] == text, line
        same(t.run(BINARY, command, topic, "-c1", "-b", address).out, f"{text}\n")


@test(fixture=broker)
def undecodable(t, address):
    """An undecodable record is printed raw with the cause, and is a gap for conditions on its contents."""
    with mock_registry() as registry, tempfile.NamedTemporaryFile("w", suffix=".proto") as local:
        print("message Local {}", file=local, flush=True)
        schemas = {
            "truncated": {"schema": '"string"'},
            "no version 1 of the subject gone": {"schema": '"int"', "references": [reference("gone")]},
            "compile": {"schema": '"Cycle"', "references": [reference("compile")]},
            "larger than 4 MiB": {"schema": " " * (5 << 20)},
            "'Local' is not defined": {
                "schemaType": "PROTOBUF",
                "schema": f"import '{local.name[1:]}'; message M {{ optional Local l = 1; }}",
            },
        }
        cases = [(cause, framed(registry.register(cause, schema)["id"])) for cause, schema in schemas.items()]
        cases += [("no schema 99", framed(99))] * 2
        topic = write(t, address, [((1 << 40).to_bytes(8, "big"), value) for _, value in cases])
        os.chdir("/")
        for record, (cause, value) in zip(
            ringlog(t, registry.url, "consume", topic, "-e", "--json").json_lines(), cases, strict=True
        ):
            assert cause in record["value_error"] and record["value"].encode() == value and "key_error" not in record, (
                record
            )
        requests = [path for path in registry.requests if path.startswith("/schemas/ids/99?")]
        same(len(requests), 1, "requests for the unknown schema")
        same(ringlog(t, registry.url, "consume", topic, "-e").err.count("no schema 99"), 1, "warnings")
        search = ringlog(t, registry.url, "search", topic, "--field=/a=1", check=False)
        assert search.code == 1 and "no schema 99" in search.err, search
        same(ringlog(t, registry.url, "search", topic, "--header=a=1").out, "")
        same(ringlog(t, registry.url, "consume", topic, "--export", check=False).code, 2, "an export is never decoded")


@test(fixture=broker)
def registry_access(t, address):
    """TLS and both kinds of credentials work; a redirect, a wrong path and a dead registry are named."""
    topic = write(t, address, [(None, framed(1, b"\x0e"))])

    def read(url, *args):
        output = ringlog(t, url, "consume", topic, "-c", 1, *args)
        return output.err or output.out

    with tempfile.TemporaryDirectory() as directory:
        certificate, key, secret = (Path(directory, name) for name in ("certificate", "key", "secret"))
        t.run(
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ed25519",
            "-nodes",
            "-subj",
            "/CN=registry",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-out",
            certificate,
            "-keyout",
            key,
        )
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate, key)
        trust = f"--schema-registry-ca={certificate}"
        secret.write_text("user:password\r\n")
        with mock_registry(tls) as registry:
            registry.register("number", {"schema": '"int"'})
            assert "certificate" in read(registry.url)
            assert "redirects are not followed" in read(f"{registry.url}/moved", trust)
            assert "404 Not Found; check --schema-registry" in read(f"{registry.url}/wrong", trust)
            for kind, header in [
                ("auth", f"Basic {base64.b64encode(b'user:password').decode()}"),
                ("token", "Bearer user:password"),
            ]:
                registry.authorization = header
                same(read(registry.url, trust, f"--schema-registry-{kind}-file={secret}"), "7\n")
            assert "401" in read(registry.url, trust)
        assert f"cannot fetch schema 1: {registry.url}" in read(registry.url, trust)
