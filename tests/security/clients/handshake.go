// Connects to localhost with a client certificate: go run handshake.go CA.pem CLIENT.pem PORT
package main

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
)

func main() {
	trusted, err := os.ReadFile(os.Args[1])
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(trusted)
	own, err := tls.LoadX509KeyPair(os.Args[2], os.Args[2])
	check(err)
	config := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}, ServerName: "localhost"}
	// In TLS 1.2, the handshake also reports a refused client certificate.
	config.MaxVersion = tls.VersionTLS12
	connection, err := tls.Dial("tcp", "127.0.0.1:"+os.Args[3], config)
	check(err)
	check(connection.Close())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
