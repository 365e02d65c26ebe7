"""A replay of the requests of Confluent's Java serializers 8.1 against Ringlog's schema registry.

The serializers do not run here: their jars are not on Maven Central. `replay/README.md` describes the schema texts.
"""

import base64
import contextlib
import http.client
import io
import json
import re
import uuid
from pathlib import Path
from urllib.parse import quote, urlencode, urlsplit

from confluent_kafka import Consumer, Producer, TopicPartition
from harness import HERE, same, test
from rig.brokers import BINARY
from test_registry import servers

# With ids in headers, the client does not send `Confluent-Accept-Unknown-Properties`.
HEADERS = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
ID_HEADER = "__value_schema_id"
ORDER = {"id": "é", "total": {"cents": 5, "currency": "USD"}, "tags": {"a": "b"}}
ORDERS = {1: ORDER, 2: {**ORDER, "note": "n"}}
LINE = {"sku": "s"}


class Refused(Exception):
    """An error response. The message starts with the error code."""


def refusal(call, *args, **kwargs):
    try:
        call(*args, **kwargs)
    except Refused as error:
        return str(error)
    raise AssertionError(f"accepted: {args} {kwargs}")


class Client:
    """The registry client, without its caches. A schema is the body of a request."""

    def __init__(self, url):
        self.connection = http.client.HTTPConnection(urlsplit(url).netloc)

    def request(self, path, body=None, **query):
        query = {name: json.dumps(value) if isinstance(value, bool) else value for name, value in query.items()}
        method, path = "POST" if body else "GET", f"{quote(path)}?{urlencode(query)}".rstrip("?")
        self.connection.request(method, path, body and json.dumps(body, ensure_ascii=False).encode(), HEADERS)
        response = self.connection.getresponse()
        result = json.load(response)
        print(method, path, response.status, str(result)[:200])
        if response.status != 200:
            raise Refused(f"{result['error_code']} {result['message']}")
        return result

    def register(self, subject, schema, normalize=False):
        return self.request(f"/subjects/{subject}/versions", schema, normalize=normalize)

    def look_up(self, subject, schema, normalize=False, deleted=False):
        return self.request(f"/subjects/{subject}", schema, normalize=normalize, deleted=deleted)

    def version(self, subject, schema, normalize=False):
        return self.look_up(subject, schema, normalize, deleted=True)["version"]

    def latest(self, subject):
        return self.request(f"/subjects/{subject}/versions/latest")

    def by_id(self, subject, schema_id):
        return self.request(f"/schemas/ids/{schema_id}", fetchMaxId=False, subject=subject)

    def texts(self, schema):
        """Fetches the references, as the client does to parse a schema. The schema's own text is the last."""
        texts = []
        for it in schema.get("references", []):
            texts += self.texts(self.request(f"/subjects/{it['subject']}/versions/{it['version']}", deleted=True))
        return [*texts, schema["schema"]]


class Format:
    """One topic, with a serializer and a deserializer."""

    def __init__(self, t, addresses):
        t.bootstrap, self.url = addresses
        self.t, self.client, self.topic, self.records = t, Client(self.url), t.topic(), []
        self.subject, self.money = f"{self.topic}-value", f"{self.topic}-money"

    def schema(self, name, money_version=None):
        file = name if name.endswith(".descriptor") else name + self.suffix
        text = Path(HERE, "replay", self.name.lower(), file).read_text("utf-8")
        schema = {"schemaType": self.name, "schema": text if file.endswith(".proto") else text.rstrip()}
        if money_version:
            schema["references"] = [{"name": self.reference, "subject": self.money, "version": money_version}]
        return schema

    def publish(self, name):
        """Registers a source file and its reference, as a build pipeline does."""
        self.client.register(self.money, self.schema("money"))
        return self.client.register(self.subject, self.schema(name, 1))["id"]

    def versions(self):
        return self.client.request(f"/subjects/{self.subject}/versions")

    def class_schema(self, form, mode, normalize):
        """The schema that the serializer derives from a record's class."""
        return self.schema(form)

    def resolve(self, form, mode, normalize=False):
        """Returns the response that has the id, and the schema that the serializer then writes with."""
        schema = self.class_schema(form, mode, normalize)
        if mode == "look up":
            return self.client.look_up(self.subject, schema, normalize), schema
        if mode == "register":
            response = self.client.register(self.subject, schema, normalize)
        else:
            response = self.client.latest(self.subject)
        return response, response if "schema" in response else schema

    def write(self, version, mode, form="class", **settings):
        return self.write_form(f"order-{version}.{form}", ORDERS[version], mode, **settings)

    def write_form(self, form, value, mode, header=False, normalize=False):
        """Serializes a record, and returns its schema id. The mode is "register", "look up" or "latest"."""
        response, schema = self.resolve(form, mode, normalize)
        indexes, payload = self.encode(self.client.texts(schema), value, normalize)
        if header:
            assert "guid" in response, f"no guid in the response, so the record gets the MD5 of nothing: {response}"
            record = payload, [(ID_HEADER, b"\1" + uuid.UUID(response["guid"]).bytes + indexes)]
        else:
            record = b"\0" + response["id"].to_bytes(4, "big") + indexes + payload, []
        self.records.append((*record, value))
        return response["id"]

    def read(self, record):
        header = dict(record.headers() or []).get(ID_HEADER)
        if header:
            schema = self.client.request(f"/schemas/guids/{uuid.UUID(bytes=header[1:17])}")
            rest = header[17:] + record.value()
        else:
            schema = self.client.by_id(self.subject, int.from_bytes(record.value()[1:5], "big"))
            rest = record.value()[5:]
        same(schema.get("schemaType", "AVRO"), self.name)
        return self.decode(self.client.texts(schema), rest)

    def check_records(self):
        """Produces the serialized records, and reads them with the deserializer and with `ringlog consume`."""
        producer, expected = Producer({"bootstrap.servers": self.t.bootstrap}), [it[2] for it in self.records]
        for value, headers, _ in self.records:
            producer.produce(self.topic, value, headers=headers)
        same(producer.flush(30), 0, "unsent records")
        settings = {"bootstrap.servers": self.t.bootstrap, "group.id": self.t.name(), "fetch.wait.max.ms": 20}
        with contextlib.closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(self.topic, 0, 0)])
            records = consumer.consume(len(expected), 30)
        same([without_defaults(self.read(it)) for it in records], expected, f"{self.name} in the deserializer")
        output = self.t.run(BINARY, "consume", self.topic, "-e", "-b", self.t.bootstrap, "--schema-registry", self.url)
        same([without_defaults(it) for it in output.json_lines()], expected, f"{self.name} in ringlog consume")


def without_defaults(value):
    """Removes the fields that the tests leave at their defaults."""
    return {
        name: without_defaults(it) if isinstance(it, dict) else it
        for name, it in value.items()
        if it and name not in ("rate", "share", "state")
    }


class Avro(Format):
    """A generated class has its referenced types written out, and the serializer sends no references."""

    name, suffix, reference = "AVRO", ".avsc", "common.Money"
    incompatible = '"name":"id","type":"string"', '"name":"id","type":"long"'

    def parse(self, texts):
        import fastavro

        named = {}
        return [fastavro.parse_schema(json.loads(text), named) for text in texts][-1]

    def encode(self, texts, value, normalize):
        import fastavro

        fastavro.schemaless_writer(payload := io.BytesIO(), self.parse(texts), value)
        return b"", payload.getvalue()

    def decode(self, texts, payload):
        import fastavro

        return fastavro.schemaless_reader(io.BytesIO(payload), self.parse(texts))


class Json(Format):
    """A class is annotated with its schema and references. The form `derived` is that of a plain class."""

    name, suffix, reference = "JSON", ".json", "money.json"
    incompatible = '"id":{"type":"string"}', '"id":{"type":"integer"}'

    def class_schema(self, form, mode, normalize):
        if form.endswith("derived"):
            return self.schema(form)
        schema = self.schema(form.replace("class", "printed"), 1)
        self.client.texts(schema)
        return schema

    def encode(self, texts, value, normalize):
        return b"", json.dumps(value).encode()

    def decode(self, texts, payload):
        value = json.loads(payload)
        assert set(value) <= set(json.loads(texts[-1])["properties"]), f"{value} has another schema: {texts[-1]}"
        return value


def messages(text):
    """Maps the full name of each message to its indexes. Java counts the messages that the text declares."""
    found, scopes = {}, [("shop", [], [])]
    for name, brace in re.findall(r"(?:message (\w+)\s*)?([{}])", text):
        parent, indexes, siblings = scopes[-1]
        if brace == "}":
            scopes.pop()
            continue
        scopes.append((f"{parent}.{name}", [*indexes, len(siblings)], []))
        if name:
            siblings.append(name)
            found[scopes[-1][0]] = scopes[-1][1]
    return found


class Protobuf(Format):
    """The serializer resolves each import as a subject of its own, except for the well-known types."""

    name, suffix, reference = "PROTOBUF", ".proto", "money.proto"
    incompatible = "string id = 1", "double id = 1"

    def class_schema(self, form, mode, normalize):
        money = self.schema("money.class")
        if mode == "latest":
            return self.schema(form, self.client.latest(self.money)["version"])
        if mode == "register":
            response = self.client.register(self.money, money, normalize)
            money["schema"] = response.get("schema", money["schema"])
        else:
            self.client.look_up(self.money, money, normalize)
        return self.schema(form, self.client.version(self.money, money, normalize))

    def message(self, name):
        from google.protobuf import descriptor_pb2, message_factory, timestamp_pb2

        files = [base64.b64decode(self.schema(f"{it}.descriptor")["schema"]) for it in ("money", "order-2")]
        files.append(timestamp_pb2.DESCRIPTOR.serialized_pb)
        order = message_factory.GetMessages([descriptor_pb2.FileDescriptorProto.FromString(it) for it in files])
        return message_factory.GetMessageClass(order["shop.Order"].DESCRIPTOR.file.pool.FindMessageTypeByName(name))

    def encode(self, texts, value, normalize):
        name = "shop.Order.Line" if value == LINE else "shop.Order"
        indexes = messages(re.sub(r"message \w+Entry", "", texts[-1]) if normalize else texts[-1])[name]
        return bytes(2 * it for it in (len(indexes), *indexes)), self.message(name)(**value).SerializeToString()

    def decode(self, texts, rest):
        from google.protobuf.json_format import MessageToDict

        end = 1 + rest[0] // 2
        names = [name for name, indexes in messages(texts[-1]).items() if indexes == [it // 2 for it in rest[1:end]]]
        assert names, f"invalid message indexes {rest[:end]} for {texts[-1]}"
        return MessageToDict(self.message(names[0]).FromString(rest[end:]))


def formats(t, addresses):
    return [kind(t, addresses) for kind in (Avro, Protobuf, Json)]


@test(fixture=servers)
def auto_registration(t, addresses):
    """The serializers register and evolve a schema in each format. An incompatible one is refused."""
    for it in formats(t, addresses):
        if it.name == "JSON":
            it.client.register(it.money, it.schema("money"))
        ids = [it.write(1, "register"), it.write(2, "register")]
        same([it.write(1, "register"), it.write(2, "look up")], ids, it.name)
        broken = it.class_schema("order-2.class", "register", False)
        broken["schema"] = broken["schema"].replace(*it.incompatible)
        assert refusal(it.client.register, it.subject, broken).startswith("409 ")
        same(it.versions(), [1, 2], it.name)
        it.check_records()


@test(fixture=servers)
def latest_version(t, addresses):
    """With `use.latest.version`, the serializers write with the schema and references of a pipeline."""
    for it in formats(t, addresses):
        for version in (1, 2):
            published = it.publish(f"order-{version}")
            same(it.write(version, "latest"), published, it.name)
        it.check_records()


def finds_the_published_schema(it):
    first = it.publish("order-1")
    assert refusal(it.write, 2, "look up").startswith("40403 ")
    for version, published in ((1, first), (2, it.publish("order-2"))):
        for mode in ("look up", "register"):
            for normalize in (False, True):
                same(it.write(version, mode, normalize=normalize), published, f"{mode}, normalize={normalize}")
    same(it.versions(), [1, 2])
    it.check_records()


@test(fixture=servers)
def published_avro(t, addresses):
    """A generated class finds the schema that was registered with a reference, and adds no version."""
    finds_the_published_schema(Avro(t, addresses))


@test(fixture=servers)
def published_protobuf(t, addresses):
    """A generated class finds the source files that were registered, and adds no version."""
    finds_the_published_schema(Protobuf(t, addresses))


@test(fixture=servers)
def published_json(t, addresses):
    """An annotated class finds the source file that was registered, and adds no version."""
    finds_the_published_schema(Json(t, addresses))


@test(fixture=servers)
def ids_in_headers(t, addresses):
    """With `HeaderSchemaIdSerializer`, each mode gets a guid that consumers can resolve."""
    for it in formats(t, addresses):
        if it.name == "JSON":
            it.client.register(it.money, it.schema("money"))
        for version in (1, 2):
            for mode in ("register", "register", "look up", "latest"):
                it.write(version, mode, header=True)
        it.write(1, "look up")
        same(len({headers[0][1] for _, headers, _ in it.records if headers}), 2, f"{it.name} guids")
        it.check_records()


@test(fixture=servers)
def plain_json_classes(t, addresses):
    """The schemas that are derived from a plain class, and from one with another field, are two versions."""
    it = Json(t, addresses)
    ids = [it.write(version, "register", "derived") for version in (1, 2)]
    same([it.write(version, "look up", "derived") for version in (1, 2)], ids)
    same(it.versions(), [1, 2])
    it.check_records()


@test(fixture=servers)
def nested_message(t, addresses):
    """A record of a type that is declared after a map keeps its type, or its lookup is refused.

    Java counts the `XEntry` messages of a class's text in the indexes, and the `map<>` of a source file has none.
    """
    it = Protobuf(t, addresses)
    for mode in ("register", "look up"):
        it.write_form("map-first.class", LINE, mode)
    it.check_records()
    it = Protobuf(t, addresses)
    it.publish("map-first")
    it.write_form("map-first.class", LINE, "latest")
    try:
        it.write_form("map-first.class", LINE, "look up")
    except Refused as error:
        assert str(error).startswith("40403 "), error
    it.write_form("map-first.class", LINE, "register")
    it.check_records()


@test(fixture=servers)
def nested_message_normalized(t, addresses):
    """With `normalize.schemas`, Java counts no map entries, so the class finds its source file."""
    it = Protobuf(t, addresses)
    published = it.publish("map-first")
    for mode in ("look up", "register"):
        same(it.write_form("map-first.class", LINE, mode, normalize=True), published, mode)
    it.check_records()


def finds(t, addresses, kind, source, *forms):
    """Each form, with or without the reference, finds its source file. Reports all that do not."""
    missed = []
    for form, money_version in forms:
        it = kind(t, addresses)
        published, schema = it.publish(source), it.schema(form, money_version)
        for call in (it.client.look_up, it.client.register):
            try:
                same(call(it.subject, schema)["id"], published, "id")
            except (Refused, AssertionError) as error:
                missed.append(f"{form}, {call.__name__}: {error}")
    assert not missed, "\n".join(missed)


@test(fixture=servers)
def avro_forms(t, addresses):
    """The client's own print of a source file finds it, and so do classes with `stringType=String` or from IDL."""
    finds(t, addresses, Avro, "order-1", ("order-1.printed", 1), ("order-1.string", None), ("order-1.idl", None))


@test(fixture=servers)
def protobuf_forms(t, addresses):
    """The client's own print of a source file finds it, and so do a descriptor and the text with all JSON names."""
    finds(t, addresses, Protobuf, "order-1", ("order-1.printed", 1), ("order-1.descriptor", 1), ("order-1.plugin", 1))


@test(fixture=servers)
def proto2_class(t, addresses):
    """A proto2 class finds its source file, which has defaults, extensions, custom options and a public import."""
    finds(t, addresses, Protobuf, "proto2", ("proto2.class", 1))


@test(fixture=servers)
def parent_package(t, addresses):
    """A class finds a source file that names an imported type relative to a parent package."""
    finds(t, addresses, Protobuf, "parent-package", ("parent-package.class", 1))


@test(fixture=servers)
def edition_descriptor(t, addresses):
    """The descriptor of a class in edition 2023 is registered, found and served."""
    it = Protobuf(t, addresses)
    schema = it.schema("edition.descriptor")
    registered = it.client.register(it.subject, schema)["id"]
    same(it.client.look_up(it.subject, schema)["id"], registered)
    same(it.client.version(it.subject, {**schema, "schema": it.client.by_id(it.subject, registered)["schema"]}), 1)
