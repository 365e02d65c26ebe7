// Transactions. franzServe and saramaServe carry out the commands of test_transactions.py.

package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func serve(produce func(command, name string, args []string) error, read func(committed bool, topic string, count int) []string) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if words[0] == "read" {
			fmt.Println("ok", strings.Join(read(words[1] == "read_committed", words[2], number(words[3])), " "))
			continue
		}
		var err error
		// Both libraries leave it to the application to wait for the abort of a fenced transaction.
		eventually("the previous transaction has ended", func() bool {
			err = produce(words[0], words[1], words[2:])
			return words[0] != "init" || !(errors.Is(err, kerr.ConcurrentTransactions) || errors.Is(err, sarama.ErrConcurrentTransactions))
		})
		if err != nil {
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
}

func number(text string) int {
	n, err := strconv.Atoi(text)
	must(err)
	return n
}

func franzServe() {
	producers := map[string]*kgo.Client{}
	serve(func(command, name string, args []string) error {
		switch p := producers[name]; command {
		case "init":
			timeout := time.Duration(number(args[1])) * time.Millisecond
			producers[name] = franzClient(kgo.TransactionalID(args[0]), kgo.TransactionTimeout(timeout))
			_, _, err := producers[name].ProducerID(background)
			return err
		case "begin":
			return p.BeginTransaction()
		case "send":
			return p.ProduceSync(background, &kgo.Record{Topic: args[0], Value: []byte(args[1])}).FirstErr()
		default:
			return p.EndTransaction(background, command == "commit")
		}
	}, franzRead)
}

func franzRead(committed bool, topic string, count int) (values []string) {
	level := kgo.ReadUncommitted()
	if committed {
		level = kgo.ReadCommitted()
	}
	c := franzClient(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level))
	defer c.Close()
	for len(values) < count {
		fetches := c.PollFetches(background)
		must(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values
}

// franzTransactSession: a group member copies records. An abort rewinds it, and its successor resumes after its commit.
func franzTransactSession() {
	input, output, p := prefix+"-in", prefix+"-out", franzClient()
	franzTopic(p, input, 1)
	franzTopic(p, output, 1)
	for _, value := range []string{"a", "b", "c"} {
		must(p.ProduceSync(background, &kgo.Record{Topic: input, Value: []byte(value)}).FirstErr())
	}
	for _, commits := range [][]kgo.TransactionEndTry{{true, false, true, false}, {true}} {
		s, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(bootstrap), kgo.TransactionalID(prefix), kgo.ConsumerGroup(prefix),
			kgo.InstanceID("only"), kgo.ConsumeTopics(input), kgo.FetchMaxWait(50*time.Millisecond))
		must(err)
		for _, commit := range commits {
			fetches := s.PollRecords(background, 1)
			must(fetches.Err())
			must(s.Begin())
			must(s.ProduceSync(background, &kgo.Record{Topic: output, Value: fetches.Records()[0].Value}).FirstErr())
			committed, err := s.End(background, commit)
			must(err)
			same("committed", committed, commit)
		}
		s.Close()
	}
	same("read_uncommitted", franzRead(false, output, 5), []string{"a", "b", "b", "c", "c"})
	same("read_committed", franzRead(true, output, 3), []string{"a", "b", "c"})
}

func saramaServe() {
	producers := map[string]sarama.SyncProducer{}
	serve(func(command, name string, args []string) (err error) {
		switch p := producers[name]; command {
		case "init":
			config := saramaConfig()
			config.Producer.Idempotent, config.Net.MaxOpenRequests = true, 1
			config.Producer.Transaction.ID = args[0]
			config.Producer.Transaction.Timeout = time.Duration(number(args[1])) * time.Millisecond
			producers[name], err = sarama.NewSyncProducer([]string{bootstrap}, config)
		case "begin":
			err = p.BeginTxn()
		case "send":
			_, _, err = p.SendMessage(&sarama.ProducerMessage{Topic: args[0], Value: sarama.StringEncoder(args[1])})
		case "offset":
			offsets := map[string][]*sarama.PartitionOffsetMetadata{args[1]: {{Offset: int64(number(args[2]))}}}
			err = p.AddOffsetsToTxn(offsets, args[0])
		case "commit":
			err = p.CommitTxn()
		case "abort":
			err = p.AbortTxn()
		}
		return err
	}, saramaRead)
}

func saramaRead(committed bool, topic string, count int) (values []string) {
	config := saramaConfig()
	if committed {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	c, err := sarama.NewConsumer([]string{bootstrap}, config)
	must(err)
	part, err := c.ConsumePartition(topic, 0, sarama.OffsetOldest)
	must(err)
	for len(values) < count {
		values = append(values, string((<-part.Messages()).Value))
	}
	return values
}
