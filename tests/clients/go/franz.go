package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var background = context.Background()

// franzTopic creates a topic with the newest request that the broker offers.
func franzTopic(cl *kgo.Client, name string, partitions int32) {
	req, topic := kmsg.NewPtrCreateTopicsRequest(), kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, partitions, -1
	req.Topics, req.TimeoutMillis = append(req.Topics, topic), 15000
	resp, err := req.RequestWith(background, cl)
	must(err)
	same("create", resp.Topics[0].ErrorCode, 0)
}

func franzClient(options ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(options, defaultLogin().franzOptions()...)...)
	must(err)
	return cl
}

// franzCodecs: every codec, keys, headers, null values and offsets; then by timestamp and from the end.
func franzCodecs() {
	codecs := []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()}
	for i, codec := range codecs {
		topic := fmt.Sprintf("%s-%s", prefix, codecNames[i])
		p := franzClient(kgo.ProducerBatchCompression(codec), kgo.ProducerLinger(5*time.Millisecond))
		franzTopic(p, topic, 1)
		var records []*kgo.Record
		for n := 0; n < 200; n++ {
			r := &kgo.Record{Topic: topic, Key: []byte(fmt.Sprint("k", n)), Timestamp: time.UnixMilli(stamp + int64(n)),
				Headers: []kgo.RecordHeader{{Key: "n", Value: []byte(fmt.Sprint(n))}}}
			if n%20 != 0 {
				r.Value = []byte(fmt.Sprint("value ", n))
			}
			records = append(records, r)
		}
		must(p.ProduceSync(background, records...).FirstErr())
		p.Close()
		c := franzClient(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		var got []*kgo.Record
		for len(got) < 200 {
			fetches := c.PollFetches(background)
			must(fetches.Err())
			got = append(got, fetches.Records()...)
		}
		c.Close()
		for n, r := range got {
			same(codecNames[i], []any{r.Offset, r.Key, r.Value, r.Timestamp.UnixMilli(), r.Headers[0].Value},
				[]any{n, records[n].Key, records[n].Value, stamp + int64(n), []byte(fmt.Sprint(n))})
		}
		c = franzClient(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AfterMilli(stamp+150)))
		same("by time", c.PollRecords(background, 1).Records()[0].Offset, 150)
		c.Close()
	}
}

type franzMember struct {
	member
	client *kgo.Client
}

func franzJoin(group, topic string) *franzMember {
	m := &franzMember{}
	change := func(by int) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, parts map[string][]int32) {
			m.change(by * len(parts[topic]))
		}
	}
	m.client = franzClient(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.HeartbeatInterval(300*time.Millisecond), kgo.AutoCommitInterval(200*time.Millisecond),
		kgo.OnPartitionsAssigned(change(1)), kgo.OnPartitionsRevoked(change(-1)), kgo.OnPartitionsLost(change(-1)))
	go func() {
		for {
			fetches := m.client.PollFetches(background)
			if fetches.IsClientClosed() {
				return
			}
			fetches.EachRecord(func(r *kgo.Record) { m.read(r.Value) })
		}
	}()
	return m
}

// franzGroup: cooperative-sticky with three members, one leaves; every record is read.
func franzGroup() {
	topic, group := prefix+"-t", prefix+"-g"
	p := franzClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	franzTopic(p, topic, 6)
	fill := func(from int) {
		for n := from; n < from+60; n++ {
			must(p.ProduceSync(background, &kgo.Record{Topic: topic, Partition: int32(n % 6), Value: []byte(fmt.Sprint(n))}).FirstErr())
		}
	}
	first, second, third := franzJoin(group, topic), franzJoin(group, topic), franzJoin(group, topic)
	share([]*member{&first.member, &second.member, &third.member}, fill, first.client.Close)
}
