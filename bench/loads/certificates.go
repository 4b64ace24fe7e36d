package main

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
)

// An authority has signed one certificate for all nodes, and one for all clients.
type authority struct {
	directory string
	client    *tls.Config
	pages     *http.Client
}

// certificates creates the files at its first call.
func certificates() *authority {
	directory := inWork("certificates")
	if _, err := os.Stat(directory); err == nil {
		return authorityIn(directory)
	}
	for _, holder := range [][]string{{"node", "node", "--host", "127.0.0.1"}, {"client", "admin"}} {
		arguments := append(append([]string{"certificate"}, holder...), "--directory", directory)
		must(exec.Command(filepath.Join(*raftkvBin, "kvctl"), arguments...).Output())
	}
	return authorityIn(directory)
}

func authorityIn(directory string) *authority {
	a := &authority{directory: directory}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(a.file("ca.pem"))))
	own := must(tls.LoadX509KeyPair(a.file("admin.pem"), a.file("admin.key")))
	a.client = &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}
	a.pages = &http.Client{Transport: &http.Transport{TLSClientConfig: a.client.Clone()}}
	return a
}

func (a *authority) file(name string) string { return filepath.Join(a.directory, name) }

// flags returns those of raftkv's programs, for the holder of a certificate.
func (a *authority) flags(holder string) []string {
	if a == nil {
		return nil
	}
	return []string{"--tls-ca", a.file("ca.pem"), "--tls-cert", a.file(holder + ".pem"), "--tls-key", a.file(holder + ".key")}
}

// serverFlags makes a server demand certificates. etcd's peers stay without TLS.
func (a *authority) serverFlags(store store) []string {
	if a == nil || store != etcd {
		return a.flags("node")
	}
	return []string{"--trusted-ca-file", a.file("ca.pem"), "--cert-file", a.file("node.pem"), "--key-file", a.file("node.key"),
		"--client-cert-auth"}
}
