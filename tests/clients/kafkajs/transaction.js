// Carries out the commands of test_transactions.py.
const readline = require('node:readline')
const { kafka, unique, eventually, member, run } = require('./common')

const producers = {}
const transactions = {}

const commands = {
  async init(name, transactionalId, timeout) {
    const retry = { retries: 20, initialRetryTime: 50, maxRetryTime: 1000 }
    producers[name] = kafka.producer({ transactionalId, transactionTimeout: Number(timeout), maxInFlightRequests: 1, retry })
    await producers[name].connect()
    // kafkajs sends InitProducerId for its first transaction.
    await commands.begin(name)
  },
  async begin(name) {
    if (!transactions[name]?.isActive()) transactions[name] = await producers[name].transaction()
  },
  async send(name, topic, value) {
    await transactions[name].send({ topic, messages: [{ value }] })
  },
  offset: (name, consumerGroupId, topic, offset) =>
    transactions[name].sendOffsets({ consumerGroupId, topics: [{ topic, partitions: [{ partition: 0, offset }] }] }),
  commit: (name) => transactions[name].commit(),
  abort: (name) => transactions[name].abort(),
  async read(isolation, topic, count) {
    const reader = await member(unique('g'), topic, { readUncommitted: isolation === 'read_uncommitted' })
    await eventually(() => reader.messages.length >= Number(count), `${count} messages`)
    return reader.messages.map((message) => message.value).join(' ')
  },
}

run(async () => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(' ')
    console.log(await commands[command](...words).then((result) => `ok ${result ?? ''}`, (error) => `error ${error}`))
  }
})
