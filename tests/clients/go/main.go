// The Go clients' tests: `goclients BOOTSTRAP PREFIX NAME` runs one and exits with 1 when it fails.
//
// This file holds what they share; the other files hold the tests.
package main

import (
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"
)

var bootstrap, prefix string

// When records are where a test says so: a day ago, which no default retention finds old.
var stamp = time.Now().Add(-24*time.Hour).Unix() * 1000

var codecNames = []string{"none", "gzip", "snappy", "lz4", "zstd"}

var tests = map[string]func(){
	"franzCodecs": franzCodecs, "franzGroup": franzGroup, "saramaCodecs": saramaCodecs, "saramaGroup": saramaGroup,
	"franzLogins": franzLogins, "saramaLogins": saramaLogins, "franzFollow": franzFollow, "saramaFollow": saramaFollow,
	"franzServe": franzServe, "saramaServe": saramaServe, "franzTransactSession": franzTransactSession,
	"kafkaGoCodecs": kafkaGoCodecs, "kafkaGoGroup": kafkaGoGroup, "kafkaGoLogins": kafkaGoLogins, "kafkaGoFollow": kafkaGoFollow,
	"kafkaGoServe": kafkaGoServe, "franzMembers": franzMembers,
}

func main() {
	bootstrap, prefix = os.Args[1], os.Args[2]
	defer func() {
		if failure := recover(); failure != nil {
			fmt.Fprintln(os.Stderr, failure)
			os.Exit(1)
		}
	}()
	tests[os.Args[3]]()
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func same(what string, got, want any) {
	if fmt.Sprint(got) != fmt.Sprint(want) {
		panic(fmt.Sprintf("%s: got %v, want %v", what, got, want))
	}
}

func eventually(what string, condition func() bool) {
	for end := time.Now().Add(25 * time.Second); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			panic("not within 25 s: " + what)
		}
	}
}

// count is how many distinct values in a list of numbered records are below end.
func count(values []string, end int) int {
	seen := map[string]bool{}
	for _, v := range values {
		if n, err := strconv.Atoi(v); err == nil && n < end {
			seen[v] = true
		}
	}
	return len(seen)
}

// member is what a reader of a group owns and has read.
type member struct {
	sync.Mutex
	owned  int
	values []string
}

func (m *member) change(by int) {
	m.Lock()
	defer m.Unlock()
	m.owned += by
}

func (m *member) read(value []byte) {
	m.Lock()
	defer m.Unlock()
	m.values = append(m.values, string(value))
}

// share lets three members read six partitions. When they share them evenly 60 records are written; then the first
// leaves, the two others share, and 60 more are written. Every record is read.
func share(members []*member, fill func(from int), leave func()) {
	even := func(members []*member) func() bool {
		return func() bool {
			for _, m := range members {
				m.Lock()
				owned := m.owned
				m.Unlock()
				if owned != 6/len(members) {
					return false
				}
			}
			return true
		}
	}
	read := func(end int) func() bool {
		return func() bool {
			var all []string
			for _, m := range members {
				m.Lock()
				all = append(all, m.values...)
				m.Unlock()
			}
			return count(all, end) == end
		}
	}
	eventually("three share", even(members))
	fill(0)
	eventually("60 read", read(60))
	leave()
	eventually("two share", even(members[1:]))
	fill(60)
	eventually("120 read", read(120))
}
