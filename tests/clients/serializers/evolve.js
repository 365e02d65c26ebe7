// The Node.js side of test_registry.py. Run as `node evolve.js BOOTSTRAP REGISTRY_URL`, with the cases as JSON on standard input.
//
// For each case it writes a record with the schema that Python registered and one with the next version, and tries an
// incompatible version. It prints the refusals, and all records of the topics.

const { readFileSync } = require('node:fs')
const { create, createFileRegistry, createMutableRegistry, fromBinary } = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')
// The package's index would also load the SDKs of three clouds.
const { SchemaRegistryClient } = require('@confluentinc/schemaregistry/dist/schemaregistry-client')
const { AvroDeserializer, AvroSerializer } = require('@confluentinc/schemaregistry/dist/serde/avro')
const { JsonDeserializer, JsonSerializer } = require('@confluentinc/schemaregistry/dist/serde/json')
const { ProtobufDeserializer, ProtobufSerializer } = require('@confluentinc/schemaregistry/dist/serde/protobuf')
const { SerdeType } = require('@confluentinc/schemaregistry/dist/serde/serde')
const { Kafka, logLevel } = require('kafkajs')

/** @typedef {{ schema: any, value: object }} Step A Protobuf schema is a base64 FileDescriptorSet. */
/** @typedef {{ topic: string, format: string, steps: Step[], incompatible: Step, records: number }} Case */

const [, , bootstrap, url] = process.argv
const DESERIALIZERS = { AVRO: AvroDeserializer, PROTOBUF: ProtobufDeserializer, JSON: JsonDeserializer }
const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING })

/** A new client has no cached schemas. */
const client = () => new SchemaRegistryClient({ baseURLs: [url] })

/**
 * @param {Case} target
 * @param {Step} step
 * @returns {Promise<Buffer>}
 */
async function serialize({ topic, format }, { schema, value }) {
  if (format === 'PROTOBUF') {
    const registry = createMutableRegistry(createFileRegistry(fromBinary(FileDescriptorSetSchema, Buffer.from(schema, 'base64'))))
    const serializer = new ProtobufSerializer(client(), SerdeType.VALUE, { autoRegisterSchemas: true, registry })
    return serializer.serialize(topic, create(registry.getMessage('shop.Order'), value))
  }
  const useSchemaId = await client().register(`${topic}-value`, schema)
  const Serializer = format === 'AVRO' ? AvroSerializer : JsonSerializer
  return new Serializer(client(), SerdeType.VALUE, { useSchemaId, validate: true }).serialize(topic, value)
}

/**
 * @param {Case} target
 * @returns {Promise<object[]>}
 */
async function read({ topic, format, records }) {
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 50 })
  const values = []
  await consumer.subscribe({ topic, fromBeginning: true })
  await new Promise((resolve) => {
    consumer.run({ eachMessage: ({ message }) => values.push(message.value) === records && resolve() })
  })
  await consumer.disconnect()
  const deserializer = new DESERIALIZERS[format](client(), SerdeType.VALUE, { validate: true })
  const decoded = []
  for (const value of values) decoded.push(await deserializer.deserialize(topic, value))
  return decoded
}

/** @param {Case} target */
async function evolve(target) {
  const producer = kafka.producer()
  await producer.connect()
  for (const step of target.steps) await producer.send({ topic: target.topic, messages: [{ value: await serialize(target, step) }] })
  await producer.disconnect()
  const refusal = await serialize(target, target.incompatible).then(() => 'accepted', (error) => `${error.status} ${error.message}`)
  return { refusal, values: await read(target) }
}

Promise.all(JSON.parse(readFileSync(0, 'utf8')).map(evolve)).then((results) => {
  console.log(JSON.stringify(results, (key, value) => (key === '$typeName' ? undefined : value)))
})
