"""Confluent's Python and Node.js clients, and `ringlog schema`, against Ringlog's schema registry.

The serializers take long to import, so only the tests that use them do that.
"""

import base64
import contextlib
import json
import os
import pty
import subprocess
import tempfile
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.serialization import SerializationContext
from harness import CACHE, HERE, same, test
from installed import need
from rig.brokers import ANY_PORT, BINARY, single_broker, web_server

# An order has a customer, which is a reference, and these fields. The values give the types.
V1 = {"total": 5}
V2 = {**V1, "note": "é"}
V3 = {**V2, "coupon": "c"}
V4 = {**V3, "channel": "web"}
INCOMPATIBLE = {**V3, "total": "five"}


@contextlib.contextmanager
def servers():
    with single_broker(ANY_PORT, "--shards=1", "--set=group.initial.rebalance.delay.ms=0") as broker:
        with web_server("registry", "serve", "-b", broker.address) as url:
            yield broker.address, url


def order(fields):
    return {"customer": {"id": 7}, **fields}


class Format:
    """One topic, written and read with Confluent's Python classes."""

    def __init__(self, t, url):
        self.t, self.url, self.topic = t, url, t.topic()
        self.subject = f"{self.topic}-value"

    def client(self):
        """A new client has no cached schemas."""
        from confluent_kafka.schema_registry import SchemaRegistryClient

        return SchemaRegistryClient({"url": self.url})

    def with_reference(self, document, name, referenced):
        from confluent_kafka.schema_registry import Schema, SchemaReference

        subject = f"{self.topic}/customer"
        self.client().register_schema(subject, Schema(json.dumps(referenced), self.name))
        return Schema(json.dumps(document, indent=2), self.name, [SchemaReference(name, subject, 1)])

    def for_node(self, fields):
        return {"schema": self.schema(fields).to_dict(), "value": order(fields)}

    def write(self, fields, conf=None):
        producer, context = (
            Producer({"bootstrap.servers": self.t.bootstrap}),
            SerializationContext(self.topic, "value", []),
        )
        value = self.serialize(fields, conf, context)
        producer.produce(self.topic, value, headers=context.headers)
        same(producer.flush(30), 0, "unsent records")

    def read(self, count):
        with contextlib.closing(
            Consumer({"bootstrap.servers": self.t.bootstrap, "group.id": self.t.name(), "fetch.wait.max.ms": 20})
        ) as consumer:
            consumer.assign([TopicPartition(self.topic, 0, 0)])
            records, decode = consumer.consume(count, 30), self.deserializer()
        return [decode(it.value(), SerializationContext(self.topic, "value", it.headers())) for it in records]


class Avro(Format):
    name = "AVRO"

    def schema(self, fields):
        types = {int: {"type": "int"}, str: {"type": "string", "default": ""}}
        members = [{"name": name, **types[type(value)]} for name, value in fields.items()]
        return self.with_reference(
            {
                "type": "record",
                "name": "shop.Order",
                "fields": [{"name": "customer", "type": "crm.Customer"}, *members],
            },
            "crm.Customer",
            {"type": "record", "name": "Customer", "namespace": "crm", "fields": [{"name": "id", "type": "int"}]},
        )

    def serialize(self, fields, conf, context):
        from confluent_kafka.schema_registry.avro import AvroSerializer

        return AvroSerializer(self.client(), self.schema(fields), conf=conf)(order(fields), context)

    def deserializer(self):
        from confluent_kafka.schema_registry.avro import AvroDeserializer

        return AvroDeserializer(self.client())


class Json(Format):
    name = "JSON"

    def schema(self, fields):
        properties = {name: {"type": {int: "integer", str: "string"}[type(value)]} for name, value in fields.items()}
        properties["customer"] = {"$ref": "customer.json"}
        return self.with_reference(
            {"title": "Order", "type": "object", "properties": properties, "additionalProperties": False},
            "customer.json",
            {"type": "object", "properties": {"id": {"type": "integer"}}},
        )

    def serialize(self, fields, conf, context):
        from confluent_kafka.schema_registry.json_schema import JSONSerializer

        return JSONSerializer(self.schema(fields), self.client(), conf=conf)(order(fields), context)

    def deserializer(self):
        from confluent_kafka.schema_registry.json_schema import JSONDeserializer

        return JSONDeserializer(None, schema_registry_client=self.client())


class Protobuf(Format):
    name = "PROTOBUF"

    def files(self, fields):
        from google.protobuf import descriptor_pb2, text_format, timestamp_pb2

        files = descriptor_pb2.FileDescriptorSet()
        timestamp_pb2.DESCRIPTOR.CopyToProto(files.file.add())
        text_format.Merge(
            """file { name: 'crm/customer.proto' syntax: 'proto3' package: 'crm'
                message_type { name: 'Customer'
                    field { name: 'id' number: 1 label: LABEL_OPTIONAL type: TYPE_INT32 } } }
            file { name: 'order.proto' syntax: 'proto3' package: 'shop'
                dependency: ['crm/customer.proto', 'google/protobuf/timestamp.proto']
                message_type { name: 'Visit' field { name: 'began_at' number: 1 label: LABEL_OPTIONAL
                    type: TYPE_MESSAGE type_name: '.google.protobuf.Timestamp' } }
                message_type { name: 'Order' field { name: 'customer' number: 1 label: LABEL_OPTIONAL
                    type: TYPE_MESSAGE type_name: '.crm.Customer' } } }""",
            files,
        )
        for number, (name, value) in enumerate(fields.items(), 2):
            kind = {int: "TYPE_INT32", str: "TYPE_STRING"}[type(value)]
            files.file[-1].message_type[-1].field.add(name=name, number=number, label="LABEL_OPTIONAL", type=kind)
        return files

    def message(self, fields):
        from google.protobuf import message_factory

        return message_factory.GetMessages(self.files(fields).file)["shop.Order"]

    def for_node(self, fields):
        return {"schema": base64.b64encode(self.files(fields).SerializeToString()).decode(), "value": order(fields)}

    def serialize(self, fields, conf, context):
        from confluent_kafka.schema_registry.protobuf import ProtobufSerializer

        message = self.message(fields)
        return ProtobufSerializer(message, self.client(), conf)(message(**order(fields)), context)

    def deserializer(self):
        from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
        from google.protobuf.json_format import MessageToDict

        decode = ProtobufDeserializer(self.message(V4), {}, self.client())
        return lambda *args: MessageToDict(decode(*args))


def refusal(call, *args):
    from confluent_kafka.schema_registry.error import SchemaRegistryError

    try:
        call(*args)
    except SchemaRegistryError as error:
        return f"{error.error_code} {error.error_message}"
    raise AssertionError(f"accepted: {args}")


@test(timeout_s=90, fixture=servers)
def serializers(t, addresses):
    """Python and Node.js evolve a schema with a reference in each format, and read each other's records."""
    need("node", "serializers")
    from confluent_kafka.schema_registry import header_schema_id_serializer

    t.bootstrap, url = addresses
    formats, cases = [kind(t, url) for kind in (Avro, Protobuf, Json)], []
    for it in formats:
        it.write(V1)
        it.write(V2)
        steps = {"steps": [it.for_node(V2), it.for_node(V3)], "incompatible": it.for_node(INCOMPATIBLE)}
        cases.append({"topic": it.topic, "format": it.name, "records": 4, **steps})
    modules = {"NODE_PATH": f"{CACHE}/serializers/node_modules:{CACHE}/node/node_modules"}
    node = t.run("node", f"{HERE}/serializers/evolve.js", t.bootstrap, url, input=json.dumps(cases), env=modules)
    expected = [order(fields) for fields in (V1, V2, V2, V3, V3, V3, V4)]
    for it, result in zip(formats, json.loads(node.out), strict=True):
        same(result["values"], expected[:4], f"{it.name} in Node.js")
        for message in (result["refusal"], refusal(it.write, INCOMPATIBLE)):
            assert message.startswith("409 ") and "total" in message, message
        assert refusal(it.write, V4, {"auto.register.schemas": False}).startswith("40403 ")
        it.write(V3, {"auto.register.schemas": False})
        it.write(V3, {"auto.register.schemas": False, "use.latest.version": True})
        it.write(V4, {"normalize.schemas": True, "schema.id.serializer": header_schema_id_serializer})
        same(it.client().delete_subject(it.subject), [1, 2, 3, 4], f"{it.name}: both clients share each version")
        same(it.read(len(expected)), expected, f"{it.name} in Python, after a soft deletion")
        consumed = t.run(BINARY, "consume", it.topic, "-e", "-b", t.bootstrap, "--schema-registry", url)
        same(consumed.json_lines(), expected, f"{it.name} in ringlog consume")


@test(fixture=servers)
def administration(t, addresses):
    """Confluent's Python client checks compatibility, sets a level, follows references and deletes."""
    t.bootstrap, url = addresses
    avro = Avro(t, url)
    client, subject, broken = avro.client(), avro.subject, avro.schema(INCOMPATIBLE)
    first = client.register_schema(subject, avro.schema(V1))
    assert subject in client.get_subjects()
    same([client.test_compatibility(subject, it) for it in (avro.schema(V2), broken)], [True, False])
    client.set_compatibility(subject, "NONE")
    same(client.get_compatibility(subject), "NONE")
    second = client.register_schema(subject, broken)
    same(client.get_latest_version(subject).schema_id, second)
    same(client.get_referenced_by(f"{avro.topic}/customer", 1), [first, second])
    assert refusal(client.delete_subject, f"{avro.topic}/customer").startswith("42206 ")
    same(client.delete_version(subject, 2), 2)
    same(client.get_versions(subject), [1])


class Command:
    """`ringlog schema` with one registry."""

    def __init__(self, t, url):
        self.t, self.url = t, url

    def __call__(self, *args, code=0, **kwargs):
        output = self.t.run(BINARY, "schema", *args, "--schema-registry", self.url, check=False, **kwargs)
        same(output.code, code, "exit code")
        return output

    def json(self, *args, **kwargs):
        return json.loads(self(*args, "--json", **kwargs).out)


@test(fixture=servers)
def command_evolves(t, addresses):
    """`ringlog schema` registers files as editors save them, checks changes, and sets the level."""
    schema, subject, money = Command(t, addresses[1]), f"{t.name()} /?é%", t.name()
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "pay.proto")
        file.write_text('syntax = "proto3"; message Money { int64 cents = 1; }')
        assert "--format" in schema("register", money, "-", input=file.read_text(), code=2).err
        schema("register", money, file)
        text = 'syntax = "proto3";\nimport "money.proto";\nmessage Pay { Money sum = 1; string payer = 2; }\n'
        file.write_text(text)
        assert "money.proto" in schema("check", subject, file, code=1).err
        target = [subject, file, "--reference", f"money.proto={money}"]
        assert "no version to compare with" in schema("check", *target).out
        first = schema.json("register", *target)
        same((first["version"], first["unchanged"]), (1, False))
        for encoding in ("utf-8-sig", "utf-16"):
            file.write_text(text, encoding, newline="\r\n")
            same(schema.json("register", *target), {**first, "unchanged": True}, encoding)
        file.write_text(schema("get", "--id", first["id"]).out)
        same(schema.json("register", *target)["id"], first["id"], "the output of get")
        same(schema.json("get", subject)["references"], [{"name": "money.proto", "subject": money, "version": 1}])

        file.write_text(text.replace("string", "double"))
        assert "payer" in schema.json("check", *target, code=1)["problems"][0]
        assert "payer" in schema("register", *target, code=1).err
        same(schema("compatibility", subject, "--set", "none").out, "NONE\n")
        same(schema.json("register", *target)["version"], 2)
        same(schema("compatibility", subject, "--reset").out, "BACKWARD (the registry's default)\n")
        schema("check", *target)
        schema("check", *target, "--version", 1, code=1)
    assert "string payer" in schema("get", subject, "--version", 1).out
    assert subject in schema("list").lines()
    schema("compatibility", "", "--set", "none", code=2)
    assert "check --schema-registry" in Command(t, f"{schema.url}/wrong")("delete", subject, "--if-exists", code=1).err


@test(fixture=servers)
def command_deletes(t, addresses):
    """`ringlog schema delete` is soft by default, and asks on a terminal before a permanent deletion."""
    schema, subject = Command(t, addresses[1]), t.name()

    def versions():
        return {it["version"]: it["deleted"] for it in schema.json("list", subject, "--deleted")["versions"]}

    for text in ('"int"', '"long"', '"double"'):
        schema("register", subject, "-", "--format", "avro", input=text)
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"n\n")
    command = [BINARY, "schema", "--schema-registry", schema.url, "delete", subject, "--permanent"]
    same(subprocess.call(command, stdin=terminal, stderr=terminal), 1, "exit code after `n`")
    same(schema.json("delete", subject, "--version", "latest", "--permanent")["deleted"], [3])
    schema("delete", subject, "--version", 1)
    same(versions(), {1: True, 2: False})
    schema("get", subject, "--version", 1, code=1)
    same(schema("get", subject, "--version", 1, "--deleted").out, '"int"\n')
    schema("delete", subject)
    assert f"{subject} (deleted)" in schema("list", "--deleted").lines() and subject not in schema("list").lines()
    same(schema.json("delete", subject, "--permanent")["deleted"], [1, 2])
    assert "40401" in schema("delete", subject, code=1).err
    same(schema.json("delete", subject, "--if-exists")["deleted"], [])
