// `goclients BOOTSTRAP PREFIX NAME TOPIC[,..] FETCH_BYTES` prints all committed records until it is killed, for test_compaction.py.

package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

const recordFormat = "%s %d %d %d %s %s n=%s\n"

func followArguments() (topics []string, fetchBytes int32) {
	size, err := strconv.Atoi(os.Args[5])
	must(err)
	return strings.Split(os.Args[4], ","), int32(size)
}

func franzFollow() {
	topics, fetchBytes := followArguments()
	c := franzClient(kgo.ConsumeTopics(topics...), kgo.FetchMaxPartitionBytes(fetchBytes), kgo.FetchMaxWait(50*time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for {
		fetches := c.PollFetches(background)
		must(fetches.Err())
		for _, r := range fetches.Records() {
			fmt.Printf(recordFormat, r.Topic, r.Partition, r.Offset, r.Timestamp.UnixMilli(), r.Key, r.Value, r.Headers[0].Value)
		}
	}
}

func saramaFollow() {
	topics, fetchBytes := followArguments()
	config := saramaConfig()
	config.Consumer.Fetch.Default, config.Consumer.MaxWaitTime = fetchBytes, 100*time.Millisecond
	config.Consumer.Return.Errors, config.Consumer.IsolationLevel = true, sarama.ReadCommitted
	c, err := sarama.NewConsumer([]string{bootstrap}, config)
	must(err)
	failures := make(chan error)
	for _, topic := range topics {
		partitions, err := c.Partitions(topic)
		must(err)
		for _, partition := range partitions {
			go func() { failures <- saramaPrint(c, topic, partition) }()
		}
	}
	must(<-failures)
}

func saramaPrint(c sarama.Consumer, topic string, partition int32) error {
	part, err := c.ConsumePartition(topic, partition, sarama.OffsetOldest)
	for err == nil {
		select {
		case m := <-part.Messages():
			fmt.Printf(recordFormat, m.Topic, m.Partition, m.Offset, m.Timestamp.UnixMilli(), m.Key, m.Value, m.Headers[0].Value)
		case err = <-part.Errors():
		}
	}
	return err
}
