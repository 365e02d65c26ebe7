// Produces a record with each login in the variable LOGINS (see Login in secured.py), and consumes it in a group.
//
//   node logins.js VALUE

const fs = require('node:fs')
const { Kafka, logLevel } = require('kafkajs')

const value = process.argv[2]

async function roundTrip({ name, bootstrap, ca, mechanism, password, token, certificate }) {
  const identity = certificate ? fs.readFileSync(certificate) : undefined
  const sasl = { mechanism, username: name, password, oauthBearerProvider: async () => ({ value: token }) }
  const kafka = new Kafka({
    brokers: [bootstrap],
    logLevel: logLevel.ERROR,
    ssl: { ca: fs.readFileSync(ca), cert: identity, key: identity },
    sasl: mechanism ? sasl : undefined,
  })
  const producer = kafka.producer()
  await producer.connect()
  await producer.send({ topic: name, messages: [{ value }] })
  const consumer = kafka.consumer({ groupId: `${name}-${value}`, maxWaitTimeInMs: 100 })
  await consumer.connect()
  await consumer.subscribe({ topics: [name], fromBeginning: true })
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => message.value.toString() === value && resolve()
    consumer.run({ eachMessage }).catch(reject)
  })
  console.log(name)
}

Promise.all(JSON.parse(process.env.LOGINS).map(roundTrip)).then(
  () => process.exit(0),
  (error) => { console.error(error); process.exit(1) },
)
