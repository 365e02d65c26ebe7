// segmentio/kafka-go. It has no idempotent or transactional producer. Its reader returns transaction markers and aborted
// records at both isolation levels, also from Kafka: read_committed only stops it at the last stable offset.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"
)

// kafkaGoToken is OAUTHBEARER, which kafka-go leaves to the application.
type kafkaGoToken string

func (kafkaGoToken) Name() string { return "OAUTHBEARER" }

func (t kafkaGoToken) Start(context.Context) (sasl.StateMachine, []byte, error) {
	return t, []byte("n,,\x01auth=Bearer " + t + "\x01\x01"), nil
}

func (kafkaGoToken) Next(_ context.Context, challenge []byte) (bool, []byte, error) {
	if len(challenge) > 0 {
		return false, nil, errors.New(string(challenge))
	}
	return true, nil, nil
}

func (l login) kafkaGoDialer() *kafka.Dialer {
	dialer := &kafka.Dialer{Timeout: 20 * time.Second, TLS: l.tlsConfig()}
	var err error
	switch l.Mechanism {
	case "PLAIN":
		dialer.SASLMechanism = plain.Mechanism{Username: l.Name, Password: l.Password}
	case "SCRAM-SHA-256":
		dialer.SASLMechanism, err = scram.Mechanism(scram.SHA256, l.Name, l.Password)
	case "SCRAM-SHA-512":
		dialer.SASLMechanism, err = scram.Mechanism(scram.SHA512, l.Name, l.Password)
	case "OAUTHBEARER":
		dialer.SASLMechanism = kafkaGoToken(l.Token)
	}
	must(err)
	return dialer
}

func (l login) kafkaGoReader(config kafka.ReaderConfig) *kafka.Reader {
	// MaxWait is also the deadline of the socket, of which a quarter is left for the response.
	config.Brokers, config.Dialer, config.MaxWait = []string{l.Bootstrap}, l.kafkaGoDialer(), 400*time.Millisecond
	config.JoinGroupBackoff = 100 * time.Millisecond
	return kafka.NewReader(config)
}

// kafkaGoWrite spreads the messages over the topic's partitions in turn.
func (l login) kafkaGoWrite(topic string, codec kafka.Compression, messages ...kafka.Message) {
	dialer := l.kafkaGoDialer()
	w := &kafka.Writer{Addr: kafka.TCP(l.Bootstrap), Topic: topic, Compression: codec, RequiredAcks: kafka.RequireAll,
		BatchTimeout: 5 * time.Millisecond,
		Transport:    &kafka.Transport{TLS: dialer.TLS, SASL: dialer.SASLMechanism, MetadataTTL: 500 * time.Millisecond}}
	must(w.WriteMessages(background, messages...))
	must(w.Close())
}

func kafkaGoPartitions(topic string) (partitions []kafka.Partition) {
	eventually("the partitions of "+topic, func() bool {
		partitions, _ = defaultLogin().kafkaGoDialer().LookupPartitions(background, "tcp", bootstrap, topic)
		return len(partitions) > 0
	})
	return partitions
}

func kafkaGoTopic(name string, partitions int) {
	client := kafka.Client{Addr: kafka.TCP(bootstrap), Timeout: 15 * time.Second}
	topic := kafka.TopicConfig{Topic: name, NumPartitions: partitions, ReplicationFactor: -1}
	response, err := client.CreateTopics(background, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{topic}})
	must(err)
	must(response.Errors[name])
	same("partitions", len(kafkaGoPartitions(name)), partitions)
}

// kafkaGoNext returns the next message that is not a transaction marker. Only its key tells a marker from a record.
func kafkaGoNext(r *kafka.Reader) kafka.Message {
	for {
		m, err := r.ReadMessage(background)
		must(err)
		if len(m.Key) != 4 || !bytes.HasPrefix(m.Key, []byte{0, 0, 0}) {
			return m
		}
	}
}

// kafkaGoCodecs: every codec, keys, headers, timestamps and offsets; then by timestamp.
func kafkaGoCodecs() {
	for codec, name := range codecNames {
		topic := prefix + "-" + name
		kafkaGoTopic(topic, 1)
		var messages []kafka.Message
		for n := range 200 {
			messages = append(messages, kafka.Message{Key: fmt.Append(nil, "k", n), Value: fmt.Append(nil, "value ", n),
				Time: time.UnixMilli(stamp + int64(n)), Headers: []kafka.Header{{Key: "n", Value: fmt.Append(nil, n)}}})
		}
		defaultLogin().kafkaGoWrite(topic, kafka.Compression(codec), messages...)
		r := defaultLogin().kafkaGoReader(kafka.ReaderConfig{Topic: topic})
		for n, sent := range messages {
			m := kafkaGoNext(r)
			same(name, []any{m.Offset, m.Key, m.Value, m.Time.UnixMilli(), m.Headers},
				[]any{n, sent.Key, sent.Value, sent.Time.UnixMilli(), sent.Headers})
		}
		must(r.SetOffsetAt(background, time.UnixMilli(stamp+150)))
		same("by time", kafkaGoNext(r).Offset, 150)

		// kafka-go writes the time of a batch's last record as its max timestamp.
		at := func(ms int64) kafka.Message {
			return kafka.Message{Value: []byte("v"), Time: time.UnixMilli(stamp + ms)}
		}
		defaultLogin().kafkaGoWrite(topic, kafka.Compression(codec), at(0), at(1000), at(0))
		conn, err := defaultLogin().kafkaGoDialer().DialLeader(background, "tcp", bootstrap, topic, 0)
		must(err)
		offset, err := conn.ReadOffset(time.UnixMilli(stamp + 1000))
		must(err)
		same(name+" by the time of a record in the middle", offset, 201)
	}
}

// kafkaGoJoin uses ConsumerGroup, because a Reader does not show its assignment.
func kafkaGoJoin(m *member, name, topic string) *kafka.ConsumerGroup {
	group, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{ID: name, Brokers: []string{bootstrap}, Topics: []string{topic},
		HeartbeatInterval: 300 * time.Millisecond, JoinGroupBackoff: 100 * time.Millisecond})
	must(err)
	consume := func(ctx context.Context, generation *kafka.Generation, assigned kafka.PartitionAssignment) {
		m.change(1)
		defer m.change(-1)
		r := defaultLogin().kafkaGoReader(kafka.ReaderConfig{Topic: topic, Partition: assigned.ID})
		defer r.Close()
		for err := r.SetOffset(assigned.Offset); err == nil; {
			var message kafka.Message
			if message, err = r.ReadMessage(ctx); err == nil {
				m.read(message.Value)
				err = generation.CommitOffsets(map[string]map[int]int64{topic: {assigned.ID: message.Offset + 1}})
			}
		}
	}
	go func() {
		for {
			generation, err := group.Next(background)
			if errors.Is(err, kafka.ErrGroupClosed) {
				return
			} else if err == nil {
				for _, assigned := range generation.Assignments[topic] {
					generation.Start(func(ctx context.Context) { consume(ctx, generation, assigned) })
				}
			}
		}
	}()
	return group
}

// kafkaGoGroup: range assignment with three members, one leaves; every record is read.
func kafkaGoGroup() {
	topic, members := prefix+"-t", []*member{{}, {}, {}}
	kafkaGoTopic(topic, 6)
	fill := func(from int) {
		messages := make([]kafka.Message, 60)
		for n := range messages {
			messages[n].Value = fmt.Append(nil, from+n)
		}
		defaultLogin().kafkaGoWrite(topic, 0, messages...)
	}
	var groups []*kafka.ConsumerGroup
	for _, m := range members {
		groups = append(groups, kafkaGoJoin(m, prefix+"-g", topic))
	}
	share(members, fill, func() { must(groups[0].Close()) })
}

// kafkaGoLogins produces a record with each login, and consumes it in a group.
func kafkaGoLogins() {
	for _, l := range logins() {
		l.kafkaGoWrite(l.Name, 0, kafka.Message{Value: []byte(prefix)})
		r := l.kafkaGoReader(kafka.ReaderConfig{Topic: l.Name, GroupID: l.Name + "-" + prefix})
		for string(kafkaGoNext(r).Value) != prefix {
		}
		must(r.Close())
		fmt.Println(l.Name)
	}
}

func kafkaGoFollow() {
	topics, fetchBytes := followArguments()
	for _, topic := range topics {
		for _, partition := range kafkaGoPartitions(topic) {
			r := defaultLogin().kafkaGoReader(kafka.ReaderConfig{Topic: topic, Partition: partition.ID, MaxBytes: int(fetchBytes),
				IsolationLevel: kafka.ReadCommitted})
			go func() {
				for {
					m := kafkaGoNext(r)
					fmt.Printf(recordFormat, m.Topic, m.Partition, m.Offset, m.Time.UnixMilli(), m.Key, m.Value, m.Headers[0].Value)
				}
			}()
		}
	}
	select {}
}

func kafkaGoServe() {
	serve(func(string, string, []string) error { return errors.New("kafka-go has no transactional producer") }, kafkaGoRead)
}

func kafkaGoRead(committed bool, topic string, count int) (values []string) {
	config := kafka.ReaderConfig{Topic: topic}
	if committed {
		config.IsolationLevel = kafka.ReadCommitted
	}
	r := defaultLogin().kafkaGoReader(config)
	defer r.Close()
	for len(values) < count {
		values = append(values, string(kafkaGoNext(r).Value))
	}
	return values
}
