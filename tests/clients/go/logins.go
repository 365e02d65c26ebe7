package main

import (
	"context"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	xdg "github.com/xdg-go/scram"
)

// login is one way to authenticate: see Login in secured.py.
type login struct {
	Name, Bootstrap, CA, Mechanism, Password, Token, Certificate, Keytab, Realm string
}

// logins reads the JSON list in the variable LOGINS.
func logins() (all []login) {
	must(json.Unmarshal([]byte(os.Getenv("LOGINS")), &all))
	return all
}

// defaultLogin is the first of LOGINS, or plaintext without that variable.
func defaultLogin() (l login) {
	if os.Getenv("LOGINS") != "" {
		l = logins()[0]
	}
	l.Bootstrap = bootstrap
	return l
}

func (l login) tlsConfig() *tls.Config {
	if l.CA == "" {
		return nil
	}
	ca, err := os.ReadFile(l.CA)
	must(err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	if l.Certificate != "" {
		pair, err := tls.LoadX509KeyPair(l.Certificate, l.Certificate)
		must(err)
		config.Certificates = []tls.Certificate{pair}
	}
	return config
}

func (l login) franzOptions() []kgo.Opt {
	options := []kgo.Opt{kgo.SeedBrokers(l.Bootstrap), kgo.DialTLSConfig(l.tlsConfig())}
	switch l.Mechanism {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: l.Name, Pass: l.Password}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(scram.Auth{User: l.Name, Pass: l.Password}.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(scram.Auth{User: l.Name, Pass: l.Password}.AsSha512Mechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Auth{Token: l.Token}.AsMechanism()))
	}
	return options
}

// franzLogins produces a record with each login, and consumes it in a group.
func franzLogins() {
	for _, l := range logins() {
		options := append(l.franzOptions(), kgo.ConsumeTopics(l.Name),
			kgo.ConsumerGroup(l.Name+"-"+prefix), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		client, err := kgo.NewClient(options...)
		must(err)
		must(client.ProduceSync(background, &kgo.Record{Topic: l.Name, Value: []byte(prefix)}).FirstErr())
		for found := false; !found; {
			fetches := client.PollFetches(background)
			must(fetches.Err())
			fetches.EachRecord(func(r *kgo.Record) { found = found || string(r.Value) == prefix })
		}
		client.Close()
		fmt.Println(l.Name)
	}
}

// saramaScram adapts a SCRAM library, because Sarama has no SCRAM client of its own.
type saramaScram struct {
	*xdg.ClientConversation
	hash xdg.HashGeneratorFcn
}

func (s *saramaScram) Begin(user, password, authorizationID string) error {
	client, err := s.hash.NewClient(user, password, authorizationID)
	if err == nil {
		s.ClientConversation = client.NewConversation()
	}
	return err
}

type saramaToken string

func (t saramaToken) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(t)}, nil
}

// saramaFinder ends its group session once it has read this test's record.
type saramaFinder struct{ found context.CancelFunc }

func (saramaFinder) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaFinder) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (f saramaFinder) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		if string(message.Value) == prefix {
			f.found()
		}
	}
	return nil
}

func (l login) configureSarama(config *sarama.Config) {
	hashes := map[string]xdg.HashGeneratorFcn{"SCRAM-SHA-256": sha256.New, "SCRAM-SHA-512": sha512.New}
	config.Net.TLS.Enable, config.Net.TLS.Config = l.CA != "", l.tlsConfig()
	sasl := &config.Net.SASL
	sasl.Enable, sasl.Mechanism = l.Mechanism != "", sarama.SASLMechanism(l.Mechanism)
	sasl.User, sasl.Password, sasl.TokenProvider = l.Name, l.Password, saramaToken(l.Token)
	sasl.GSSAPI = sarama.GSSAPIConfig{AuthType: sarama.KRB5_KEYTAB_AUTH, KeyTabPath: l.Keytab, Username: l.Name,
		Realm: l.Realm, ServiceName: "kafka", KerberosConfigPath: os.Getenv("KRB5_CONFIG"), DisablePAFXFAST: true}
	sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{hash: hashes[l.Mechanism]} }
}

// saramaLogins produces a record with each login, and consumes it in a group.
func saramaLogins() {
	for _, l := range logins() {
		config := saramaConfig()
		config.Consumer.MaxWaitTime = 100 * time.Millisecond
		l.configureSarama(config)
		client, err := sarama.NewClient([]string{l.Bootstrap}, config)
		must(err)
		producer, err := sarama.NewSyncProducerFromClient(client)
		must(err)
		_, _, err = producer.SendMessage(&sarama.ProducerMessage{Topic: l.Name, Value: sarama.StringEncoder(prefix)})
		must(err)
		group, err := sarama.NewConsumerGroupFromClient(l.Name+"-"+prefix, client)
		must(err)
		searching, found := context.WithCancel(background)
		for searching.Err() == nil {
			must(group.Consume(searching, []string{l.Name}, saramaFinder{found}))
		}
		must(client.Close())
		fmt.Println(l.Name)
	}
}
