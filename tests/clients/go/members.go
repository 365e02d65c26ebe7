// Members of consumer and share groups. members.py describes the commands and the events.

package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func franzMembers() {
	stops := map[string]context.CancelFunc{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		command, name := words[0], words[1]
		if command == "close" {
			stops[name]()
			continue
		}
		running, stop := context.WithCancel(background)
		stops[name] = stop
		options := []kgo.Opt{kgo.ClientID(name), kgo.ConsumeTopics(words[3]), kgo.FetchMaxWait(100 * time.Millisecond),
			kgo.MetadataMinAge(100 * time.Millisecond)}
		go func() {
			if command == "share" {
				franzShare(running, name, append(options, kgo.ShareGroup(words[2])))
			} else {
				franzConsume(running, name, append(options, franzGroupOptions(words)...))
			}
			fmt.Println("event", name, "closed")
		}()
	}
}

func franzGroupOptions(words []string) []kgo.Opt {
	protocol, group, topic, assignor, instance := words[0], words[2], words[3], words[4], words[5]
	options := []kgo.Opt{kgo.ConsumerGroup(group), kgo.HeartbeatInterval(200 * time.Millisecond)}
	if protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	if strings.HasPrefix(topic, "^") {
		options = append(options, kgo.ConsumeRegex())
	}
	if assignor == "range" {
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	}
	if instance != "-" {
		options = append(options, kgo.InstanceID(instance))
	}
	return options
}

func franzConsume(running context.Context, name string, options []kgo.Opt) {
	report := func(event string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
			for topic, partitions := range topics {
				for _, partition := range partitions {
					fmt.Println("event", name, event, topic, partition)
				}
			}
		}
	}
	client := franzClient(append(options, kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(report("assigned")), kgo.OnPartitionsRevoked(report("revoked")),
		kgo.OnPartitionsLost(report("lost")))...)
	defer client.Close()
	for running.Err() == nil {
		records := franzPoll(running, name, client)
		for _, record := range records {
			fmt.Println("event", name, "delivered", string(record.Value), 1)
		}
		if err := client.CommitRecords(background, records...); err != nil {
			fmt.Println("event", name, "error", err)
		}
		client.AllowRebalance()
	}
}

func franzPoll(running context.Context, name string, client *kgo.Client) []*kgo.Record {
	fetches := client.PollFetches(running)
	if err := fetches.Err(); err != nil && running.Err() == nil {
		fmt.Println("event", name, "error", err)
	}
	return fetches.Records()
}

// franzFlush waits until all acknowledgements have a result. After a retriable error, franz-go 1.22 requeues them without
// a timer, and cannot send them with a fetch while it has records buffered. Only another flush sends them then.
func franzFlush(client *kgo.Client) {
	for {
		limited, cancel := context.WithTimeout(background, time.Second)
		err := client.FlushAcks(limited)
		cancel()
		if err == nil {
			return
		}
	}
}

func franzShare(running context.Context, name string, options []kgo.Opt) {
	var failed sync.Map // the partitions with a failed acknowledgement since the last poll
	client := franzClient(append(options, kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
		for _, result := range results {
			if result.Err != nil {
				failed.Store(result.Partition, true)
				fmt.Println("event", name, "error", result.Err)
			}
		}
	}))...)
	defer client.Close()
	for running.Err() == nil {
		accepted := map[string]int32{}
		for _, record := range franzPoll(running, name, client) {
			fmt.Println("event", name, "delivered", string(record.Value), record.DeliveryCount())
			action, _, _ := strings.Cut(string(record.Value), "-")
			if action == "renew" {
				record.Ack(kgo.AckRenew)
				franzFlush(client)
			}
			switch {
			case action == "reject":
				record.Ack(kgo.AckReject)
			case action == "release", action == "retry" && record.DeliveryCount() == 1:
				record.Ack(kgo.AckRelease)
			default:
				record.Ack(kgo.AckAccept)
				accepted[string(record.Value)] = record.Partition
			}
		}
		franzFlush(client)
		for value, partition := range accepted {
			if _, hasFailed := failed.Load(partition); !hasFailed {
				fmt.Println("event", name, "accepted", value)
			}
		}
		failed.Clear()
	}
}
