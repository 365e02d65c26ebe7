// `follow.js BOOTSTRAP PREFIX TOPIC[,..] FETCH_BYTES` prints all records until it is killed, for test_compaction.py.
const { kafka, unique, run } = require('./common')

run(async (topics) => {
  const maxBytesPerPartition = Number(process.argv[5])
  const consumer = kafka.consumer({ groupId: unique(`g${maxBytesPerPartition}`), maxBytesPerPartition, maxWaitTimeInMs: 50 })
  // The consumer restarts by itself if the coordinator is still loading.
  const isFatal = (event) => event.payload.error.type !== 'GROUP_LOAD_IN_PROGRESS'
  const crash = new Promise((resolve) => consumer.on(consumer.events.CRASH, (event) => isFatal(event) && resolve(event)))
  await consumer.connect()
  await consumer.subscribe({ topics: topics.split(','), fromBeginning: true })
  await consumer.run({
    eachMessage: async ({ topic, partition, message: { offset, timestamp, key, value, headers } }) => {
      console.log(`${topic} ${partition} ${offset} ${timestamp} ${key} ${value} n=${headers.n}`)
    },
  })
  throw (await crash).payload.error
})
