// Writes and reads one record for each login, with franz-go. See tests/security/test_clients.py.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type login struct {
	Name, Address, Topic, Mechanism, User, Password, Token, Authority, Certificate, Key string
}

func main() {
	var logins []login
	check(json.NewDecoder(os.Stdin).Decode(&logins))
	for _, login := range logins {
		fmt.Println(roundTrip(login))
	}
}

func roundTrip(login login) string {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := kgo.NewClient(append(security(login), kgo.SeedBrokers(login.Address))...)
	check(err)
	defer client.Close()
	written, err := client.ProduceSync(ctx, &kgo.Record{Topic: login.Topic, Value: []byte(login.Name)}).First()
	check(err)
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{login.Topic: {0: kgo.NewOffset().At(written.Offset)}})
	fetches := client.PollRecords(ctx, 1)
	check(fetches.Err())
	return string(fetches.Records()[0].Value)
}

func security(login login) []kgo.Opt {
	authority, err := os.ReadFile(login.Authority)
	check(err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if login.Mechanism == "" {
		identity, err := tls.LoadX509KeyPair(login.Certificate, login.Key)
		check(err)
		config.Certificates = []tls.Certificate{identity}
		return []kgo.Opt{kgo.DialTLSConfig(config)}
	}
	mechanisms := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: login.User, Pass: login.Password}.AsMechanism(),
		"SCRAM-SHA-256": scram.Auth{User: login.User, Pass: login.Password}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: login.User, Pass: login.Password}.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: login.Token}.AsMechanism(),
	}
	return []kgo.Opt{kgo.DialTLSConfig(config), kgo.SASL(mechanisms[login.Mechanism])}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
